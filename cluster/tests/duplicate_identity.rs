//! Two live nodes with one name: the first keeps its links, the second gets none, and all three nodes report it.

use std::time::Duration;

use crate::support::{Plant, start, until};
use outpost_cluster::{ClusterConfig, DuplicateIdentity};

fn quick(mut config: ClusterConfig) -> ClusterConfig {
    config.limits.stand_back = Duration::from_millis(500);
    config
}

fn names(duplicates: &[DuplicateIdentity]) -> Vec<&str> {
    duplicates.iter().map(|duplicate| &*duplicate.name).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_that_was_linked_first_stays_until_it_is_gone() {
    let plant = Plant::new("plant");
    let (hub, on_hub) = start(quick(plant.config("hub", &[]))).await;
    let seeds = [hub.local_addr()];
    let (first, on_first) = start(quick(plant.config("edge", &seeds))).await;
    until("the first is linked", || on_hub.linked("edge") && on_first.linked("hub")).await;
    let (second, on_second) = start(quick(plant.config("edge", &seeds))).await;
    let known = |status: outpost_cluster::ClusterStatus| names(&status.duplicates) == ["edge"];
    until("all three know", || {
        known(hub.status()) && known(first.status()) && known(second.status())
    })
    .await;
    until("the second tries again", || hub.status().refused_duplicates > 1).await;
    assert_eq!(on_second.history("hub"), Vec::<&str>::new());
    assert_eq!(on_first.history("hub"), ["up"], "the first is not disturbed");
    let refused = hub.status().duplicates.swap_remove(0);
    assert_eq!(
        (refused.linked, refused.refused),
        (Some(first.local_addr()), Some(second.local_addr()))
    );

    first.shutdown().await;
    until("the second takes its place", || on_second.linked("hub")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_is_killed_and_comes_back_is_no_second_one() {
    let plant = Plant::new("plant");
    let (hub, on_hub) = start(quick(plant.config("hub", &[]))).await;
    let seeds = [hub.local_addr()];
    for _ in 0..3 {
        let (edge, on_edge) = start(quick(plant.config("edge", &seeds))).await;
        until("it is linked", || on_hub.linked("edge") && on_edge.linked("hub")).await;
        drop(edge); // without a goodbye, and on another port next time
    }
    assert_eq!((hub.status().refused_duplicates, hub.status().duplicates), (0, Vec::new()));
}
