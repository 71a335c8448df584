//! Signs of a scale or a sign in texts that are not read, such as a remark. A row with such a hint would give wrong values.

use crate::headings::{fold, has_part};

/// Whether a text has `x10`, `* 100`, `/10`, `1/10` or `0.1`.
pub(crate) fn has_scale(text: &str) -> bool {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.' || c == ',';
    let mut numbers = text
        .match_indices(|c: char| c.is_ascii_digit())
        .filter(|(at, _)| !text[..*at].ends_with(is_numeric));
    numbers.any(|(at, _)| {
        let (before, rest) = (text[..at].trim_end_matches(' '), &text[at..]);
        let (number, after) = rest.split_at(rest.find(|c| !is_numeric(c)).unwrap_or(rest.len()));
        match number.trim_end_matches(['.', ',']) {
            "0.1" | "0.01" | "0.001" | "0,1" | "0,01" | "0,001" => true,
            "10" | "100" | "1000"
                if !after.starts_with(|c: char| c.is_alphanumeric() || c == '/') =>
            {
                ends_with_operator(before)
            }
            _ => false,
        }
    })
}

/// `0x10`, `max 10` and `5/10` have no operator.
fn ends_with_operator(text: &str) -> bool {
    let mut back = text.chars().rev();
    match (back.next(), back.next()) {
        (Some('*' | '×' | '÷'), _) => true,
        (Some('x'), before) => !before.is_some_and(char::is_alphanumeric),
        (Some('/'), Some('1')) => !back.next().is_some_and(|c| c.is_ascii_digit()),
        (Some('/'), before) => !before.is_some_and(|c| c.is_ascii_digit()),
        _ => false,
    }
}

/// Whether a text says "signed", or is a range that begins below zero.
pub(crate) fn has_sign(text: &str) -> bool {
    let folded = fold(text).replace("unsigned", "").replace("assigned", "").replace("designed", "");
    let after_minimum = text
        .strip_prefix(['-', '−'])
        .filter(|rest| rest.starts_with(|c: char| ('1'..='9').contains(&c)))
        .filter(|rest| {
            rest.contains("..") || rest.contains(['~', '…', '～']) || rest.contains(" to ")
        });
    after_minimum.is_some()
        || has_part(
            &folded,
            "signed twoscomplement 2scomplement zweierkomplement vorzeichenbehaftet 有符号",
        )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_told_from_other_numbers() {
        for text in
            ["Value x 10", "in 0.1 V steps", "Volt*100", "(X-400)/10", "1/10 °C", "Value (x0.1)"]
        {
            assert!(has_scale(text), "{text}");
        }
        for text in
            ["0x10", "max 10", "5/10 min", "l/100km", "Relay X10", "1.0.1", "10.1 V", "1/10/2020"]
        {
            assert!(!has_scale(text), "{text}");
        }
        let texts =
            ["signed", "two's complement", "-400..1200", "Unsigned", "assigned", "-1 = off"];
        assert_eq!(texts.map(has_sign), [true, true, true, false, false, false]);
    }
}
