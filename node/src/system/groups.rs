//! The control groups of this process.

use std::path::Path;

/// The text of `/proc/self/cgroup`. Empty on other systems.
pub(super) fn own() -> String {
    std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default()
}

/// The folders of a controller for the groups in that text, and for all groups above them. `true` marks version 2.
pub(super) fn folders(groups: &str, controller: &str) -> Vec<(String, bool)> {
    let mut folders = Vec::new();
    for line in groups.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let root = match controllers {
            "" => "/sys/fs/cgroup".to_owned(),
            names if names.split(',').any(|name| name == controller) => {
                format!("/sys/fs/cgroup/{controller}")
            }
            _ => continue,
        };
        let above = Path::new(path).ancestors();
        folders.extend(
            above.map(|group| (format!("{root}{}", group.display()), controllers.is_empty())),
        );
    }
    folders
}
