//! Three nodes with a file each, and one table that stands for their converged registries.

use outpost_registry::{Row, WriteKind};

use super::*;

const NODES: [&str; 3] = ["a", "b", "c"];

#[test]
fn a_line_holds_at_all_nodes_while_some_file_has_it() {
    let mut site = Site::new();
    site.edit(0, "lamp 1");
    site.edit(1, "lamp 1");
    site.edit(1, "");
    assert_eq!(site.keys(), "111");
    site.edit(0, "lamp 1 off");
    assert_eq!(site.keys(), "---");
    assert!(
        matches!(site.at(2).enable("lamp"), Err(FleetError::OffInFile { node, .. }) if node == "a")
    );
    site.edit(0, "");
    assert_eq!(site.at(2).find("lamp"), None);
}

#[test]
fn the_rows_of_a_change_name_its_device_unless_any_device_may_be_concerned() {
    let mut site = Site::new();
    let names_after = |site: &mut Site, changes: Vec<Change>| {
        let keys = changes.iter().map(|(key, _)| key.clone()).collect();
        site.write(changes);
        site.at(0).names_of_rows(&keys).map(Vec::from_iter)
    };
    let lamp = Some(vec!["lamp".to_owned()]);
    site.import("lamp 1", false);
    let first_row = [key(STORED, "lamp")].into();
    assert_eq!(site.at(0).names_of_rows(&first_row), None, "it closes the node's doors");
    site.import("a 2\nb 3\nc 4", false);
    let disabling = site.at(0).disable("lamp").unwrap();
    assert_eq!(names_after(&mut site, disabling), lamp);
    let removal = site.at(0).remove("lamp", 5).unwrap();
    assert_eq!(names_after(&mut site, removal), lamp);
    let without_name = site.at(0).revoke(&[KeyId::new("a", &KeyHash::of(b"2"))]);
    assert_eq!(names_after(&mut site, without_name), None);
}

#[test]
fn roles_change_in_the_store_and_never_behind_a_line_of_a_file() {
    let mut site = Site::new();
    let set = |site: &Site, node| site.at(node).set_roles("lamp", ["pump".into()].into());
    site.import("lamp 3", false);
    site.write(site.at(0).disable("lamp").unwrap());
    site.write(set(&site, 1).unwrap());
    site.write(site.at(0).enable("lamp").unwrap());
    assert_eq!(site.keys(), "333");
    assert_eq!(&*site.at(2).find("lamp").unwrap().0.roles[0], "pump");
    site.edit(0, "lamp 1");
    for at in 0..3 {
        assert!(matches!(set(&site, at), Err(FleetError::RolesInFile { node, .. }) if node == "a"));
    }
}

#[test]
fn a_file_wins_at_its_node_and_a_removal_reaches_hidden_keys() {
    let mut site = Site::new();
    site.import("lamp 3", false);
    site.edit(0, "lamp 1");
    site.edit(1, "lamp 2");
    assert_eq!(site.keys(), "123");
    site.write(site.at(2).disable("lamp").unwrap());
    assert_eq!(site.keys(), "---");
    site.write(site.at(0).enable("lamp").unwrap());
    assert_eq!(site.keys(), "123");
    site.write(site.at(2).remove("lamp", 0).unwrap());
    assert_eq!(site.keys(), "---");
    site.edit(2, "lamp 4");
    assert_eq!(site.keys(), "444", "the name is free again");
}

#[test]
fn a_mark_that_the_remover_has_not_seen_does_not_disable_the_next_device() {
    let mut site = Site::new();
    site.import("lamp 1", false);
    let unseen = site.at(1).disable("lamp").unwrap();
    site.write(site.at(0).remove("lamp", 5).unwrap());
    site.import("lamp 2", false);
    site.write(unseen);
    assert_eq!(site.keys(), "222");
    site.write(site.at(1).disable("lamp").unwrap());
    site.write(site.at(0).rotate("lamp", KeyHash::of(b"3")).unwrap());
    assert_eq!(site.keys(), "---", "a mark for the present device outlasts a new key");
}

#[test]
fn a_rotated_key_does_not_return_by_an_old_file_or_export() {
    let mut site = Site::new();
    site.edit(0, "lamp 1");
    site.write(site.at(1).rotate("lamp", KeyHash::of(b"2")).unwrap());
    site.edit(2, "lamp 1");
    assert_eq!(site.import("lamp 1", false), Imported { revoked: 1, ..Imported::default() });
    assert_eq!(site.keys(), "222");
    site.import("lamp 1", true);
    assert_eq!(site.keys(), "111");
}

#[test]
fn a_key_that_an_import_replaced_does_not_return_by_an_older_list() {
    let mut site = Site::new();
    site.import("lamp 1", false);
    let kept = site.tenure();
    for list in ["lamp 2", "lamp 2 pump", "lamp 1"] {
        site.import(list, false);
        assert_eq!(site.keys(), "222", "{list}");
        assert!(site.holds(kept), "{list}");
    }
    site.write(site.at(0).remove("lamp", 0).unwrap());
    assert_eq!(site.import("lamp 1", false), Imported { revoked: 1, ..Imported::default() });
    assert_eq!(site.keys(), "---");
    site.import("lamp 1", true);
    assert_eq!(site.keys(), "111");
}

#[test]
fn an_import_revokes_no_key_of_a_device_file() {
    let mut site = Site::new();
    site.edit(1, "lamp 1");
    site.import("lamp 1", false);
    site.import("lamp 2", false);
    assert_eq!(site.keys(), "212");
}

#[test]
fn a_line_deleted_while_its_node_was_stopped_is_withdrawn() {
    let mut site = Site::new();
    site.edit(0, "door 1\nfan 1\nlamp 1\npump 1");
    site.files[0] = file("door 1\npump 1");
    site.restart(0);
    assert_eq!(site.at(1).names("", 9), ["door", "pump"]);
}

#[test]
fn a_node_that_lost_its_disk_deletes_no_device() {
    let mut site = Site::new();
    site.edit(0, "lamp 1");
    site.files[0] = file("");
    site.settle();
    site.restart(0);
    assert_eq!(site.keys(), "111");
}

#[test]
fn an_unreadable_file_withdraws_nothing_until_it_is_repaired() {
    let mut site = Site::new();
    site.edit(0, "fan 1\nlamp 1");
    site.files[0] = file("");
    let missing = Fleet::missing_lines(&site.files[0], &site.table, NODES[0]);
    let before = Before { file: &site.files[0], missing: &missing };
    assert_eq!(site.at(0).share_unread(before, "", 9), (Vec::new(), None));
    site.files[0] = file("lamp 1");
    site.write(site.pass(0, &file(""), &missing));
    assert_eq!(site.at(1).names("", 9), ["lamp"]);
}

#[test]
fn all_short_series_of_edits_settle_with_a_key_of_some_file() {
    for series in 0..9_usize.pow(4) {
        let mut site = Site::new();
        let mut in_files = ['-'; 3];
        for edit in (0..4).map(|place| series / 9_usize.pow(place) % 9) {
            site.edit(edit / 3, ["", "lamp 1", "lamp 2"][edit % 3]);
            in_files[edit / 3] = ['-', '1', '2'][edit % 3];
        }
        let keys = site.keys();
        assert!(keys.chars().all(|key| in_files.contains(&key)), "series {series}");
        assert_eq!(keys.contains('-'), in_files == ['-'; 3], "series {series}");
        site.write(site.at(0).remove("lamp", 0).unwrap_or_default());
        assert_eq!(site.keys(), "---", "series {series}");
    }
}

#[test]
fn a_tenure_outlasts_rotations_and_ends_with_a_removal_that_its_node_has_missed() {
    let mut site = Site::new();
    site.import("lamp 1", false);
    for [rotated, next] in [["2", "lamp 3"], ["4", "lamp 5"]] {
        let kept = site.tenure();
        site.write(site.at(0).disable("lamp").unwrap());
        site.write(site.at(0).rotate("lamp", KeyHash::of(rotated.as_bytes())).unwrap());
        assert!(site.holds(kept));
        assert!(Site::new().holds(kept), "a node without rows");
        site.write(site.at(0).remove("lamp", 0).unwrap());
        assert!(!site.holds(kept));
        site.import(next, false);
        assert!(!site.holds(kept));
    }
}

#[test]
fn a_deleted_line_ends_a_tenure_in_a_cluster_when_another_key_gets_the_name() {
    let mut site = Site::new();
    site.edit(0, "lamp 1");
    let kept = site.tenure();
    for (node, lines) in [(0, ""), (1, "lamp 1"), (1, "lamp 2"), (1, "")] {
        site.edit(node, lines);
        assert!(site.holds(kept), "{node} {lines}");
    }
    site.edit(0, "lamp 3");
    assert!(!site.holds(kept));
}

#[test]
fn a_removal_by_an_earlier_release_ends_a_tenure() {
    let mut site = Site::new();
    site.import("lamp 1", false);
    let kept = site.tenure();
    let mut changes = site.at(0).remove("lamp", 0).unwrap();
    changes.retain(|(key, _)| !key.starts_with(keys::ENDED));
    site.write(changes);
    site.import("lamp 2", false);
    assert!(!site.holds(kept));
}

#[test]
fn a_file_that_may_be_cut_ends_no_tenure_at_a_single_node() {
    let table = Table::new(Vec::new());
    let alike = outpost_model::SiteNames::new("s");
    for (site, name) in [(None, "lamp"), (Some(&alike), "s:lamp")] {
        let first =
            Fleet { file: &file("lamp 1"), table: &table, node: None }.tenure(site, name).unwrap();
        let holds = |files: &[&str]| {
            let review = |kept: Tenure, lines: &&str| {
                let fleet = Fleet { file: &file(lines), table: &table, node: None };
                fleet.review(site, name, Tenure::from_bits(kept.to_bits()))
            };
            files.iter().try_fold(first, review).is_some()
        };
        assert!(holds(&["", "lamp 1", "lamp 2"]));
        assert!(!holds(&["", "lamp 2"]));
        assert!(!holds(&["#begin\n#end"]));
    }
}

pub(crate) struct Site {
    pub wall_ms: u64,
    files: [DeviceFile; 3],
    table: Table,
}

impl Site {
    pub fn new() -> Self {
        Self { wall_ms: 0, files: Default::default(), table: Table::new(Vec::new()) }
    }

    pub fn at(&self, node: usize) -> Fleet<'_> {
        Fleet { file: &self.files[node], table: &self.table, node: Some(NODES[node]) }
    }

    /// For each node, the digit with which `lamp` logs in.
    fn keys(&self) -> String {
        let key = |node| {
            let (device, _) = self.at(node).find("lamp").filter(|(device, _)| !device.off)?;
            (b'1'..=b'9').find(|digit| device.key.matches(&[*digit]))
        };
        (0..3).map(|node| key(node).map_or('-', char::from)).collect()
    }

    pub fn edit(&mut self, node: usize, lines: &str) {
        let old = std::mem::replace(&mut self.files[node], file(lines));
        self.write(self.pass(node, &old, &BTreeSet::new()));
    }

    fn restart(&mut self, node: usize) {
        let missing = Fleet::missing_lines(&self.files[node], &self.table, NODES[node]);
        self.write(self.pass(node, &self.files[node], &missing));
    }

    pub fn import(&mut self, lines: &str, reinstate: bool) -> Imported {
        let file = file(lines);
        let mut counts = Imported::default();
        let lines: Vec<_> = file.after("").collect();
        self.write(self.at(0).import(&lines, reinstate, &mut counts).unwrap());
        counts
    }

    fn tenure(&self) -> Tenure {
        self.at(2).tenure(None, "lamp").unwrap()
    }

    fn holds(&self, kept: Tenure) -> bool {
        self.at(2).review(None, "lamp", Tenure::from_bits(kept.to_bits())).is_some()
    }

    fn settle(&mut self) {
        self.write(Vec::new());
    }

    /// Applies changes, and then those of all nodes' passes until there are none.
    pub fn write(&mut self, mut changes: Vec<Change>) {
        for _ in 0..5 {
            self.wall_ms += 10;
            for (key, value) in changes {
                let row = Row::after(
                    self.table.row(&key),
                    &key,
                    value.as_deref(),
                    WriteKind::Update,
                    self.wall_ms,
                );
                self.table.merge(row.unwrap());
            }
            changes = (0..3)
                .flat_map(|node| self.pass(node, &self.files[node], &BTreeSet::new()))
                .collect();
            if changes.is_empty() {
                return;
            }
        }
        panic!("the nodes go on writing");
    }

    fn pass(&self, node: usize, file: &DeviceFile, missing: &BTreeSet<String>) -> Vec<Change> {
        let mut all = self.at(node).share_removals();
        let mut next = Some("");
        while let Some(after) = next {
            let (changes, last) = self.at(node).share(Before { file, missing }, after, 2);
            all.extend(changes);
            next = last;
        }
        all
    }
}

/// A digit stands for the hash of that digit.
pub(crate) fn file(lines: &str) -> DeviceFile {
    let expand =
        |c: char| if c.is_ascii_digit() { KeyHash::of(&[c as u8]).to_string() } else { c.into() };
    DeviceFile::parse(&format!("#\n{}\n", lines.chars().map(expand).collect::<String>())).unwrap()
}
