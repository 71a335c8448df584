//! Failed reads, bad registers, scale factors, and writes that have waited.

use outpost_modbus::{Device, Event};

use crate::wire::{Asked, Replies, TCP, Wire, device, ms, rtu};

#[test]
fn a_failed_read_is_retried_soon_whatever_the_interval() {
    let mut wire = Wire::new(TCP, [slow(&[1])]);
    wire.run(1_000, |asked| if asked.at.is_zero() { Vec::new() } else { asked.plain() });
    assert_eq!(wire.values().len(), 1);

    for addresses in [&[1][..], &[1, 2, 3, 9]] {
        let mut wire = Wire::new(TCP, [slow(addresses)]);
        wire.run(6_000, |_| Vec::new());
        assert!((5..8).contains(&wire.count(|event| matches!(event, Event::Failed(_)))));
        assert_eq!(wire.count(|event| matches!(event, Event::Invalid { .. })), 0);
    }
}

#[test]
fn a_register_that_silences_or_breaks_the_unit_costs_only_itself() {
    let layouts: [&[u16]; 3] = [&[1, 2], &[1, 2, 3, 4, 5, 6, 7], &[1, 10, 20, 21, 30]];
    for (framing, addresses) in layouts.into_iter().flat_map(|one| [(TCP, one), (rtu(), one)]) {
        for (bad, is_silent) in addresses.iter().flat_map(|bad| [(*bad, true), (*bad, false)]) {
            let mut wire = Wire::new(framing, [slow(addresses)]);
            wire.run(100_000, |asked| match asked {
                _ if !(asked.address..asked.address + asked.count).contains(&bad) => asked.plain(),
                _ if is_silent => Vec::new(),
                _ => vec![(ms(1), asked.reply(&[0x83, 4]))],
            });
            let story = format!("{bad} of {addresses:?}: {:?}", wire.events);
            let invalid = wire.events.iter().filter_map(|(.., event)| match event {
                Event::Invalid { register, .. } => register.parse::<u16>().ok(),
                _ => None,
            });
            assert_eq!(invalid.collect::<Vec<_>>(), [bad], "{story}");
            let is_read =
                |address: &u16| wire.values().iter().any(|(_, _, read, _)| read == address);
            assert!(
                addresses.iter().all(|address| is_read(address) == (*address != bad)),
                "{story}"
            );
            let has_failed = |(.., event): &(_, _, Event)| matches!(event, Event::Failed(_));
            assert!(!wire.events.windows(5).any(|five| five.iter().all(has_failed)), "{story}");
            assert!(
                !wire.events.iter().any(|one| one.0 > ms(15_000) && has_failed(one)),
                "{story}"
            );

            wire.run(31_000, Asked::plain);
            assert!(wire.values().iter().any(|(_, _, read, _)| *read == bad), "{story}");
        }
    }
}

#[test]
fn a_silent_first_register_does_not_make_a_unit_absent() {
    let mut wire = Wire::new(rtu(), [device(1, &[1]), device(2, &[1, 9])]);
    wire.run(
        5_000,
        |asked| if (asked.unit, asked.address) == (2, 1) { Vec::new() } else { asked.plain() },
    );
    assert_eq!(wire.count(|event| *event == Event::Absent), 0);
    assert!(wire.values().iter().filter(|(_, unit, ..)| *unit == 2).count() > 10);
}

#[test]
fn a_value_is_read_with_its_scale_factor_and_written_after_it() {
    let mut inverter = slow(&[83]);
    inverter.registers[0].scale_register = Some(80);
    inverter.joining.length = 0;
    let mut wire = Wire::new(TCP, [inverter]);
    let unit = |asked: &Asked| -> Replies {
        let words = || asked.words(|at| if at == 80 { 0xffff } else { 2_305 });
        vec![(ms(1), if asked.function == 6 { asked.frame.clone() } else { words() })]
    };
    wire.run(10, unit);
    wire.poller.write(1, "83", "50").unwrap();
    wire.run(10, unit);
    assert_eq!(wire.requests(), [(3, 80, 4), (3, 80, 1), (6, 83, 500), (3, 80, 4)]);
    assert_eq!(wire.values()[0].3, "230.5");
}

#[test]
fn a_write_that_has_waited_too_long_is_not_sent() {
    let mut wire = Wire::new(TCP, [slow(&[1])]);
    for value in ["1", "2", "3", "4"] {
        wire.poller.write_before(1, "1", value, ms(250)).unwrap();
    }
    wire.run(1_000, |asked| {
        vec![(
            ms(100),
            if asked.function == 6 { asked.frame.clone() } else { asked.words(|at| at) },
        )]
    });
    assert_eq!(wire.asked.iter().filter(|asked| asked.function == 6).count(), 2);
    let is_expired = |event: &Event| matches!(event, Event::WriteFailed { cause, .. } if cause.contains("command_expiry_s"));
    assert_eq!(wire.count(is_expired), 2);
}

/// A device that is read every 15 minutes.
fn slow(addresses: &[u16]) -> Device {
    let mut device = device(1, addresses);
    device.registers.iter_mut().for_each(|register| register.interval = ms(900_000));
    device
}
