//! A client id is connected once, and the retained status of a device follows its last connection.

use crate::history::History;
use crate::maintain::connections::Connection;
use crate::maintain::status_topic;
use crate::profile::Role;
use crate::world::World;

/// MQTT-3.1.4-2 of 3.1.1, for clean and persistent sessions.
pub(super) fn inspect_connections(world: &World) -> Vec<String> {
    let mut found = Vec::new();
    for client in 0..world.clients.len() {
        let open = world.history.connections_of(client).filter(|(_, c)| c.is_open());
        let open: Vec<_> = open.map(|(link, connection)| (link.1, connection.node)).collect();
        if open.len() > 1 {
            found.push(format!("CONNECTED TWICE client-{client}: (connection, node) {open:?}"));
        }
    }
    found
}

/// All wills of a device mean "offline", and all its other messages "online".
pub(super) fn inspect_status(world: &World) -> Vec<String> {
    let history = &world.history;
    let mut found = Vec::new();
    for device in world.clients.iter().filter(|client| client.profile.role == Role::Device) {
        let client = device.profile.index;
        let Some((link, last)) = history.connections_of(client).next_back() else { continue };
        let Some(is_online) = status_at_one_broker(world, last) else { continue };
        if !world.maintenance.has_true_clocks && !history.is_clearly_last(*link) {
            continue;
        }
        for node in world.members() {
            let number = world.retained_at(node.index, &status_topic(client));
            if number.map(|number| !history.publishes[number].is_will) != Some(is_online) {
                found.push(format!(
                    "PRESENCE client-{client} is {} after connection {} at node {}, but node {} retains {number:?}",
                    if is_online { "online" } else { "offline" },
                    link.1,
                    last.node,
                    node.index,
                ));
                break;
            }
        }
    }
    found
}

/// Whether one broker would retain "online" after a device's last connection. `None`: both values are possible.
fn status_at_one_broker(world: &World, last: &Connection) -> Option<bool> {
    world.history.publishes[last.online?].acked?;
    if last.closed.is_none() {
        return last.ended.is_none().then_some(true);
    }
    if is_lost_with_a_disk(&world.history, last) {
        return None;
    }
    if last.has_left {
        // DISCONNECT has no acknowledgement, so the node may have missed it.
        return world.wills_off.contains(&last.will?).then_some(true);
    }
    Some(false)
}

/// Whether the will of a connection, or its cancellation, may have been on a destroyed disk only.
fn is_lost_with_a_disk(history: &History, connection: &Connection) -> bool {
    let acked = connection.online.and_then(|online| history.publishes[online].acked);
    history.destroyed.iter().any(|destroyed| {
        let is_replicated = |at: Option<u64>| at.is_some_and(|at| at < destroyed.replicated_until);
        let is_published = destroyed.forgotten.is_some() && is_replicated(acked);
        destroyed.node == connection.node
            && connection.began <= destroyed.at
            && !is_replicated(connection.closed)
            && (connection.has_left || !is_published)
    })
}
