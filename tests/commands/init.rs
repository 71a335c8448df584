//! `outpost init` in a folder. `guides/secure_node.sh` runs its node between two machines.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::support::outpost::{binary, finish, outpost_in};
use crate::support::tools::tool;

const INIT: &str = "init --dir .";

/// Mode and contents of each file.
fn files(folder: &Path) -> BTreeMap<PathBuf, (u32, Vec<u8>)> {
    let paths = fs::read_dir(folder).expect("a folder").map(|one| one.expect("readable").path());
    let file = |path: PathBuf| {
        let found = (path.metadata().ok()?.mode() & 0o777, fs::read(&path).ok()?);
        Some((path, found))
    };
    paths.filter_map(file).collect()
}

async fn assert_complete(folder: &Path) {
    let checked = outpost_in(folder, "config check outpost.toml").await;
    assert_eq!((checked.code, &*checked.stderr), (Some(0), ""));
    let mut verify = tool("openssl");
    verify.args(["verify", "-CAfile", "ca.pem", "server.pem"]).current_dir(folder);
    assert_eq!(finish(verify).await.code, Some(0));
}

#[e2e]
async fn files_are_private_and_further_runs_change_nothing() {
    let folder = tempfile::Builder::new().prefix("ann's \"node\" ").tempdir().expect("a folder");
    let folder = folder.path();
    let (one, other) = tokio::join!(outpost_in(folder, INIT), outpost_in(folder, INIT));
    assert_eq!((one.code, other.code), (Some(0), Some(0)), "{one:?} {other:?}");
    assert_eq!((one.stdout + &other.stdout).matches("shown only now").count(), 1);
    assert_complete(folder).await;
    let before = files(folder);
    assert_eq!(before.values().map(|(mode, _)| *mode).collect::<Vec<_>>(), [0o600; 8]);
    assert!(outpost_in(folder, INIT).await.stdout.contains("nothing was changed"));
    assert_eq!(files(folder), before);
}

#[e2e]
async fn a_killed_run_can_be_repeated() {
    for (call, number) in [("fsync", 1), ("linkat", 2), ("linkat", 6), ("linkat", 8)] {
        let folder = tempfile::tempdir().expect("a folder");
        let mut killed = tool("strace");
        killed.arg(format!("--inject={call}:signal=KILL:when={number}")).arg(binary());
        killed.args(INIT.split(' ')).current_dir(&folder);
        assert!(finish(killed).await.stderr.contains("killed by SIGKILL"), "{call} {number}");
        let again = outpost_in(folder.path(), INIT).await;
        assert!(again.stdout.contains("shown only now"), "{call} {number}: {again:?}");
        assert_complete(folder.path()).await;
    }
}

#[e2e]
async fn existing_files_are_never_replaced() {
    let edited = "node.data_dir = \"/var/lib/outpost\"\nnode.name = \"mine\"\n";
    for (name, code) in [("server.key", 1), ("ca.pem", 1), ("ca.key", 1), ("outpost.toml", 0)] {
        let folder = tempfile::tempdir().expect("a folder");
        fs::write(folder.path().join(name), edited).expect("written");
        let before = files(folder.path());
        assert_eq!(outpost_in(folder.path(), INIT).await.code, Some(code), "{name}");
        assert_eq!(files(folder.path()), before);
    }
}

#[e2e]
async fn an_existing_ca_outlives_bad_arguments_and_signs() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    outpost_in(folder, "cert ca --dir .").await;
    let before = files(folder);
    for (flag, value) in [("--host", "gw:8883"), ("--name", "Gw_1")] {
        let done = outpost_in(folder, &format!("{INIT} {flag} {value}")).await;
        assert!(done.code != Some(0) && done.stderr.contains(value), "{done:?}");
        assert_eq!(files(folder), before);
    }
    outpost_in(folder, INIT).await;
    assert_complete(folder).await;
    assert!(before.iter().all(|(path, file)| files(folder)[path] == *file));
}

#[e2e]
async fn the_ports_of_a_new_node_are_chosen_and_must_differ() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    let same = outpost_in(folder, &format!("{INIT} --mqtt-port 8883")).await;
    assert!(same.code == Some(2) && same.stderr.contains("must differ"), "{same:?}");
    assert!(files(folder).is_empty());

    let init = format!("{INIT} --mqtt-port 1884 --mqtts-port 8884 --http-port 18081");
    let printed = outpost_in(folder, &init).await.stdout;
    let written = fs::read_to_string(folder.join("outpost.toml")).expect("it is written");
    for address in ["127.0.0.1:1884", ":8884", ":18081"] {
        assert!(printed.contains(address) && written.contains(address), "{printed} {written}");
    }
    let again = outpost_in(folder, &init).await;
    assert!(again.stderr.contains("the ports apply only to a new node"), "{again:?}");
}
