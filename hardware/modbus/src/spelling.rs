//! Values as people and units write them: numbers in manuals, and texts in registers.

/// A whole number: decimal, or with `0x` or `0b` as manuals print states.
pub fn parse_integer(text: &str) -> Option<i128> {
    let (digits, radix) = match text.get(..2) {
        Some("0x" | "0X") => (&text[2..], 16),
        Some("0b" | "0B") => (&text[2..], 2),
        _ => return text.parse().ok(),
    };
    u64::from_str_radix(&digits.replace('_', ""), radix).ok().map(i128::from)
}

pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    match (text.to_ascii_lowercase().as_str(), parse_integer(text)) {
        ("true" | "on", _) | (_, Some(1)) => Ok(true),
        ("false" | "off", _) | (_, Some(0)) => Ok(false),
        _ => Err(format!("{text:?} is neither true, false nor a label")),
    }
}

/// The text in the bytes of registers. It ends at NUL or at 0xFF, which is erased flash, and old bytes may follow.
pub(crate) fn text(bytes: &[u8], skips_first_nul: bool) -> String {
    let has_one_character_a_register = bytes.iter().step_by(2).all(|high| *high == 0);
    let mut bytes: Vec<u8> = if has_one_character_a_register {
        bytes.iter().skip(1).step_by(2).copied().collect()
    } else {
        bytes.to_vec()
    };
    // One NUL in front is a cleared text. More are the padding of a text that is aligned to the right.
    let padding = bytes.iter().take_while(|byte| **byte == 0).count();
    if padding > 1 || skips_first_nul || has_one_character_a_register {
        bytes.drain(..padding);
    }
    let bytes = bytes.split(|byte| matches!(byte, 0 | 0xff)).next().unwrap_or_default();
    let latin1 = |_| bytes.iter().copied().map(char::from).collect();
    str::from_utf8(bytes).map_or_else(latin1, str::to_owned).trim_end_matches(' ').to_owned()
}
