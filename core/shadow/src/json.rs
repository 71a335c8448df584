//! JSON with unchanged numbers, and errors with line and column.
//!
//! serde_json alone rounds integers beyond 64 bits and fractions beyond 17 digits.

pub use outpost_json::{tokens, without_bom};
use serde_json::{Number, Value};

/// serde_json reads a number of this length exactly, unless it has an exponent.
const SHORT_NUMBER_BYTES: usize = 15;
/// Significant digits with which programs print a 64-bit float.
const FLOAT_DIGITS: usize = 17;

#[derive(Debug, thiserror::Error)]
pub enum JsonError {
    #[error(transparent)]
    Syntax(#[from] serde_json::Error),
    #[error(
        "the number at line {line} column {column} would be rounded to {rounded}; send it as a string"
    )]
    Inexact { line: usize, column: usize, rounded: Number },
}

/// Parses a client's text, and rejects numbers that a shadow cannot keep.
pub fn parse_exact(text: &str) -> Result<Value, JsonError> {
    let value = serde_json::from_str(text)?;
    for (at, token) in tokens(text).filter(|(_, token)| is_long_number(token)) {
        if let Some(rounded) = token.parse().ok().filter(|number| !is_kept(token, number)) {
            let line = text[..at].matches('\n').count() + 1;
            let column = at + 1 - text[..at].rfind('\n').map_or(0, |newline| newline + 1);
            return Err(JsonError::Inexact { line, column, rounded });
        }
    }
    Ok(value)
}

fn is_number(token: &str) -> bool {
    matches!(token.as_bytes(), [b'-' | b'0'..=b'9', ..])
}

fn is_long_number(token: &str) -> bool {
    is_number(token) && (token.len() > SHORT_NUMBER_BYTES || token.contains(['e', 'E']))
}

/// Whether `number` has the digits of `token`, or is a float that programs print so: C prints 0.1 as
/// 0.10000000000000001.
fn is_kept(token: &str, number: &Number) -> bool {
    let digits = significant_digits(token);
    let is_float = |x: f64| x.is_normal() && (x.fract() != 0.0 || token.contains(['e', 'E']));
    (digits.len() <= FLOAT_DIGITS && number.as_f64().is_some_and(is_float))
        || digits == significant_digits(&number.to_string())
}

fn significant_digits(number: &str) -> String {
    let mantissa = number.split(['e', 'E']).next().unwrap_or_default();
    mantissa.trim_matches(['-', '0', '.']).replace('.', "")
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn every_float_keeps_its_bits_in_the_shortest_spelling_and_in_that_of_c() {
        let floats = random().take(20_000).map(f64::from_bits).filter(|x| x.is_normal());
        let near_the_end = (0..100).map(|n| f64::from_bits(f64::MAX.to_bits() - n));
        for x in floats.chain(near_the_end).chain([0.1, 11.093_661_478_096_205]) {
            let text = format!(r#"{{"z":{x:?},"1e\"\\":[-7,{x:.16e}]}}"#);
            assert_eq!(parse_exact(&text).expect(&text), json!({ "z": x, "1e\"\\": [-7, x] }));
        }
    }

    #[test]
    fn numbers_are_kept_or_rejected() {
        for (text, value) in [
            ("18446744073709551615", json!(u64::MAX)),
            ("-9223372036854775808", json!(i64::MIN)),
            ("100000000000000000000", json!(1e20)),
            ("21.500000000000000000", json!(21.5)),
            ("0e-400", json!(0.0)),
            ("5e-324", json!(5e-324)),
        ] {
            assert_eq!(parse_exact(text).expect(text), value);
        }
        for text in [
            "18446744073709551616",
            "-9223372036854775809",
            "9007199254740993.0",
            "1.0000000000000001",
            "3.14159265358979323846",
            "1e-400",
            "3e-324",
        ] {
            let error = parse_exact(&format!("[\n {text}]")).expect_err(text);
            assert!(matches!(error, JsonError::Inexact { line: 2, column: 2, .. }), "{error}");
        }
    }

    #[test]
    fn random_texts_are_read_as_serde_json_reads_them() {
        let parts = ["[", "]", "{\"é\":", "}", ",", "\"", "\\", "1e1 ", "-", "2.5 ", "\n", "true"];
        for seed in random().take(100_000) {
            let picks = seed.to_le_bytes().map(|byte| parts[usize::from(byte) % parts.len()]);
            let text = picks[..=(seed % 7) as usize].concat();
            assert!(tokens(&text).all(|(at, token)| text[at..].starts_with(token)));
            assert_eq!(parse_exact(&text).ok(), serde_json::from_str(&text).ok(), "{text}");
        }
    }

    fn random() -> impl Iterator<Item = u64> {
        std::iter::successors(Some(0x9e37_79b9_7f4a_7c15_u64), |x| {
            let x = x ^ (x << 13);
            let x = x ^ (x >> 7);
            Some(x ^ (x << 17))
        })
    }
}
