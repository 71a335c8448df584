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

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 2_000, ..ProptestConfig::default() })]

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
