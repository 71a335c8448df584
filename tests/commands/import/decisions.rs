//! Each login, subscription, publish and delivery at an imported node equals that at the Mosquitto whose files it came from.

use std::path::{Path, PathBuf};

use super::probe::{Login, SetUp, anonymous, user};
use crate::support::missing::give_up;
use crate::support::mosquitto::Mosquitto;
use crate::support::tools::fetched;

#[e2e]
async fn users_topics_patterns_and_denials_decide_alike() {
    let set_up = SetUp::new(
        r#"add_user passwd ann; add_user passwd old -H sha512; add_user passwd former; add_user passwd site/7; add_user passwd 'a+b'
        echo plain:plain >>passwd
        printf '%s\n' "listener $P0 127.0.0.1" 'allow_anonymous true' 'password_file passwd' 'acl_file acl' >mosquitto.conf
        printf '%s\n' 'topic read news/#' 'topic deny dev/locked/#' \
            'user ann' 'topic #' 'topic deny +/secret' 'topic news/secret' 'topic read $SYS/#' \
            'pattern dev/%c/#' 'pattern home/%u/#' 'pattern deny keys/#' 'pattern keys/open' 'pattern read news/today' \
            'user former' 'topic deny #' 'user old' 'topic write news/+' 'user gone' 'topic #' >acl"#,
    )
    .await;
    let logins = [
        user("ann", 0, "ann"),
        user("old", 0, "old"),
        user("former", 0, "former"),
        user("site", 0, "site/7"),
        user("plus", 0, "a+b"),
        user("id+", 0, "old"),
        user("plain", 0, "plain"),
        user("gone", 0, "gone"),
        Login { password: Some("other"), ..user("wrong", 0, "old") },
        anonymous("d1", 0),
        Login { will: Some("dev/w1/gone"), ..anonymous("w1", 0) },
        Login { will: Some("dev/d1/gone"), ..anonymous("w2", 0) },
        anonymous("locked", 0),
    ];
    let topics = [
        "news/today",
        "news/secret",
        "dev/d1/x",
        "dev/locked/x",
        "dev/former",
        "dev/plus",
        "home/old/x",
        "home/former/x",
        "home/site/7/x",
        "keys/open",
        "other",
        "$x/y",
    ];
    let filters = ["#", "nothing/here", "keys/+", "$x/#", "$SYS/broker/version"];
    set_up.compare(&logins, &filters, &topics).await.include(&[
        "old logs in",
        "w2 logs in",
        "ann gets dev/w1/gone from w1",
        "not ann gets dev/d1/gone from w2",
        "not wrong logs in",
        "not plain logs in",
        "d1 publishes dev/d1/x",
        "not locked publishes dev/locked/x",
        "not former publishes home/former/x",
        "former subscribes to nothing/here",
        "ann publishes keys/open",
        "not old publishes keys/open",
        "not ann gets news/secret from old",
        "d1 gets news/secret from old",
        "site publishes home/site/7/x",
        "not id+ publishes home/old/x",
        "ann gets the version",
        "not d1 gets the version",
    ]);
}

#[e2e]
async fn each_listener_keeps_its_own_users_and_rules() {
    let set_up = SetUp::new(
        r#"add_user staff ann; add_user staff both; add_user guests guest; grep both staff >>guests; mkdir conf.d
        printf '%s\n' 'per_listener_settings true' 'include_dir conf.d' >mosquitto.conf
        printf '%s\r\n' "listener $P0 127.0.0.1" 'allow_anonymous true' >conf.d/10-local.conf
        printf '%s\n' "listener $P1 127.0.0.1" 'password_file staff' 'acl_file staff.acl' \
            "listener $P2 127.0.0.1" 'protocol websockets' 'password_file guests' 'acl_file guests.acl' 'allow_anonymous true' \
            "listener $P3 127.0.0.1" 'allow_anonymous true' 'mount_point tenant/' >conf.d/20-others.conf
        printf '%s\n' 'user ann' 'topic plant/#' 'user both' 'topic plant/#' 'topic deny plant/door' >staff.acl
        printf '%s\n' 'topic read plant/temp' 'user both' 'topic read #' 'user ann' 'topic #' 'pattern write wishes/%u' >guests.acl"#,
    )
    .await;
    let web = |login| Login { is_web: true, ..login };
    let logins = [
        anonymous("local", 0),
        Login { password: Some("any"), ..user("local-ann", 0, "ann") },
        anonymous("staff-none", 1),
        user("staff-ann", 1, "ann"),
        user("staff-both", 1, "both"),
        user("staff-guest", 1, "guest"),
        web(anonymous("web-none", 2)),
        web(user("web-ann", 2, "ann")),
        web(user("web-both", 2, "both")),
        web(user("web-guest", 2, "guest")),
        Login { is_mounted: true, ..user("tenant", 3, "whoever") },
    ];
    let topics = ["plant/temp", "plant/door", "wishes/guest", "wishes/both", "tenant/a"];
    set_up.compare(&logins, &["#", "$SYS/broker/version"], &topics).await.include(&[
        "local-ann publishes wishes/guest",
        "not staff-guest logs in",
        "not web-ann logs in",
        "staff-both publishes plant/temp",
        "not web-both publishes plant/temp",
        "web-both gets plant/door from staff-ann",
        "not staff-both gets plant/door from staff-ann",
        "local gets tenant/plant/temp from tenant",
        "tenant gets a from local",
        "not tenant gets temp from local",
        "not tenant gets the version",
    ]);
}

#[e2e]
async fn certificates_and_passwords_admit_the_same_clients() {
    let set_up = SetUp::new(
        r#"add_user passwd ann
        tls() { printf '%s\n' "listener $1 127.0.0.1" "cafile $PKI/ca.pem" "certfile $PKI/server.pem" "keyfile $PKI/server.key" "${@:2}"; }
        { printf '%s\n' 'password_file passwd' 'acl_file acl'
          tls $P0
          tls $P1 'require_certificate true'
          tls $P2 'require_certificate true' 'use_identity_as_username true' 'use_username_as_clientid true'
        } >mosquitto.conf
        printf '%s\n' 'user ann' 'topic read #' 'user lamp' 'topic write light' 'pattern write id/%c' >acl"#,
    )
    .await;
    set_up.pki.issue_client("lamp");
    let tls = |certificate, login| Login { is_tls: true, certificate, ..login };
    let logins = [
        tls(None, user("password", 0, "ann")),
        tls(Some("lamp"), anonymous("unasked", 0)),
        tls(None, user("no-certificate", 1, "ann")),
        tls(Some("lamp"), anonymous("no-password", 1)),
        tls(Some("lamp"), user("two-proofs", 1, "ann")),
        tls(Some("lamp"), user("named", 2, "ann")),
        tls(None, user("unnamed", 2, "ann")),
    ];
    set_up
        .compare(&logins, &["#"], &["light", "id/lamp", "id/named", "id/password"])
        .await
        .include(&[
            "password gets light from named",
            "two-proofs logs in",
            "not unasked logs in",
            "not no-certificate logs in",
            "not no-password logs in",
            "named publishes id/lamp",
            "not named publishes id/named",
        ]);
}

#[e2e]
async fn without_a_password_file_the_rules_follow_any_name() {
    let set_up = SetUp::new(
        r#"printf '%s\n' "listener $P0 127.0.0.1" 'allow_anonymous true' 'acl_file acl' >mosquitto.conf
        printf '%s\n' 'topic read #' 'user panel' 'topic write lamp' 'pattern own/%u' >acl"#,
    )
    .await;
    let logins = [anonymous("none", 0), user("panel", 0, "panel"), user("bob", 0, "bob")];
    let decisions = set_up.compare(&logins, &["#"], &["lamp", "own/bob"]).await;
    decisions.include(&[
        "none gets lamp from panel",
        "not bob gets lamp from panel",
        "bob publishes own/bob",
    ]);
}

#[e2e]
async fn a_share_group_gets_the_topics_that_its_member_may_read() {
    let set_up = SetUp::new(
        r#"add_user passwd worker
        printf '%s\n' "listener $P0 127.0.0.1" 'password_file passwd' 'acl_file acl' >mosquitto.conf
        printf '%s\n' 'user worker' 'topic write jobs/#' 'topic read jobs/small' >acl"#,
    )
    .await;
    let filters = ["$share/g/jobs/#", "$share/g/other"];
    set_up
        .compare(&[user("w", 0, "worker")], &filters, &["jobs/small", "jobs/large"])
        .await
        .include(&[
            "w subscribes to $share/g/other",
            "w gets jobs/small from w",
            "not w gets jobs/large from w",
        ]);
}

#[e2e]
async fn dynsec_decides_only_at_its_listener() {
    let file = r#"{"defaultACLAccess": {"publishClientReceive": true, "unsubscribe": true}, "anonymousGroup": "public",
        "clients": [{"username": "pump", HASH, "roles": [{"rolename": "device"}, {"rolename": "gone"}]},
                    {"username": "off", HASH, "disabled": true}, {"username": "bound", HASH, "clientid": "b1"}],
        "groups": [{"groupname": "public", "roles": [{"rolename": "reader"}], "clients": [{"username": "bound"}]}],
        "roles": [{"rolename": "device", "acls": [{"acltype": "publishClientSend", "topic": "plant/#", "allow": true},
                      {"acltype": "publishClientSend", "topic": "plant/door", "priority": 1, "allow": false}]},
                  {"rolename": "reader", "acls": [{"acltype": "subscribePattern", "topic": "plant/#", "allow": true}]}]}"#;
    let set_up = SetUp::new(&format!(
        r#"add_user passwd ann; IFS='$' read -r _ _ rounds salt hash <passwd
        file='{file}'
        fields="\"iterations\": $rounds, \"salt\": \"$salt\", \"password\": \"$hash\""
        echo "${{file//HASH/$fields}}" >dynsec.json
        printf '%s\n' 'per_listener_settings true' "listener $P0 127.0.0.1" 'allow_anonymous true' 'plugin {}' \
            'plugin_opt_config_file dynsec.json' "listener $P1 127.0.0.1" 'allow_anonymous true' 'password_file passwd' >mosquitto.conf"#,
        dynsec_plugin().display()
    ))
    .await;
    let client = |id, port, name| Login { password: Some("ann"), ..user(id, port, name) };
    let logins = [
        client("pump", 0, "pump"),
        client("off", 0, "off"),
        client("b1", 0, "bound"),
        client("b2", 0, "bound"),
        client("ann-at-dynsec", 0, "ann"),
        anonymous("public", 0),
        client("pump-elsewhere", 1, "pump"),
        client("ann", 1, "ann"),
        anonymous("open", 1),
    ];
    set_up
        .compare(&logins, &["plant/#", "other"], &["plant/flow", "plant/door", "other"])
        .await
        .include(&[
            "public gets plant/flow from pump",
            "b1 gets plant/door from open",
            "not pump publishes plant/door",
            "not public subscribes to other",
            "not pump-elsewhere logs in",
            "not ann-at-dynsec logs in",
            "not b2 logs in",
        ]);
}

#[e2e]
async fn an_imported_bridge_logs_in_and_maps_its_topics() {
    let remote = SetUp::new("add_user passwd site; touch mosquitto.conf").await;
    let passwords = remote.folder.path("passwd");
    let cloud =
        Mosquitto::start(&format!("user root\npassword_file {}", passwords.display())).await;
    let port = cloud.addr.port();
    let set_up = SetUp::new(&format!(
        r#"printf '%s\n' "listener $P0 127.0.0.1" 'allow_anonymous true' 'connection Cloud_1' 'address 127.0.0.1:{port}' \
            'remote_username site' 'remote_password site' 'topic # out 1 plant/ site/7/' 'topic cmd in 1 plant7/ site/7/' >mosquitto.conf
        mosquitto_pub -p {port} -u site -P site -q 1 -r -t site/7/cmd -m start"#
    ))
    .await;
    let _node = set_up.imported_node().await;
    let here = set_up.ports[0].port();
    let script = format!(
        "mosquitto_sub -p {here} -t plant7/cmd -v -C 1
        mosquitto_pub -p {here} -q 1 -r -t plant/temp -m 21
        mosquitto_sub -p {port} -u site -P site -t site/7/temp -v -C 1"
    );
    assert_eq!(set_up.folder.ok(&script).await, "plant7/cmd start\nsite/7/temp 21\n");
}

fn dynsec_plugin() -> PathBuf {
    let below = |root: &Path| {
        let libraries = root.join("usr/lib");
        let folders =
            std::fs::read_dir(&libraries).into_iter().flatten().flatten().map(|entry| entry.path());
        folders
            .chain([libraries])
            .map(|folder| folder.join("mosquitto_dynamic_security.so"))
            .find(|file| file.is_file())
    };
    let found = below(Path::new("/")).or_else(|| below(fetched(&["mosquitto"])));
    found.unwrap_or_else(|| give_up("mosquitto has no plugin for dynamic security"))
}
