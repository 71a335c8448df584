//! Certificates over time: a clock that is corrected, and files that are renewed while the nodes run.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::support::{Plant, start, until, wall_ms};
use outpost_cluster::ca::Ca;
use rustls::pki_types::UnixTime;
use rustls::time_provider::TimeProvider;

/// A clock set by the test, in seconds since 1970.
#[derive(Debug, Default)]
struct Clock(AtomicU64);

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(self.0.load(Ordering::SeqCst))))
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_starts_in_1970_links_once_its_clock_is_right() {
    let (plant, clock) = (Plant::new("plant"), Arc::new(Clock::default()));
    let (a, on_a) = start(plant.config("edge-a", &[])).await;
    let mut config = plant.config("edge-b", &[a.local_addr()]);
    config.clock = clock.clone();
    let (b, on_b) = start(config).await;
    until("it has tried", || b.status().counters.refused_handshakes > 1).await;
    assert!(!on_b.linked("edge-a"), "no certificate is valid in 1970");
    assert!(!b.failing_seeds().is_empty());
    clock.0.store(wall_ms() / 1_000, Ordering::SeqCst);
    until("linked", || on_a.linked("edge-b") && on_b.linked("edge-a")).await;
    until("the seed answers", || b.failing_seeds().is_empty()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renewed_ca_is_taken_up_by_nodes_that_run() {
    let plant = Plant::new("plant");
    let (a, on_a) = start(plant.config("edge-a", &[])).await;
    let (b, on_b) = start(plant.config("edge-b", &[a.local_addr()])).await;
    until("linked", || on_a.linked("edge-b") && on_b.linked("edge-a")).await;
    assert!(a.reload_changed().is_none(), "nothing has changed");

    let ca = Ca::create(&plant.root.path().join("new-ca"), "plant").expect("a CA");
    let renew = |name: &str| {
        let folder = plant.root.path().join(name);
        std::fs::write(folder.join("ca.pem"), ca.pem()).expect("written");
        ca.issue_node(name).expect("a certificate").write_as_node(&folder).expect("written");
    };
    renew("edge-a");
    assert!(a.reload_changed().is_none(), "the files may still be changing");
    assert!(matches!(a.reload_changed(), Some(Ok(()))));
    assert_eq!(a.status().ca_fingerprint, ca.fingerprint());
    assert!(on_a.linked("edge-b"), "a link that is up stays up");
    on_a.link("edge-b").expect("it is up").close("to see whether it comes back");
    until("the link is gone", || !on_a.linked("edge-b")).await;
    until("the other node still has the former CA", || {
        assert!(!on_a.linked("edge-b"));
        a.status().counters.refused_handshakes > 0
    })
    .await;
    renew("edge-b");
    assert!(b.reload_changed().is_none(), "the files may still be changing");
    assert!(matches!(b.reload_changed(), Some(Ok(()))));
    until("linked again", || on_a.linked("edge-b") && on_b.linked("edge-a")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn files_that_do_not_fit_are_not_taken_up() {
    let plant = Plant::new("plant");
    let (a, _) = start(plant.config("edge-a", &[])).await;
    let before = a.status().ca_fingerprint;
    std::fs::write(plant.root.path().join("edge-a").join("ca.pem"), "no certificate").expect("ok");
    assert!(a.reload_changed().is_none(), "the files may still be changing");
    assert!(matches!(a.reload_changed(), Some(Err(_))));
    assert!(a.reload_changed().is_none(), "told once");
    assert_eq!(a.status().ca_fingerprint, before);
}
