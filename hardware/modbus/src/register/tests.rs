//! Words and values, in both directions.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::Format::{Bit, F32, F64, I16, I32, I64, Text, U16, U32, U64};
use super::*;

#[test]
fn types_and_orders() {
    check(&plain(I16), &[0xfffe], "-2");
    check(&plain(U64), &[0xffff, 0xffff, 0xffff, 0xfffe], "18446744073709551614");
    check(&plain(F32), &[0x4366, 0x199a], "230.1");
    check(&Register { word_swap: true, ..plain(F32) }, &[0x199a, 0x4366], "230.1");
    check(&Register { byte_swap: true, ..plain(F32) }, &[0x6643, 0x9a19], "230.1");
    check(&Register { word_swap: true, ..plain(F64) }, &[0, 0, 0, 0x3ff8], "1.5");
    check(&plain(Text(3)), &[0x4142, 0x4300, 0], "ABC");
}

#[test]
fn decimal_scales_give_decimal_values() {
    check(&Register { scale: 0.1, ..plain(I16) }, &[303], "30.3");
    check(&Register { scale: 0.1, ..plain(I16) }, &[3], "0.3");
    check(&Register { scale: 0.1, offset: -40.0, ..plain(U16) }, &[401], "0.1");
    check(&Register { scale: 1000.0, ..plain(U16) }, &[65535], "65535000");
    check(&Register { base: Some(10.0), scale: 2.0, offset: 1.0, ..plain(U16) }, &[3], "2001");
}

#[test]
fn labels_replace_values() {
    let mode = Register { labels: vec![("1".into(), "heat".into())], ..plain(U16) };
    check(&mode, &[1], "heat");
    check(&mode, &[7], "7");
}

#[test]
fn a_part_of_a_register_keeps_the_other_bits() {
    let field = Register { mask: Some(0x0f00), shift: 8, ..plain(U16) };
    assert_eq!(field.decode(&[0xabcd]), Ok(Value::Integer(11)));
    assert_eq!(field.encode("5"), Ok(Patch { words: vec![0x0500], kept: Some(vec![0xf0ff]) }));
    assert!(field.encode("16").is_err());
    assert_eq!(plain(Bit(10)).encode("on").unwrap().kept, Some(vec![!0x0400]));
}

#[test]
fn impossible_values_are_rejected() {
    assert!(plain(F32).decode(&[0x7fc0, 0]).unwrap_err().contains("NaN"));
    assert!(Register { assertion: Some("1".into()), ..plain(U16) }.decode(&[2]).is_err());
    for (format, text) in [
        (U16, "-1"),
        (U16, "65536"),
        (I16, "32768"),
        (U64, "1e40"),
        (F32, "1e39"),
        (F64, "NaN"),
        (Text(1), "abc"),
        (Bit(0), "2"),
    ] {
        assert!(plain(format).encode(text).is_err(), "{text}");
    }
    let bounded = Register { minimum: Some(5.0), maximum: Some(30.0), ..plain(U16) };
    assert_eq!(
        ["4", "5", "30", "31"].map(|text| bounded.encode(text).is_ok()),
        [false, true, true, false]
    );
}

#[test]
fn rounding_never_crosses_a_limit() {
    let coarse = Register { scale: 10.0, minimum: Some(14.0), maximum: Some(85.0), ..plain(U16) };
    assert_eq!(["14", "46", "85"].map(|text| coarse.encode(text).unwrap().words[0]), [2, 5, 8]);
    assert!(Register { maximum: Some(16.0), ..coarse }.encode("15").is_err());
    check(&Register { scale: 0.1, maximum: Some(0.3), ..plain(U16) }, &[3], "0.3");
}

#[test]
fn a_text_ends_at_nul_or_erased_flash() {
    for (bytes, expected) in [
        (&b"EM24\0old"[..], "EM24"),
        (b"BMS1\xff\xff\xff\xff", "BMS1"),
        (b"\xff\xff", ""),
        (b"\0old", ""),
        (b"SDM 630   ", "SDM 630"),
        (b"\0\0\x004711\0", "4711"),
        (b"\0E\0M\0\0\0x", "EM"),
        (b"m\xb3", "m³"),
        ("°C\0".as_bytes(), "°C"),
    ] {
        let words: Vec<_> =
            bytes.chunks(2).map(|two| u16::from_be_bytes([two[0], two[1]])).collect();
        assert_eq!(
            plain(Text(words.len() as u16)).decode(&words),
            Ok(Value::Text(expected.into()))
        );
    }
}

#[test]
fn labels_fit_bits_and_hexadecimal_keys() {
    let labelled =
        |key: &str, format| Register { labels: vec![(key.into(), "it".into())], ..plain(format) };
    check(&Register { table: Table::Coil, ..labelled("1", Bit(0)) }, &[1], "it");
    check(&labelled("0", Bit(3)), &[0], "it");
    check(&labelled("on", Bit(3)), &[8], "it");
    check(&labelled("0x10", U16), &[16], "it");
    check(&labelled("0b101", U16), &[5], "it");
    check(&labelled("0xFFFF", I16), &[0xffff], "it");
    check(&labelled("0x2", F32), &[0x4000, 0], "it");
}

#[test]
fn a_marker_is_no_value() {
    let read = |format| Register { writable: false, ..plain(format) };
    let is_missing = |register: &Register, words: &[u16]| {
        register.decode(words).is_err_and(|cause| cause.starts_with(NO_VALUE))
    };
    assert!(is_missing(&read(I32), &[0x8000, 0]));
    assert!(is_missing(&Register { word_swap: true, scale: 0.1, ..read(I32) }, &[0, 0x8000]));
    assert!(is_missing(&read(U32), &[0xffff; 2]) && is_missing(&read(U64), &[0xffff; 4]));
    assert!(is_missing(&read(F32), &[0xff7f, 0xffff]));
    assert!(is_missing(
        &Register { no_value: Some(F32.usual_markers()), ..read(F32) },
        &[0x7fc0, 0]
    ));
    assert!(is_missing(&Register { no_value: Some(vec![0x8000]), ..read(I16) }, &[0x8000]));
    assert!(!is_missing(&read(U16), &[0xffff]) && !is_missing(&read(I32), &[0xffff; 2]));
    for real in [
        Register { no_value: Some(Vec::new()), ..read(U32) },
        Register { mask: Some(0xff), ..read(U32) },
        Register { labels: vec![("0xFFFFFFFF".into(), "all".into())], ..read(U32) },
        plain(U32),
    ] {
        assert!(real.decode(&[0xffff; 2]).is_ok(), "{real:?}");
    }
}

#[test]
fn a_scale_factor_is_a_power_of_ten() {
    let power = Register { scale_register: Some(2), ..plain(I16) };
    let read = |words: [u16; 3]| power.decode_from(0, &words).map(|value| value.to_string());
    assert_eq!(read([12_345, 9, 0xfffe]), Ok("123.45".into()));
    assert_eq!(read([0xfffd, 9, 3]), Ok("-3000".into()));
    for missing in [[0x8000, 9, 0], [1, 9, 0x8000]] {
        assert!(read(missing).unwrap_err().starts_with(NO_VALUE));
    }
    assert!(read([1, 9, 230]).unwrap_err().contains("check scale_register"));
    assert!(Register { scale_register: Some(125), ..power }.check().is_err());
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 2_000, ..ProptestConfig::default() })]

    #[test]
    fn no_text_has_padding_and_no_label_panics(words in prop::collection::vec(any::<u16>(), 1..9), key in "(0[xb])?.{0,20}") {
        let register = Register { labels: vec![(key, "it".into())], ..plain(Text(words.len() as u16)) };
        prop_assert!(!register.decode(&words).unwrap().to_string().contains('\0'));
        let _ = Register { format: I16, ..register }.encode("it");
    }

    #[test]
    fn a_value_that_was_read_can_be_written(
        format in prop::sample::select(&[U16, I16, U32, I32, U64, I64][..]),
        (words, mask, byte_swap, word_swap) in any::<([u16; 4], Option<u64>, bool, bool)>(),
        shift in 0..16_i8,
    ) {
        let mask = mask.map(|mask| mask >> (64 - format.bits()) | 1);
        let register = Register { byte_swap, word_swap, mask, shift, ..plain(format) };
        prop_assert_eq!(register.check(), Ok(()));
        let words = &words[..register.count().into()];
        let patch = register.encode(&register.decode(words).unwrap().to_string()).unwrap();
        for (n, word) in words.iter().enumerate() {
            prop_assert_eq!(patch.words[n] | word & patch.kept.as_ref().map_or(0, |kept| kept[n]), *word);
        }
    }
}

fn plain(format: Format) -> Register {
    Register { writable: true, ..Register::new("value", Table::Holding, 0, format) }
}

#[track_caller]
fn check(register: &Register, words: &[u16], text: &str) {
    assert_eq!(register.check(), Ok(()));
    assert_eq!(register.decode(words).unwrap().to_string(), text);
    assert_eq!(register.encode(text).unwrap().words, words);
}
