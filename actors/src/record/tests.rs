//! Rows read back as they were written.

use super::*;

fn message() -> Message {
    Message {
        id: MessageId { node: NodeId(3), seq: 4 },
        topic: "plant/7".into(),
        payload: Bytes::from_static(b"\0\xff"),
        qos: QoS::ExactlyOnce,
        retain: true,
        properties: Some(Box::new(MessageProperties {
            content_type: Some("text/plain".into()),
            correlation_data: Some(Bytes::from_static(b"c")),
            user: vec![("a".into(), "b".into()), ("a".into(), "c".into())],
            origin: Some(MessageId { node: NodeId(5), seq: 6 }),
            publisher: Some("pump".into()),
            ..MessageProperties::default()
        })),
        accepted_wall_ms: 1_700_000_000_000,
        expiry_s: Some(60),
    }
}

#[test]
fn a_message_reads_back_as_it_was_written() {
    assert_eq!(decode_message(&encode_message(&message())).expect("own record"), message());
}

#[test]
fn a_retained_slot_and_its_tombstone_read_back() {
    for message in [Some(message().into()), None] {
        let entry =
            RetainedEntry { topic: "plant/7".into(), stamp: Hlc(9), node: NodeId(3), message };
        let row = encode_retained(&entry, 12);
        assert_eq!(decode_retained(b"plant/7", &row).expect("own record"), (entry, 12));
    }
}

#[test]
fn the_peer_record_of_an_earlier_release_is_read_without_the_newer_fields() {
    let row = [0x83, 7, 0x18, 99, 4]; // [store_id, events_seen, retained_seen]
    let record: PeerRecord = decode("peer", &row).expect("a row of an earlier release");
    let expected =
        PeerRecord { store_id: 7, events_seen: 99, retained_seen: 4, ..PeerRecord::default() };
    assert_eq!(record, expected);
}

#[test]
fn damaged_rows_are_errors_not_panics() {
    let good = encode_message(&message());
    for cut in 0..good.len() {
        assert!(decode_message(&good[..cut]).is_err());
    }
}
