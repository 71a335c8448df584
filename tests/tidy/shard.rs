//! The floors of the shard: what its base may know, how a CONNECT reaches the cluster, and how much a scope may borrow.

use std::collections::BTreeSet;

use super::modules::{module_path, paths_in, tokens};
use super::{Broken, shown, sources};

/// The files that a reader of the local broker needs for a CONNECT.
const OF_CONNECT: [&str; 5] = [
    "connection/connect.rs",
    "connection/auth.rs",
    "connection/enter.rs",
    "connection/welcome.rs",
    "connection/reject.rs",
];

/// The fields of the shard that only a cluster needs.
const CLUSTER_PARTS: [&str; 5] = ["peers", "cluster_state", "takeover", "presence", "departures"];

/// The path below `actors/src/shard`, and the text.
type File = (String, String);

#[test]
fn the_base_knows_nothing_above_it() {
    Broken(imports_of_base(&shard_files()))
        .finish("shard/base imports nothing else of the shard, and no session");
    let planted = [file("base/clocks.rs", "use crate::shard::{Peers, base::config};")];
    assert_eq!(imports_of_base(&planted), ["base/clocks.rs imports shard::Peers"]);
}

#[test]
fn only_the_base_has_methods_of_its_types() {
    let mut files = shard_files();
    Broken(foreign_methods(&files)).finish(
        "a method lives with its subject; pass the clocks, the settings or the journal to it",
    );
    files.push(file("session/queue.rs", "impl Clocks {\n    fn read_delivery(&self) {}\n}"));
    assert_eq!(foreign_methods(&files), ["session/queue.rs has methods of Clocks"]);
}

#[test]
fn a_connect_reaches_the_cluster_through_one_interface() {
    let mut files = shard_files();
    assert!(OF_CONNECT.iter().all(|name| files.iter().any(|(path, _)| path == name)));
    Broken(shortcuts(&files))
        .finish("add a method to shard/cluster/connects.rs, and call it through `self.cluster()`");
    files.push(file(OF_CONNECT[0], "self.peers.is_alone(); self.must_defer(); self.directory();"));
    assert_eq!(shortcuts(&files).len(), 3);
}

#[test]
fn no_scope_borrows_most_of_the_shard() {
    let files = shard_files();
    let text = |name: &str| &files.iter().find(|(path, _)| path == name).expect(name).1;
    let fields = text("mod.rs").split("pub struct Shard {").nth(1).expect("the struct");
    let fields = fields.lines().skip(1).take_while(|line| *line != "}").count();
    let mut broken = Broken::default();
    let scopes = scopes(text("scopes.rs"));
    assert!(scopes.iter().any(|(name, parts)| *name == "outboxes" && parts.contains(&"peers")));
    for (name, parts) in scopes.iter().filter(|(_, parts)| 2 * parts.len() > fields) {
        broken.add(format!("{name} borrows {} of {fields} fields", parts.len()));
    }
    broken.finish("such a scope protects nothing; narrow it, or write methods of Shard");
}

fn imports_of_base(files: &[File]) -> Vec<String> {
    let mut found = Vec::new();
    for (file, text) in files.iter().filter(|(file, _)| file.starts_with("base/")) {
        let here = [vec!["shard"], module_path(file)].concat();
        for path in paths_in(here, text) {
            let is_above = match path[..] {
                ["shard", "base", ..] => false,
                [top, ..] => ["shard", "session", "channel", "subscriber"].contains(&top),
                [] => false,
            };
            found.extend(is_above.then(|| format!("{file} imports {}", path.join("::"))));
        }
    }
    found
}

fn foreign_methods(files: &[File]) -> Vec<String> {
    let (base, others): (Vec<_>, Vec<_>) =
        files.iter().partition(|(file, _)| file.starts_with("base/"));
    let of_base = base.iter().flat_map(|(_, text)| blocks(text)).map(|(name, _)| name);
    let of_base: BTreeSet<_> = of_base.chain(["ShardJournal"]).collect();
    let mut found = Vec::new();
    for (file, text) in others {
        let names =
            blocks(text).into_iter().map(|(name, _)| name).filter(|it| of_base.contains(it));
        found.extend(names.map(|name| format!("{file} has methods of {name}")));
    }
    found
}

/// Uses of the cluster's fields, of its methods of `Shard`, and of its scopes.
fn shortcuts(files: &[File]) -> Vec<String> {
    let mut of_cluster = BTreeSet::from(CLUSTER_PARTS);
    for (file, text) in files {
        if file.starts_with("cluster/") && file != "cluster/connects.rs" {
            let of_shard = blocks(text).into_iter().filter(|(name, _)| *name == "Shard");
            let words: Vec<_> = of_shard.flat_map(|(_, body)| tokens(body)).collect();
            of_cluster.extend(words.windows(2).filter(|pair| pair[0] == "fn").map(|pair| pair[1]));
        } else if file == "scopes.rs" {
            // A scope names first the part that it is about.
            let about_cluster =
                scopes(text).into_iter().filter(|(_, parts)| CLUSTER_PARTS.contains(&parts[0]));
            of_cluster.extend(about_cluster.map(|(name, _)| name));
        }
    }
    let mut found = Vec::new();
    for (file, text) in files.iter().filter(|(file, _)| OF_CONNECT.contains(&file.as_str())) {
        for words in tokens(text).windows(3) {
            match *words {
                ["self", ".", name] if of_cluster.contains(name) => {
                    found.push(format!("{file} uses {name}"))
                }
                ["cluster", "::", name] => found.push(format!("{file} imports cluster::{name}")),
                _ => {}
            }
        }
    }
    found
}

/// The type and the text of each block of methods, without those of traits.
fn blocks(text: &str) -> Vec<(&str, &str)> {
    let block = |(at, _): (usize, &str)| {
        let rest = &text[at..];
        let head = rest.lines().next()?;
        let is_block = (at == 0 || text[..at].ends_with('\n')) && !head.contains(" for ");
        let name = head.split(' ').nth(1)?.split('<').next()?;
        is_block.then(|| (name, rest.split("\n}").next().unwrap_or(rest)))
    };
    text.match_indices("impl").filter_map(block).collect()
}

/// The method that lends each scope, and the parts that the scope borrows.
fn scopes(text: &str) -> Vec<(&str, Vec<&str>)> {
    text.split("\nscope! {").skip(1).map(scope).collect()
}

fn scope(text: &str) -> (&str, Vec<&str>) {
    let words = tokens(text);
    let parts = words.iter().skip_while(|word| **word != "{").take_while(|word| **word != "}");
    let is_part = |word: &&str| word.len() > 1 && !["changes", "reads", "copies"].contains(word);
    (words[2], parts.copied().filter(is_part).collect())
}

fn shard_files() -> Vec<File> {
    sources()
        .filter_map(|(path, text)| {
            Some((shown(&path).strip_prefix("actors/src/shard/")?.to_owned(), text))
        })
        .collect()
}

fn file(path: &str, text: &str) -> File {
    (path.to_owned(), text.to_owned())
}
