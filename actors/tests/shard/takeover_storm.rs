//! One client id connects at three nodes at once, while frames and syncs come in any order.

use std::collections::BTreeSet;

use crate::rng::Rng;
use crate::takeover::{cluster_with_client, has_session, numbers, rest, resume};
use crate::world::{fleeting, publish, v5};

/// Seeds in which the client returns to a node between two parts of its session, or before a delayed answer.
const RARE_ORDERS: [u64; 6] = [202, 277, 466, 468, 874, 957];

#[test]
fn one_session_is_left_with_all_messages() {
    let seeds = std::env::var("OUTPOST_STORMS").map_or(100, |text| text.parse().expect("a number"));
    let failures: Vec<_> =
        (0..seeds).chain(RARE_ORDERS).filter_map(|seed| Some((seed, storm(seed).err()?))).collect();
    assert!(failures.is_empty(), "{failures:?}");
}

fn storm(seed: u64) -> Result<(), String> {
    let mut rng = Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    let (mut world, first) = cluster_with_client(3, "t", 1);
    let sender = world.connect_to(2, fleeting("s"));
    let (mut clients, mut sent) = (vec![first], 0);
    let (connects, spread) = (2 + seed as usize % 7, 12 + rng.below(40));
    world.hold_all_frames();
    for _ in 0..400 {
        let node = rng.below(3) as usize;
        match rng.below(spread) {
            0 if clients.len() <= connects => clients.push(world.start_connect(node, v5("c"))),
            1 if sent < 8 => {
                sent += 1;
                world.publish(sender, publish("t", &sent.to_string(), 1, sent));
            }
            2 => world.pass(1),
            step if step % 4 == 0 => world.sync_one(node),
            _ => world.pass_frame(&mut rng),
        }
    }
    world.release_all_frames();
    (0..2).for_each(|_| rest(&mut world));
    let holders: Vec<_> = (0..3).filter(|node| has_session(&world, *node, "c")).collect();
    let open = clients.iter().filter(|client| world.is_open(**client)).count();
    if (holders.len(), open) != (1, 1) {
        return Err(format!("sessions at {holders:?}, {open} connections"));
    }
    let (last, _) = resume(&mut world, holders[0], "c");
    world.publish(sender, publish("t", "0", 1, 100));
    let got = BTreeSet::from_iter(world.drain(last));
    if got == BTreeSet::from_iter(numbers(0, sent)) {
        Ok(())
    } else {
        Err(format!("got {got:?} of {sent}"))
    }
}
