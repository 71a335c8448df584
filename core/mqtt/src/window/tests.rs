//! Tests of the delivery window alone.

use super::*;
use bytes::Bytes;
use outpost_model::{MessageId, NodeId};

fn delivery(seq: u64, qos: QoS) -> Delivery {
    let message = Message {
        id: MessageId { node: NodeId(1), seq },
        topic: "t".into(),
        payload: Bytes::from_static(b"x"),
        qos,
        retain: false,
        properties: None,
        accepted_wall_ms: 0,
        expiry_s: None,
    };
    Delivery {
        seq,
        message: Arc::new(message),
        qos,
        retain: false,
        subscription_ids: Vec::new(),
        share: None,
    }
}

fn queue(seqs: Range<u64>, qos: QoS) -> Outbound {
    let mut out = Outbound::default();
    let end = seqs.end;
    seqs.for_each(|seq| out.push(delivery(seq, qos), true, qos == QoS::ExactlyOnce));
    out.handle_synced(end);
    out
}

/// Everything that can be sent now, as (sequence number, dup).
fn sent(out: &mut Outbound, receive_max: u16) -> Vec<(u64, bool)> {
    std::iter::from_fn(|| out.poll_transmit(receive_max, 0))
        .map(|t| match t {
            Transmit::Publish { delivery, dup, .. } => (delivery.seq, dup),
            other => panic!("only publishes expected, got {other:?}"),
        })
        .collect()
}

#[test]
fn the_client_sets_how_much_is_in_flight() {
    let mut out = queue(1..6, QoS::AtLeastOnce);
    assert_eq!(sent(&mut out, 2), [(1, false), (2, false)]);
    assert!(
        out.handle_done(packet_id_of(2), QoS::AtLeastOnce).is_some(),
        "acknowledgements may come in any order"
    );
    assert_eq!(sent(&mut out, 2), [(3, false)]);
    assert!(out.handle_done(packet_id_of(9), QoS::AtLeastOnce).is_none(), "nobody sent this id");
}

#[test]
fn deliveries_in_flight_come_again_first_with_the_same_id_and_dup() {
    let mut out = queue(1..4, QoS::AtLeastOnce);
    assert_eq!(sent(&mut out, 2).len(), 2);
    out.restart();
    assert_eq!(sent(&mut out, 3), [(1, true), (2, true), (3, false)]);
}

#[test]
fn a_qos_2_delivery_is_released_before_it_is_done() {
    let mut out = queue(1..2, QoS::ExactlyOnce);
    sent(&mut out, 1);
    let id = packet_id_of(1);
    assert!(out.handle_done(id, QoS::AtLeastOnce).is_none(), "PUBACK does not fit QoS 2");
    assert!(out.handle_pubcomp(id).is_none(), "not before PUBREC");
    assert_eq!(out.handle_pubrec(id).map(|d| d.seq), Some(1));
    out.restart();
    assert_eq!(out.poll_transmit(1, 0), Some(Transmit::Pubrel(id)), "never the message again");
    assert!(out.handle_pubcomp(id).is_some());
    assert!(out.is_empty());
}

#[test]
fn only_what_was_never_sent_is_given_up_the_oldest_first() {
    let mut out = queue(1..6, QoS::ExactlyOnce);
    assert_eq!(sent(&mut out, 2), [(1, false), (2, false)]);
    let seq = |gone: Option<Delivery>| gone.map(|delivery| delivery.seq);
    assert_eq!(seq(out.give_up_unsent(|delivery| delivery.seq != 3)), Some(4));
    assert_eq!(seq(out.give_up_unsent(|_| true)), Some(3));
    out.restart();
    assert_eq!(seq(out.give_up_unsent(|_| true)), Some(5));
    assert_eq!(seq(out.give_up_unsent(|_| true)), None, "the client may have the others");
    assert_eq!(sent(&mut out, 9), [(1, true), (2, true)]);
}

#[test]
fn packet_ids_wrap_without_meeting() {
    let mut out = queue(65_530..65_540, QoS::AtLeastOnce);
    let seqs = sent(&mut out, 100);
    assert_eq!(seqs.len(), 10);
    for (seq, _) in seqs.iter().rev() {
        assert_eq!(
            out.handle_done(packet_id_of(*seq), QoS::AtLeastOnce).map(|d| d.seq),
            Some(*seq)
        );
    }
}

#[test]
fn a_long_queue_of_a_durable_session_stays_on_disk() {
    let mut out = queue(1..1_001, QoS::AtLeastOnce);
    assert_eq!(out.len_hot(), HOT_MAX);
    assert_eq!(out.wants_load(), None);
    for (seq, _) in sent(&mut out, 1_000) {
        out.handle_done(packet_id_of(seq), QoS::AtLeastOnce).expect("in flight");
    }
    let (from, room) = out.wants_load().expect("all in memory is done");
    assert_eq!((from, room), (HOT_MAX as u64 + 1, HOT_MAX));
    out.load(
        from,
        (from..from + 10).map(|p| (delivery(p, QoS::AtLeastOnce), SendProgress::Unsent)),
        from + 10,
    );
    assert_eq!(sent(&mut out, 1_000).len(), 10);
    out.push(delivery(1_001, QoS::AtLeastOnce), true, false);
    assert!(sent(&mut out, 1_000).is_empty(), "a newer delivery must not overtake those on disk");
}

#[test]
fn a_qos_2_delivery_waits_for_its_row_and_holds_back_what_follows() {
    let mut out = Outbound::default();
    out.push(delivery(1, QoS::ExactlyOnce), true, true);
    out.push(delivery(2, QoS::AtLeastOnce), true, false);
    assert!(sent(&mut out, 10).is_empty());
    out.handle_synced(2);
    assert_eq!(sent(&mut out, 10), [(1, false), (2, false)]);
}

#[test]
fn rows_read_for_an_earlier_body_change_nothing() {
    let mut out = Outbound::from_disk(1..20);
    let late = (10..20).map(|p| (delivery(p, QoS::AtLeastOnce), SendProgress::Unsent));
    out.load(10, late, 20);
    assert_eq!(out.wants_load(), Some((1, HOT_MAX)), "seqs 1 to 9 are still to come");
}

#[test]
fn an_expired_message_is_not_sent() {
    let mut out = Outbound::default();
    let mut short = delivery(1, QoS::AtLeastOnce);
    Arc::make_mut(&mut short.message).expiry_s = Some(1);
    out.push(short, false, false);
    assert!(matches!(out.poll_transmit(10, 2_000), Some(Transmit::Expired(d)) if d.seq == 1));
    assert!(out.is_empty());
}

/// A delivery from disk that expired an hour ago: the packets sent for it, and whether it is complete then.
fn late(progress: SendProgress, qos: QoS) -> (Vec<Transmit>, bool) {
    let mut out = Outbound::from_disk(1..2);
    let mut short = delivery(1, qos);
    Arc::make_mut(&mut short.message).expiry_s = Some(1);
    out.load(1, [(short, progress)], 2);
    let sent = std::iter::from_fn(|| out.poll_transmit(10, 3_600_000)).collect();
    (sent, out.is_empty())
}

#[test]
fn a_message_that_expired_on_disk_is_sent_again_only_if_it_was_sent_for_certain() {
    for qos in [QoS::AtLeastOnce, QoS::ExactlyOnce] {
        let (sent, is_over) = late(SendProgress::Unsent, qos);
        assert!(matches!(&sent[..], [Transmit::Expired(_)]) && is_over, "{sent:?}");
        let (sent, _) = late(SendProgress::Sent, qos);
        assert!(matches!(&sent[..], [Transmit::Publish { dup: true, .. }]), "{sent:?}");
    }
    let (sent, is_over) = late(SendProgress::Unsure, QoS::AtLeastOnce);
    assert!(matches!(&sent[..], [Transmit::Expired(_)]) && is_over, "{sent:?}");
}

#[test]
fn the_packet_id_of_an_expired_qos_2_delivery_is_settled_without_the_message() {
    let (sent, is_over) = late(SendProgress::Unsure, QoS::ExactlyOnce);
    assert_eq!(sent, [Transmit::Pubrel(packet_id_of(1))], "its client may hold the id");
    assert!(!is_over, "PUBCOMP has to come");
    let mut out = Outbound::from_disk(1..2);
    let mut short = delivery(1, QoS::ExactlyOnce);
    Arc::make_mut(&mut short.message).expiry_s = Some(1);
    out.load(1, [(short, SendProgress::Unsure)], 2);
    out.poll_transmit(10, 3_600_000).expect("PUBREL");
    let (done, end) = out.handle_pubcomp(packet_id_of(1)).expect("in flight");
    assert_eq!((done.seq, end, out.is_empty()), (1, End::Expired, true));
}

#[test]
fn the_mark_is_the_first_place_that_was_not_sent() {
    let mut out = queue(1..6, QoS::AtLeastOnce);
    assert_eq!(out.first_unsent(), Some(1));
    sent(&mut out, 2);
    assert_eq!(out.first_unsent(), Some(3));
    out.restart();
    assert_eq!(out.first_unsent(), Some(3), "of a client that is away as well");
    sent(&mut out, 9);
    assert_eq!(out.first_unsent(), None);
}

#[test]
fn deliveries_that_another_node_has_sent_come_first_with_their_packet_ids() {
    let mut out = queue(200_000..200_003, QoS::ExactlyOnce);
    assert_eq!(sent(&mut out, 2), [(200_000, false), (200_001, false)]);
    out.restore(delivery(70_000, QoS::ExactlyOnce), SendProgress::Sent);
    out.restore(delivery(70_001, QoS::ExactlyOnce), SendProgress::Released);
    assert_eq!(
        out.poll_transmit(9, 0).map(|next| matches!(next, Transmit::Publish { dup: true, .. })),
        Some(true)
    );
    assert_eq!(out.poll_transmit(9, 0), Some(Transmit::Pubrel(packet_id_of(70_001))));
    assert_eq!(sent(&mut out, 9), [(200_002, false)]);
    for seq in [200_001, 70_001, 70_000, 200_000, 200_002] {
        let id = packet_id_of(seq);
        assert_eq!(out.handle_pubrec(id).map(|d| d.seq), Some(seq));
        assert_eq!(out.handle_pubcomp(id).map(|(d, _)| d.seq), Some(seq));
    }
    assert!(out.is_empty());
}

#[test]
fn a_delivery_waits_for_a_packet_id_that_one_from_another_node_has() {
    let seq = 7 + IDS;
    let mut out = queue(seq..seq + 2, QoS::AtLeastOnce);
    out.restore(delivery(7, QoS::ExactlyOnce), SendProgress::Sent);
    assert_eq!(sent(&mut out, 9), [(7, true)]);
    let id = packet_id_of(7);
    assert!(out.handle_pubrec(id).is_some() && out.handle_pubcomp(id).is_some());
    assert_eq!(sent(&mut out, 9), [(seq, false), (seq + 1, false)]);
}

#[test]
fn any_number_of_deliveries_overtakes_a_held_one() {
    let mut out = Outbound::from_disk(1..2);
    out.load(1, [(delivery(1, QoS::AtLeastOnce), SendProgress::Unsent)], 2);
    out.hold(&[1]);
    for seq in 2..3 * HOT_MAX as u64 {
        out.push(delivery(seq, QoS::AtLeastOnce), true, false);
        assert_eq!(sent(&mut out, 9), [(seq, false)]);
        assert!(out.handle_done(packet_id_of(seq), QoS::AtLeastOnce).is_some());
    }
    out.recheck_expiry(&AgeCorrection { before_ms: 0, older_ms: 0 }, |_| false);
    assert_eq!(sent(&mut out, 9), [(1, false)]);
}

#[test]
fn a_released_delivery_far_behind_the_oldest_one_is_completed() {
    // Two parts of a session have met. The second part has sequence numbers of another node, many rounds of ids later.
    for far in [20 * IDS + 900, 20 * IDS + 2] {
        let mut out = Outbound::from_disk(1..far + 2);
        let waiting = |seq| (delivery(seq, QoS::AtLeastOnce), SendProgress::Unsent);
        let released = (delivery(far, QoS::ExactlyOnce), SendProgress::Released);
        out.load(1, [waiting(1), waiting(2), released, waiting(far + 1)], far + 2);
        let id = packet_id_of(far);
        assert!(matches!(out.poll_transmit(2, 0), Some(Transmit::Publish { .. })));
        assert_eq!(out.poll_transmit(2, 0), Some(Transmit::Pubrel(id)));
        assert!(!out.contradicts(id, QoS::ExactlyOnce));
        assert_eq!(out.handle_pubcomp(id).map(|(done, _)| done.seq), Some(far));

        assert_eq!(sent(&mut out, 2), [(2, false)]);
        for seq in [1, 2] {
            assert!(out.handle_done(packet_id_of(seq), QoS::AtLeastOnce).is_some());
        }
        assert_eq!(sent(&mut out, 2), [(far + 1, false)]);
    }
}
