//! Candidates and confirmations, without a running node.

use std::path::Path;

use super::ConfigHooks;
use super::candidate::{Candidate, Files, Snapshot, read_secrets, secret_paths};
use super::confirmation;
use crate::config::{Config, Effect, File, Sources};

const HASH: &str = "$argon2id$v=19$m=19456,t=2,p=1$c2l4dGVlbiBieXRlcyAuLg$AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA";
const ALLOW: &str =
    "[[security.acl]]\neffect = 'allow'\nfilter = 'a/#'\nwho = 'client:a'\naccess = 'read'\n";
const HOOKS: ConfigHooks = ConfigHooks {
    check: |_, _| (),
    followed_folders: |_| Vec::new(),
    without_secrets: Config::clone,
};

const DENY: &str = "[[security.acl]]\neffect = 'deny'\nwho = 'everyone'\nfilter = 'a/secret'\n";

#[test]
fn no_beginning_of_a_file_opens_anything() {
    let ann = user("ann") + "roles = ['guest']\n";
    let mut tables = [
        "[listen.mqtt]\nanonymous = false\n",
        "[listen.http]\ntoken_file = '/nonexistent/token'\n",
        "[limits]\nsessions_max = 1234\n",
        "[[limits.queue_full]]\nfilter = '#'\npolicy = 'refuse'\n",
        &ann,
        ALLOW,
        DENY,
    ];
    let mut seed = 7_u32;
    let mut held = 0;
    for _ in 0..30 {
        for at in 1..tables.len() {
            seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            tables.swap(at, (seed >> 16) as usize % (at + 1));
        }
        let running = start(&tables.concat());
        for text in [tables.concat(), format!("# edited\n{}", tables.concat())] {
            for cut in (0..text.len()).map(|end| &text[..end]) {
                let Ok(next) = next(&running, cut) else { continue };
                match confirmation::needed(&running, &next.snapshot) {
                    Some(_) => held += 1,
                    None => assert!(is_as_closed(&running.config, &next.snapshot.config), "{cut}"),
                }
            }
        }
    }
    assert!(held > 1_000, "only {held} cuts were valid and held");
}

#[test]
fn ordinary_edits_need_no_confirmation() {
    let ann = user("ann");
    let bob = user("bob");
    check(&[ALLOW, &ann], &[ALLOW, &ann, &bob], None);
    check(&[ALLOW, &ann], &[ALLOW, &ann, bob.trim_end()], None);
    check(&[ALLOW, &ann, &bob], &[ALLOW, &ann], None);
    check(&[DENY, &ann, &bob, ALLOW], &[DENY, &ann], None);
    check(&[DENY, ALLOW], &[ALLOW], None);
    check(&[ALLOW], &[ALLOW, DENY], None);
    check(&[DENY], &[&DENY.replace("deny", "allow")], None);
    let for_everyone = "[[security.acl]]\neffect = 'allow'\nfilter = 'b'\n";
    check(&[for_everyone], &[&for_everyone.replace("'b'", "'c'")], None);
    check(&["[limits]\nsessions_max = 100\n"], &["[limits]\nsessions_max = 10\n"], None);
}

#[test]
fn edits_that_a_cut_can_cause_wait() {
    let ann = user("ann");
    check(&[ALLOW, &ann], &[&ann], Some("the last access rule"));
    check(&[&ann, ALLOW], &[ALLOW], Some("the last user"));
    let service = "[security.login_service]\ndialect = 'emqx'\nlogin_url = 'http://127.0.0.1:1/'\n";
    check(&[ALLOW, service], &[ALLOW], Some("the last login (security.login_service)"));
    check(&[ALLOW, DENY], &[ALLOW], Some("a.toml:5:1: the rule that denies"));
    check(&[DENY], &[DENY, "[[security.acl]]\neffect = 'allow'\nfilter = '#'\n"], Some("`who`"));
    let new_rule = "[[security.acl]]\neffect = 'allow'\nfilter = '#'\nwho = 'client:b'\n";
    check(&[ALLOW], &[ALLOW, new_rule], Some("`access`"));
    check(&[&ann, &user("b"), &user("c"), &user("d")], &[&ann], Some("only the beginning"));
    check(&[ALLOW, "[security]\ndevices_file = '/nonexistent'\n"], &[ALLOW], Some("devices_file"));
}

#[test]
fn addresses_that_do_not_run_open_nothing() {
    let rest = user("ann") + ALLOW;
    let mqtt = |keys: &str| format!("[listen.mqtt]\n{keys}\n{rest}");
    let running = start(&mqtt("bind = '0.0.0.0:1883'"));
    for keys in ["", "anonymous = true"] {
        assert!(!next(&running, &mqtt(keys)).unwrap().snapshot.config.anonymous(), "{keys}");
    }
    let error = next(&running, "# loopback, no rules\n").err().unwrap();
    assert!(error.contains("until a restart"), "{error}");

    let listener =
        |keys: &str| format!("[[listener]]\nname = 'x'\ntransport = 'ws'\n{keys}\n{rest}");
    let running = start(&listener("bind = '0.0.0.0:80'"));
    let moved = next(&running, &listener("anonymous = true")).unwrap();
    assert_eq!(moved.snapshot.config, running.config);
    assert_eq!(moved.changes.restart, ["listener"]);
    let same = next(&running, &listener("bind = '0.0.0.0:80'\nanonymous = true")).unwrap();
    assert_eq!(same.changes.now, ["listener[x].anonymous"]);
}

#[test]
fn a_cut_password_file_never_replaces_the_hash() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |path: &Path, text: &str| std::fs::write(path, text).unwrap();
    write(file.path(), &format!("{HASH}\n"));
    let path = file.path().display();
    let text = format!("[[security.user]]\nname = 'ann'\npassword_file = '{path}'\n");
    let running = start(&text);
    for end in 0..HASH.len() {
        write(file.path(), &HASH[..end]);
        let error = next(&running, &text).err().unwrap();
        assert!(error.contains(&format!("{path}:1:1")), "{error}");
    }
    write(file.path(), &format!("{HASH}\nSCRAM-SHA-256$15"));
    assert!(next(&running, &text).err().unwrap().contains(&format!("{path}:2:1")));
    assert_eq!(running.resolved().security.user[0].password_hash().unwrap(), HASH);
}

#[test]
fn a_push_replaces_whole_sections_and_yields_to_flags() {
    let own = files(&format!("[limits]\nsessions_max = 1\n{ALLOW}"));
    let sources = Sources::default().with_set(vec!["limits.shadows_max=3".into()]);
    let load =
        |text| Config::load_files(&own, Some(&File::of_text("push", text)), &sources, HOOKS.check);
    let Config { limits, security, .. } =
        load("[limits]\nretained_max = 2\nshadows_max = 2").unwrap().config;
    assert_eq!((limits.sessions_max, limits.retained_max, limits.shadows_max), (250_000, 2, 3));
    assert_eq!(security.acl.len(), 1);
    for text in ["[node]", "[listen.http]", "listener = []", "[cluster]", "[hardware]", "[log]"] {
        assert!(load(text).err().unwrap().to_string().contains("belongs to one node"), "{text}");
    }
}

fn is_as_closed(old: &Config, new: &Config) -> bool {
    let old_rules = &old.security.acl;
    let rules = &new.security.acl;
    new.listen == old.listen
        && new.limits.queue_full == old.limits.queue_full
        && [1_234, 250_000].contains(&new.limits.sessions_max)
        && new.security.user.iter().all(|user| old.security.user.contains(user))
        && rules.iter().all(|rule| old_rules.contains(rule))
        && rules.iter().any(|rule| rule.effect == Effect::Deny)
}

#[track_caller]
fn check(old: &[&str], new: &[&str], reason: Option<&str>) {
    let running = start(&old.concat());
    let found = confirmation::needed(&running, &next(&running, &new.concat()).unwrap().snapshot);
    match (found.map(|issue| issue.to_string()), reason) {
        (Some(found), Some(reason)) => assert!(found.contains(reason), "{found}"),
        (found, reason) => assert_eq!(found.as_deref(), reason),
    }
}

fn user(name: &str) -> String {
    format!("[[security.user]]\nname = '{name}'\npassword = '{HASH}'\n")
}

fn files(text: &str) -> Vec<File> {
    vec![File::of_text("a.toml", text)]
}

fn start(text: &str) -> Snapshot {
    let config =
        Config::load_files(&files(text), None, &Sources::default(), HOOKS.check).unwrap().config;
    let files = Files {
        config: files(text),
        secrets: read_secrets(&secret_paths(&config, HOOKS)),
        whole: Vec::new(),
    };
    Snapshot { config, files, pushed: None, hooks: HOOKS }
}

fn next(running: &Snapshot, text: &str) -> Result<Candidate, String> {
    let next =
        running.successor(files(text), Vec::new(), None, &Sources::default(), &mut Vec::new());
    next.map_err(|error| error.to_string())
}
