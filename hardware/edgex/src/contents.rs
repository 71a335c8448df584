//! The profiles and devices in a file, whichever form it has: a list, a request or response of the REST API, the
//! configuration of a device service, or a resource of Kubernetes.

use crate::document::{Content, Node};

/// The keys below which profiles and devices stand.
const WRAPPERS: [&str; 9] = [
    "deviceList",
    "devices",
    "device",
    "profiles",
    "profile",
    "deviceProfiles",
    "deviceProfile",
    "items",
    "spec",
];

#[derive(Default)]
pub(crate) struct Contents {
    pub profiles: Vec<Node>,
    pub devices: Vec<Node>,
    /// The file has a list for devices, which may be empty.
    pub has_list: bool,
}

impl Contents {
    /// `is_listed`: the node stands where a device is expected, so it counts as one even without protocols.
    pub fn collect(&mut self, node: Node, is_listed: bool) {
        if node.get("deviceResources").is_some() {
            return self.profiles.push(node);
        }
        let is_wrapper = |entry: &Node| {
            WRAPPERS.iter().any(|key| key.eq_ignore_ascii_case(&entry.key))
                && matches!(entry.content, Content::List(_) | Content::Map(_) | Content::Empty)
        };
        let is_device = |node: &Node| node.has("protocols") || node.has("profileName");
        let is_by_name = !node.entries().is_empty() && node.entries().iter().all(is_device);
        let has_wrapper = node.entries().iter().any(is_wrapper);
        if is_device(&node) || (is_listed && node.items().is_err() && !has_wrapper && !is_by_name) {
            return self.devices.push(node);
        }
        let outer_name = node.get("metadata").and_then(|metadata| metadata.get("name")).cloned();
        match node.content {
            Content::List(items) => {
                self.has_list = true;
                items.into_iter().for_each(|item| self.collect(item, true));
            }
            Content::Map(entries) if has_wrapper => {
                for entry in entries.into_iter().filter(is_wrapper) {
                    let is_list = entry.key.eq_ignore_ascii_case("deviceList");
                    self.has_list |= is_list;
                    if !matches!(entry.content, Content::Empty) {
                        self.collect(named(entry, outer_name.clone()), is_list);
                    }
                }
            }
            Content::Map(entries) if is_by_name => {
                for entry in entries {
                    let content = Content::Text(entry.key.clone());
                    let name = Node { key: "name".to_owned(), line: entry.line, content };
                    self.devices.push(named(entry, Some(name)));
                }
            }
            _ => {}
        }
    }
}

/// Gives a map a name that stands outside of it.
fn named(mut node: Node, name: Option<Node>) -> Node {
    let name = name.filter(|_| !node.has("name"));
    if let Content::Map(entries) = &mut node.content {
        entries.extend(name);
    }
    node
}
