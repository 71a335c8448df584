//! Signs of a scale or a sign in texts that are not read, such as a remark. A row with such a hint would give wrong values.

use crate::headings::{fold, has_part, is_one_of};

/// Whether a text has a factor such as `x10`, `1/100`, `factor 10` or `0.1`, an offset, or the name of another coding.
pub(crate) fn has_scale(text: &str) -> bool {
    let is_factor = |(before, number, after): (&str, &str, &str)| {
        let is_ten = number.len() > 1 && number.trim_end_matches('0') == "1";
        let fraction = number.strip_prefix("0.").or(number.strip_prefix("0,"));
        let is_offset = fold(last_word(before.trim_end_matches(['-', '+', '−']))) == "offset"
            && before.ends_with(['-', '+', '−']);
        is_offset
            || fraction.is_some_and(|digits| digits.trim_start_matches('0') == "1")
            || (is_ten
                && !after.starts_with(|c: char| c.is_alphanumeric() || c == '/')
                && ends_with_operator(before))
    };
    numbers(text).any(is_factor)
        || text.split(|c: char| !c.is_alphanumeric()).any(|word| word.eq_ignore_ascii_case("bcd"))
        || has_part(
            &fold(text),
            "decimalplace nachkomma tenths hundredths zehntel signandmagnitude signmagnitude 位小数",
        )
}

/// Whether a text says "signed", or has a range that begins below zero.
pub(crate) fn has_sign(text: &str) -> bool {
    let is_minimum = |(before, number, after): (&str, &str, &str)| {
        let is_negative = before.strip_suffix(['-', '−']).is_some_and(|rest| {
            !rest.trim_end().ends_with(|c: char| c.is_ascii_digit())
                && !rest.ends_with(char::is_alphabetic)
        });
        let marks = ["..", "~", "…", "～", "-", "–", ", ", "to ", "bis ", "à ", "a "];
        let is_range = marks.iter().any(|mark| after.trim_start().starts_with(mark));
        // "±0.5" and "±10 %" are accuracies.
        let is_both_ways = before.ends_with('±')
            && number.parse().is_ok_and(|most: u32| most >= 10)
            && !after.trim_start().starts_with('%');
        (is_negative && is_range) || is_both_ways
    };
    let folded = fold(text).replace("unsigned", "").replace("assigned", "").replace("designed", "");
    numbers(text).any(is_minimum)
        || has_part(
            &folded,
            "signed twoscomplement 2scomplement zweierkomplement vorzeichenbehaftet 有符号",
        )
}

/// Each number, between the text before it and the text after it.
fn numbers(text: &str) -> impl Iterator<Item = (&str, &str, &str)> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.' || c == ',';
    let starts = text
        .match_indices(|c: char| c.is_ascii_digit())
        .filter(move |(at, _)| !text[..*at].ends_with(is_numeric));
    starts.map(move |(at, _)| {
        let (before, rest) = text.split_at(at);
        let run = &rest[..rest.find(|c| !is_numeric(c)).unwrap_or(rest.len())];
        let (number, after) =
            rest.split_at(run.split("..").next().unwrap_or(run).trim_end_matches(['.', ',']).len());
        (before, number, after)
    })
}

/// `0x10`, `max 10`, `5/10` and the terminal `X10` have no operator.
fn ends_with_operator(before: &str) -> bool {
    let mut back = before.trim_end().chars().rev();
    match (back.next(), back.next()) {
        (Some('*' | '×' | '÷'), _) => true,
        (Some('x'), other) => !other.is_some_and(char::is_alphanumeric),
        (Some('X'), other) => !other.is_some_and(char::is_alphanumeric) && before.ends_with(' '),
        (Some('/'), Some('1')) => !back.next().is_some_and(|c| c.is_ascii_digit()),
        (Some('/'), other) => !other.is_some_and(|c| c.is_ascii_digit()),
        _ => is_one_of(
            &fold(last_word(before)),
            "by factor faktor scale scaling gain times multiplier divisor durch mal",
        ),
    }
}

fn last_word(text: &str) -> &str {
    text.trim_end_matches([' ', ':', '='])
        .rsplit(|c: char| !c.is_alphabetic())
        .next()
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hints_are_told_from_other_numbers() {
        for text in "Value X 10|in 0.1 V steps|Volt*100|(X-400)/10|1/10 °C|Hz (x100)|V/10000|x 0.0001|divide by 10|Factor: 10|1 decimal place|offset -40|BCD coded".split('|') {
            assert!(has_scale(text), "{text}");
        }
        for text in
            "0x10|max 10|5/10 min|l/100km|Relay X10|1.0.1|10.1 V|1/10/2020|Offset 2|ABCD".split('|')
        {
            assert!(!has_scale(text), "{text}");
        }
        for text in
            "signed|two's complement|-400..1200|Range: -40 - 125|±500|[-40, 125]|-40 bis 125"
                .split('|')
        {
            assert!(has_sign(text), "{text}");
        }
        for text in "Unsigned|assigned|-1 = off|±0.5|±10 %|1-5, 7|L1-2 to L3".split('|') {
            assert!(!has_sign(text), "{text}");
        }
    }
}
