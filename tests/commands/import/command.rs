//! The files that `outpost import mosquitto` writes, and the cases in which it writes none.

use std::fs;

use crate::support::scratch::Scratch;

const IMPORT: &str = "outpost import mosquitto config/mosquitto.conf --dir node";

/// The volumes of a container.
const VOLUMES: &str = "mkdir config secrets; mosquitto_passwd -c -b secrets/users ann hunter2
    printf '%s\\n' 'listener 1883' 'password_file /mosquitto/secrets/users' 'acl_file /mosquitto/config/acl' 'queue_qos0_messages true' \\
        'connection up' 'address 127.0.0.1:1' 'remote_username site' 'remote_password hunter2' 'topic # out' >config/mosquitto.conf
    printf '\\xef\\xbb\\xbfuser ann\\r\\ntopic #' >config/acl";

#[e2e]
async fn the_files_are_private_valid_and_replaced_only_on_request() {
    let folder = Scratch::with(VOLUMES).await;
    let listed = folder.ok(&format!("{IMPORT} --dry-run; test ! -e node")).await;
    assert!(
        listed
            .contains("config/mosquitto.conf:4: queue_qos0_messages true\n      QoS 0 is not kept"),
        "{listed}"
    );
    assert!(
        listed.contains("Users: 1, access rules: 1, bridges: 1, lines not carried over: 1"),
        "{listed}"
    );
    assert!(!folder.ok(IMPORT).await.contains("hunter2"));
    let modes = folder.ok("cd node; stat -c '%a %n' $(ls -A)").await;
    assert_eq!(modes, "600 api.token\n600 bridge-up.password\n600 outpost.toml\n");
    let checked = folder.run("outpost config check node/outpost.toml").await;
    assert_eq!((checked.code, &*checked.stderr), (Some(0), ""));

    fs::write(folder.path("node/outpost.toml"), "# mine").expect("writable");
    let again = folder.run(IMPORT).await;
    assert!(again.code == Some(1) && again.stderr.contains("--force"), "{again:?}");
    assert_eq!(folder.ok("cat node/outpost.toml").await, "# mine");
    let stale = "node/conf.d/mosquitto-0001.toml";
    folder.ok(&format!("mkdir node/conf.d; touch {stale}; {IMPORT} --force; grep ann node/outpost.toml; test ! -e {stale}")).await;
}

#[e2e]
async fn a_file_that_is_not_found_stops_the_import_until_it_is_mapped() {
    let folder = Scratch::with(&format!("{VOLUMES}; mv secrets vault")).await;
    let stopped = folder.run(IMPORT).await;
    assert_eq!(stopped.code, Some(3));
    assert!(
        stopped.stderr.contains("mosquitto.conf:2: password_file")
            && stopped.stderr.contains("--map"),
        "{stopped:?}"
    );
    assert!(!folder.path("node").exists());
    assert!(
        folder.ok(&format!("{IMPORT} --map /mosquitto/secrets=vault")).await.contains("Users: 1")
    );
}

#[e2e]
async fn a_file_of_mosquitto_is_never_replaced() {
    let folder = Scratch::with(
        "echo '{\"clients\":[]}' >dynsec.json
        printf '%s\\n' 'plugin mosquitto_dynamic_security.so' 'plugin_opt_config_file dynsec.json' >mosquitto.conf",
    )
    .await;
    let refused = folder.run("outpost import mosquitto mosquitto.conf --dir . --force").await;
    assert!(
        refused.code == Some(1) && refused.stderr.contains("a file of Mosquitto"),
        "{refused:?}"
    );
}

#[e2e]
async fn a_result_without_a_listener_or_with_thousands_of_users_is_valid() {
    let folder = Scratch::with(
        "printf '%s\\n' 'listener 1883' 'auth_plugin go-auth.so' >closed.conf
        printf '%s\\n' 'listener 1883' 'password_file many' >many.conf
        mosquitto_passwd -c -b one a b; seq -f \"meter-%g:$(cut -d: -f2 one)\" 2500 >many",
    )
    .await;
    let import = |name: &str| {
        format!(
            "outpost import mosquitto {name}.conf --dir {name}.d; outpost config check {name}.d/outpost.toml"
        )
    };
    assert!(folder.ok(&import("closed")).await.contains("Listeners: none"));
    assert!(folder.ok(&import("many")).await.contains("conf.d/mosquitto-0001.toml"));
    assert_eq!(
        folder.ok("outpost config show -c many.d/outpost.toml | grep -c meter-").await,
        "2500\n"
    );
}
