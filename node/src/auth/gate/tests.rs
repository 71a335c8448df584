//! Logins at the gate. The stories have the access rules and their changes.

use outpost_actors::ports::{BRIDGE_LISTENER, Certificate};

use super::*;
use crate::config::User;
use crate::registry::Registry;

fn gate(anonymous: bool, users: &[&str]) -> NodeGate {
    let password = outpost_security::password::hash(b"secret", b"sixteen bytes ..").ok();
    let user =
        |name: &&str| User { name: (*name).into(), password: password.clone(), ..User::default() };
    let mut config = Config::default();
    config.listen.mqtt.anonymous = Some(anonymous);
    config.security.user = users.iter().map(user).collect();
    NodeGate::new(&config, Devices::new(&Registry::in_memory()), Tokens::default()).expect("valid")
}

fn certified(user: &str) -> Arc<Certificate> {
    Arc::new(Certificate { user: Some(user.into()), ..Certificate::default() })
}

/// The answer without its proof.
fn asks(gate: &NodeGate, username: Option<&str>, password: &str) -> Admission {
    let origin = Origin {
        listener: Arc::from("mqtt"),
        remote: ([127, 0, 0, 1], 1).into(),
        certificate: None,
    };
    let credentials = Credentials {
        username: username.map(Into::into),
        password: Some(bytes::Bytes::copy_from_slice(password.as_bytes())),
    };
    let admission = match gate.admit(&origin, "c", &credentials) {
        Admission::Slow => gate.check_slowly(&origin, "c", &credentials),
        admission => admission,
    };
    if let Admission::Admit(admitted) = admission {
        Admission::user(admitted.user)
    } else {
        admission
    }
}

#[test]
fn an_unknown_name_takes_the_same_way_as_a_wrong_password() {
    let gate = gate(true, &["ann"]);
    let ann = Admission::user(Some(Arc::from("ann")));
    assert_eq!(asks(&gate, Some("ann"), "secret"), ann);
    assert_eq!(asks(&gate, Some("ann"), "wrong"), Admission::BadCredentials);
    assert_eq!(asks(&gate, Some("bob"), "secret"), Admission::BadCredentials);
    assert_eq!(asks(&gate, None, ""), Admission::user(None));
    let origin = Origin {
        listener: Arc::from("mqtt"),
        remote: ([127, 0, 0, 1], 1).into(),
        certificate: None,
    };
    let bob = Credentials { username: Some("bob".into()), password: None };
    assert_eq!(gate.admit(&origin, "c", &bob), Admission::Slow, "it is hashed as well");
    let again = Credentials { username: Some("ann".into()), password: Some("secret".into()) };
    assert!(matches!(gate.admit(&origin, "c", &again), Admission::Admit(_)), "remembered");
}

#[test]
fn a_certificate_is_the_name_whatever_connect_says() {
    let gate = gate(false, &["ann"]);
    let origin = Origin {
        listener: Arc::from("tls"),
        remote: ([127, 0, 0, 1], 1).into(),
        certificate: Some(certified("lamp-1")),
    };
    // The SDKs of AWS IoT connect with a description of themselves and no password.
    let username = Some("?SDK=CPPv2&Version=1".into());
    let sdk = Credentials { username, password: None };
    let lamp = Admission::user(Some(Arc::from("lamp-1")));
    assert_eq!(gate.admit(&origin, "c", &sdk), lamp);
}

#[test]
fn the_query_that_an_sdk_appends_is_no_part_of_the_user_name() {
    let sdk = "?x-amz-customauthorizer-name=a&SDK=PythonV2&Version=1.31";
    let ann = Some(format!("ann{sdk}"));
    let gate_of = |users: &[&str]| gate(true, users);
    let known = Admission::user(Some(Arc::from("ann")));
    assert_eq!(asks(&gate_of(&["ann"]), ann.as_deref(), "secret"), known);
    assert_eq!(asks(&gate_of(&["ann"]), ann.as_deref(), "wrong"), Admission::BadCredentials);
    assert_eq!(asks(&gate_of(&["ann"]), Some(sdk), ""), Admission::user(None));
    assert_eq!(asks(&gate(false, &["ann"]), Some(sdk), ""), Admission::BadCredentials);
    let whole = Admission::user(Some(Arc::from("ann?1")));
    assert_eq!(asks(&gate_of(&["ann", "ann?1"]), Some("ann?1"), "secret"), whole);
    let bridge = format!("{BRIDGE_LISTENER}{sdk}");
    assert_eq!(asks(&gate_of(&["ann"]), Some(&bridge), "x"), Admission::NotAuthorized);
}

#[test]
fn each_listener_decides_about_anonymous_clients() {
    let gate = gate(true, &[]);
    let nobody = Credentials { username: None, password: None };
    let at = |listener: &str| Origin {
        listener: Arc::from(listener),
        remote: ([127, 0, 0, 1], 1).into(),
        certificate: None,
    };
    assert_eq!(gate.admit(&at("mqtt"), "c", &nobody), Admission::user(None));
    assert_eq!(gate.admit(&at("outside"), "c", &nobody), Admission::NotAuthorized);
}

#[test]
fn no_client_can_pose_as_a_bridge_of_this_node() {
    let gate = gate(true, &[]);
    let origin = |listener: &str, certificate: Option<&str>| Origin {
        listener: Arc::from(listener),
        remote: ([127, 0, 0, 1], 1).into(),
        certificate: certificate.map(certified),
    };
    let nobody = Credentials { username: None, password: None };
    let named = Credentials { username: Some(BRIDGE_LISTENER.into()), password: None };
    let bridge = Admission::user(Some(Arc::from(BRIDGE_LISTENER)));
    assert_eq!(gate.admit(&origin(BRIDGE_LISTENER, None), "$bridge/a", &nobody), bridge);
    let refused = [
        gate.admit(&origin("mqtt", None), "$bridge/a", &nobody),
        gate.admit(&origin("mqtt", None), "a", &named),
        gate.admit(&origin("mqtt", Some(BRIDGE_LISTENER)), "a", &nobody),
    ];
    assert_eq!(refused, [const { Admission::NotAuthorized }; 3]);
}

#[test]
fn without_users_a_name_proves_nothing() {
    assert_eq!(asks(&gate(true, &[]), Some("ann"), "x"), Admission::user(None));
    assert_eq!(asks(&gate(false, &[]), Some("ann"), "x"), Admission::BadCredentials);
    assert_eq!(asks(&gate(false, &[]), None, ""), Admission::NotAuthorized);
}
