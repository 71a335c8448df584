//! The two decisions that depend on time, and that a judge without stamps therefore leaves open.

use outpost_shadow::{Limits, PreviousHome, RequestKind, ShadowKey};
use serde_json::json;

use super::support::{Lie, Net};

pub fn with_wrong_clocks() {
    let lamp = ShadowKey::classic("lamp");
    let report = |net: &mut Net, node: usize| {
        net.update(node, &lamp, &json!({"state": {"reported": {"at": node}}}));
        net.settle();
    };

    let mut net = Net::meshed(2, &Limits::default());
    report(&mut net, 0);
    net.cut(0, 1);
    net.nodes[0].skew_ms = 10_000;
    net.take_over(1, &lamp, PreviousHome::MayReturn);
    (0..2).for_each(|node| report(&mut net, node));
    net.connect(0, 1);
    net.settle();
    assert_eq!(net.state(0, &lamp).0["reported"]["at"], 1, "the report to the newer home shows");

    let mut net = Net::new(1, &Limits::default());
    report(&mut net, 0);
    net.ask(0, &lamp, RequestKind::Delete, b"", None);
    net.nodes[0].lie = Lie::Off(2 * Limits::default().deleted_keep_ms as i64);
    report(&mut net, 0);
    assert_eq!(net.state(0, &lamp).1, 3, "the version of the deleted shadow goes on");
}
