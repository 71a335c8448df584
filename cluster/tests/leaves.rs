//! Links between a hub and its leaves: who is admitted, and what such a link does not carry.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use outpost_cluster::{Cluster, ClusterConfig, LinkFull};
use outpost_membership::leaf::placement::Greeting;
use outpost_membership::leaf::{Leaf, Role};
use outpost_membership::{PeerFrame, wire};
use outpost_model::Share;

use crate::support::{Notes, Plant, peer, start, until};

#[tokio::test(flavor = "multi_thread")]
async fn only_its_hub_accepts_a_leaf_and_the_leaf_learns_of_no_other_node() {
    let plant = Plant::new("plant");
    let (hub, at_hub) = start(plant.config("hub", &[])).await;
    let (other, at_other) = start(plant.config("other", &[hub.local_addr()])).await;
    let site = add(&[&at_hub, &at_other], "site");
    let (leaf, at_leaf) = start(config(&plant, "site", "hub", hub.local_addr())).await;
    until("both are linked", || {
        at_leaf.linked("hub") && at_hub.linked("site") && at_hub.linked("other")
    })
    .await;
    let link = at_leaf.link("hub").expect("it is up");
    assert_eq!(link.peer().role, Role::Hub(Arc::clone(&site)));
    assert_eq!(at_hub.link("site").expect("it is up").peer().role, Role::Leaf(site));
    assert_eq!(link.try_send(PeerFrame::StateComplete), Err(LinkFull::NotForLeaves));

    add(&[&at_hub, &at_other], "astray");
    let cases = [
        (
            config(&plant, "astray", "other", other.local_addr()),
            "the hub of astray is hub, not other",
        ),
        (config(&plant, "unknown", "hub", hub.local_addr()), "hub has no leaf unknown"),
        (plant.config("site", &[other.local_addr()]), "site is a leaf now"),
    ];
    for (config, reason) in cases {
        let (node, notes) = start(config).await;
        until(reason, || node.failing_seeds().values().any(|why| why.text.contains(reason))).await;
        assert!(notes.history("hub").is_empty() && notes.history("other").is_empty());
    }
    let (_moved, at_moved) = start(config(&plant, "astray", "other", hub.local_addr())).await;
    until("the row decides, and not the leaf's first hub", || at_moved.linked("hub")).await;
    assert_eq!([&leaf, &hub, &other].map(members), [["hub"], ["other"], ["hub"]]);
    assert_eq!(leaf.status().links.len(), 0, "a leaf gets no routes");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_hub_refuses_the_next_leaf_and_still_links_to_members() {
    let plant = Plant::new("plant");
    let mut full = plant.config("hub", &[]);
    full.limits.leaves_max = 1;
    let (hub, at_hub) = start(full).await;
    for name in ["a", "b"] {
        add(&[&at_hub], name);
    }
    let _first = start(config(&plant, "a", "hub", hub.local_addr())).await;
    until("a is linked", || at_hub.linked("a")).await;
    let (second, _) = start(config(&plant, "b", "hub", hub.local_addr())).await;
    let is_full = |why: &outpost_cluster::DialFailure| {
        why.text.contains("full with 1 leaves (cluster.leaves_max)")
    };
    until("b has the reason", || second.failing_seeds().values().any(is_full)).await;
    let _member = start(plant.config("member", &[hub.local_addr()])).await;
    until("the member is linked", || at_hub.linked("member")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leaves_without_a_turn_wait_on_their_connections() {
    let plant = Plant::new("plant");
    let mut busy = plant.config("hub", &[]);
    busy.limits.leaf_syncs_max = 0;
    let (hub, at_hub) = start(busy).await;
    add(&[&at_hub], "site");
    let (_endpoint, first) = connect(&plant, "site", hub.local_addr()).await;
    until("it waits", || hub.leaf_counts().waiting == 1).await;
    let (_endpoint, second) = connect(&plant, "site", hub.local_addr()).await;
    assert!(second.closed().await.to_string().contains("still waits for its turn"));
    first.close(0_u32.into(), b"");
    until("its place is free", || hub.leaf_counts().waiting == 0).await;
    assert_eq!(at_hub.history("site"), [""; 0]);
}

/// The test's own endpoint has a leaf's certificate, and sends the frames of a member to the test's hub.
#[tokio::test(flavor = "multi_thread")]
async fn the_frames_of_a_member_are_dropped_when_a_leaf_sends_them() {
    let plant = Plant::new("plant");
    let (hub, at_hub) = start(plant.config("hub", &[])).await;
    add(&[&at_hub], "site");
    let (_endpoint, connection) = connect(&plant, "site", hub.local_addr()).await;
    until("it is linked", || at_hub.linked("site")).await;
    let raw = |kind| wire::raw(kind, b"x").expect("short");
    let encoded = |frame| wire::encode(&frame).expect("short");
    let last = PeerFrame::EventAck { seq: 7 };
    let frames = [
        Bytes::from_static(&[0]), // the control lane
        raw(outpost_mesh::SIGNAL),
        raw(outpost_mesh::GOSSIP),
        raw(wire::EVICTION),
        raw(wire::DUPLICATE),
        raw(250),
        encoded(PeerFrame::Barrier { number: 1 }),
        encoded(PeerFrame::RuleRoles(Bytes::new())),
        encoded(last.clone()),
    ];
    let mut stream = connection.open_uni().await.expect("a stream");
    stream.write_all(&frames.concat()).await.expect("written");
    until("the last frame is there", || !at_hub.frames_of("site").is_empty()).await;
    assert_eq!(at_hub.frames_of("site"), [last]);
    assert_eq!(at_hub.dropped.lock().unwrap().len(), 7);
    until("a datagram is dropped", || {
        connection.send_datagram(Bytes::from_static(b"x")).expect("it is open");
        at_hub.dropped.lock().unwrap().iter().any(|what| what == "a datagram")
    })
    .await;
    connection.close(7_u32.into(), b"evicted from the cluster");
    until("the link is down", || !at_hub.linked("site")).await;
    let status = hub.status();
    assert_eq!((hub.own_eviction(), status.duplicates.len(), status.members.len()), (None, 0, 0));
}

pub fn add(members: &[&Notes], name: &str) -> Arc<Leaf> {
    let share = Share::of_site(name).expect("a name");
    let labels = BTreeMap::new();
    let leaf = Arc::new(Leaf {
        name: name.into(),
        hub: "hub".into(),
        share,
        labels,
        added_wall_ms: 1,
        alike: false,
        metering: outpost_membership::leaf::Metering::default(),
    });
    members.iter().for_each(|notes| notes.leaves.lock().unwrap().push(Arc::clone(&leaf)));
    leaf
}

pub fn config(plant: &Plant, name: &str, hub: &str, at: SocketAddr) -> ClusterConfig {
    let folder = plant.root.path().join(format!("leaf-{name}"));
    plant.ca.issue_leaf(name).expect("a certificate").write_as_node(&folder).expect("written");
    let mut config = ClusterConfig::in_folder("plant", name, &folder);
    config.ca_pem = plant.ca_folder().join("ca.pem");
    config.bind = "127.0.0.1:0".parse().expect("an address");
    config.hub = Some(hub.to_owned());
    config.seeds = vec![at.to_string()];
    config
}

fn members(node: &Cluster) -> Vec<String> {
    node.status().members.into_iter().map(|member| member.name).collect()
}

async fn connect(
    plant: &Plant,
    name: &str,
    at: SocketAddr,
) -> (quinn::Endpoint, quinn::Connection) {
    let issued = plant.ca.issue_leaf(name).expect("a certificate");
    let (endpoint, connection) = peer::dial(&issued, "outpost-leaf/2", at).await;
    peer::greet_hub(&connection, &Greeting::default().with_share(&Share::default())).await;
    (endpoint, connection)
}
