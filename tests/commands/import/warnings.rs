//! `outpost config check` on files of Mosquitto, and on rules that were translated by hand.

use crate::support::outpost::{Finished, outpost_in};

const HASH: &str = "$6$aYvl5GtNTSzEQgqt$OXKYz+dzOgER6ApYz470pmAow6BSMqTPkJbmVqyVhUiH8/xat/0ekyJRNAQuyQUS8tODIJob63fLX0FKUNh1EQ==";

#[e2e]
async fn a_file_of_mosquitto_is_named_with_the_way_on() {
    for (text, kind) in [
        ("# old\r\nlistener 1883\r\nallow_anonymous false", "a configuration of Mosquitto"),
        ("user ann\ntopic read #\n", "an acl_file of Mosquitto"),
        (format!("ann:{HASH}\n").as_str(), "a password_file of Mosquitto"),
    ] {
        let Finished { code, stderr, .. } = checked(text).await;
        assert!(
            code == Some(3) && stderr.contains(kind) && stderr.contains("outpost import mosquitto"),
            "{stderr}"
        );
    }
    assert!(!checked("[listen.mqtt]\nport 1883\n").await.stderr.contains("Mosquitto"));
}

#[e2e]
async fn a_rule_that_means_something_else_in_mosquitto_gets_a_warning() {
    let user = |name: &str| format!("[[security.user]]\nname = {name:?}\npassword = {HASH:?}\n");
    let rule = |effect: &str, who: &str, filter: &str| {
        format!("[[security.acl]]\neffect = {effect:?}\nwho = {who:?}\nfilter = {filter:?}\n")
    };
    let shut_out =
        user("former") + &rule("allow", "everyone", "dev/%u/#") + &rule("deny", "user:former", "#");
    let by_id =
        "[listen.mqtt]\nanonymous = true\n".to_owned() + &rule("allow", "everyone", "dev/%c/#");
    let with_slash = user("site/7") + &rule("allow", "everyone", "dev/%u/#");
    for (text, warning, remedy) in [
        (shut_out, "the other way round", "priority = 1\n".to_owned()),
        (by_id, "allows anonymous clients nothing", rule("allow", "anonymous", "dev/%c/#")),
        (with_slash, "does not fill the %u", rule("allow", "user:site/7", "dev/site/7/#")),
    ] {
        let warned = checked(&text).await;
        assert!(warned.code == Some(0) && warned.stderr.contains(warning), "{warned:?}");
        assert_eq!(checked(&(text + &remedy)).await.stderr, "");
    }
    let starred = checked(&(user("a*") + &rule("allow", "user:a*", "#"))).await;
    assert!(starred.stderr.contains("applies to other users too"), "{starred:?}");
    let mistyped = checked(&(user("ann") + "listeners = [\"mqt\"]\n")).await;
    assert!(mistyped.stderr.contains("no listener \"mqt\", only mqtt"), "{mistyped:?}");
}

#[e2e]
async fn the_rule_that_is_suggested_for_anonymous_clients_applies_to_them() {
    let open = checked("[listen.mqtt]\nbind = \"0.0.0.0:1883\"\nanonymous = true\n").await;
    assert!(open.stderr.contains("who = \"anonymous\", filter = \"devices/%c/#\""), "{open:?}");
}

async fn checked(text: &str) -> Finished {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::write(folder.path().join("file"), text).expect("writable");
    outpost_in(folder.path(), "config check file").await
}
