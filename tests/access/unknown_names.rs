//! A mistyped role or user gets a warning wherever it can be named.

use outpost_node::Hooks;
use outpost_node::config::{Acl, Config};
use outpost_security::devices::KeyHash;

use crate::support::api::run;
use crate::support::http;
use crate::support::node::TestNode;
use crate::support::scratch::Scratch;

const WARNING: &str = "no access rule names the role \"sensro\"";

#[e2e]
async fn roles_of_devices_in_the_store_are_checked() {
    let rule = Acl { who: "role:sensor".into(), filter: "dev/%u/#".into(), ..Acl::default() };
    let with_rule = |config: &mut Config| config.security.acl = vec![rule];
    let node = TestNode::start_with(with_rule, Hooks::default()).await;
    let right = run(node.http(), "device add a --role sensor,device --key-only").await;
    assert_eq!((right.code, &*right.stderr), (Some(0), ""));
    let files = Scratch::with("true").await;
    // The last line has no line break.
    let line = format!("c {} sensro", KeyHash::of(b"key"));
    std::fs::write(files.path("fleet"), &line).expect("written");
    let import = format!("device import {}", files.path("fleet").display());
    for command in ["device add b --role sensro", &import] {
        let done = run(node.http(), command).await;
        assert!(done.code == Some(0) && done.stderr.contains(WARNING), "{done:?}");
        assert!(done.stderr.contains("did you mean \"sensor\"?"), "{done:?}");
    }
    std::fs::write(files.path("fleet"), "\u{feff}Name;Key;Role\r\nd;0123456789abcdef;sensor\r\n")
        .expect("written");
    let from_sheet = run(node.http(), &import).await;
    assert!(
        from_sheet.stdout.starts_with("1 stored") && from_sheet.stderr.is_empty(),
        "{from_sheet:?}"
    );
    let (status, answer) = http::post(node.http(), "/api/v1/fleet/import", &line).await;
    assert!(status == 200 && answer["warnings"][0].is_string(), "{answer}");
    assert!(
        run(node.http(), "audit ls").await.stdout.contains("1 stored, 0 revocations, 1 devices: c")
    );
    node.stop().await;
}

#[e2e]
async fn roles_and_users_in_files_are_checked() {
    let files = Scratch::with("outpost init --dir .").await;
    assert!(!files.ok("outpost config check 2>&1").await.contains("warning"));
    let added = files.ok("outpost -c outpost.toml device add b --role sensro 2>&1").await;
    assert!(added.contains(WARNING), "{added}");
    let more = "[[security.role]]\nname = \"devcie\"\nmount_point = \"a/\"\n\
                [[security.acl]]\neffect = \"deny\"\nwho = \"user:amdin\"\nfilter = \"x\"\n\
                [[security.acl]]\neffect = \"deny\"\nwho = \"user:pmup-1\"\nfilter = \"x\"\n";
    std::fs::write(files.path("more"), more).expect("written");
    let edit = r#"cat more >>outpost.toml; sed -i 's/^roles = .*/roles = ["admni"]/' outpost.toml"#;
    let checked = files.ok(&format!("{edit}; outpost config check 2>&1")).await;
    for words in [
        WARNING,
        "security.user[0].roles: no access rule names the role \"admni\"",
        "security.role[0].name: no user and no rule has this role; did you mean \"device\"?",
        "did you mean \"user:admin\"?",
        "is for \"user:pmup-1\", which fits no user and no device",
    ] {
        assert!(checked.contains(words), "{words} in {checked}");
    }
}
