//! Other users of the machine read nothing in a data directory that was made beforehand.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use outpost_node::Node;

use crate::support::api::run;
use crate::support::http;
use crate::support::node::config;

#[e2e]
async fn folders_are_closed_when_they_are_made_and_after_a_copy_without_modes() {
    let data = tempfile::tempdir().expect("a folder");
    set_mode(data.path(), 0o755);
    let node = Box::pin(Node::start(config(data.path()))).await.expect("it starts");
    let api = node.http_addr().expect("it is open");
    assert_eq!(run(api, "trace start topic # --for 1m").await.code, Some(0));
    assert_eq!(http::post(api, "/api/v1/publish?topic=a&qos=1&retain=true", "4711").await.0, 200);
    node.shutdown().await;
    let mut folders = vec!["data", "audit", "traces"];
    for folder in &folders {
        assert_eq!(mode(&data.path().join(folder)), 0o700, "{folder}");
    }

    folders.extend(["firmware", "data.salvaged-1"]);
    for folder in &folders {
        fs::create_dir_all(data.path().join(folder)).expect("made");
        set_mode(&data.path().join(folder), 0o755);
    }
    Box::pin(Node::start(config(data.path()))).await.expect("it starts").shutdown().await;
    for folder in &folders {
        assert_eq!(mode(&data.path().join(folder)), 0o700, "{folder}");
    }
    assert_eq!(mode(data.path()), 0o755, "the administrator's own folder keeps its mode");
}

fn mode(path: &Path) -> u32 {
    path.metadata().expect("it exists").permissions().mode() & 0o777
}

fn set_mode(path: &Path, mode: u32) {
    fs::set_permissions(path, Permissions::from_mode(mode)).expect("it is ours");
}
