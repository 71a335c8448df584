//! The values of flags that take a time. Each takes `5m` or `1h30m`, and most take a number in the flag's usual unit too.

use outpost_model::duration::parse_ms;

/// The times that a flag accepts.
#[derive(Debug, Clone, Copy)]
pub struct Times {
    /// The unit of a number without one, such as `h`.
    bare_unit: &'static str,
    min: &'static str,
    max: &'static str,
}

/// For example, `Times::new("h", "1s", "168h")` reads `24` as 24 hours, and refuses `8d`.
impl Times {
    pub const fn new(bare_unit: &'static str, min: &'static str, max: &'static str) -> Self {
        Self { bare_unit, min, max }
    }

    /// A parser for clap that gives seconds, rounded up.
    pub fn in_s<T: TryFrom<u64>>(self) -> impl Fn(&str) -> Result<T, String> + Clone {
        move |text| self.read(text, 1_000)
    }

    /// A parser for clap that gives milliseconds.
    pub fn in_ms<T: TryFrom<u64>>(self) -> impl Fn(&str) -> Result<T, String> + Clone {
        move |text| self.read(text, 1)
    }

    fn read<T: TryFrom<u64>>(self, text: &str, unit_ms: u64) -> Result<T, String> {
        let Self { bare_unit, min, max } = self;
        let time_ms = parse_ms(text).or_else(|| {
            let number: u64 = text.trim().parse().ok()?;
            parse_ms(&format!("{number}{bare_unit}"))
        });
        let allowed = time_ms.filter(|ms| (parse_ms(min)..=parse_ms(max)).contains(&Some(*ms)));
        allowed.and_then(|ms| T::try_from(ms.div_ceil(unit_ms)).ok()).ok_or_else(|| {
            format!("give a time from {min} to {max}; a number alone has the unit {bare_unit}")
        })
    }
}

/// Any time that fits the flag's type, in seconds.
pub fn seconds<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    let seconds = outpost_model::duration::parse_s(text).and_then(|s| s.try_into().ok());
    seconds.ok_or_else(|| "a time looks like 90s, 15m, 2h or 7d".to_owned())
}

/// The fields `valid_h` and `valid_s` of a request. Whole hours go into `valid_h`, which nodes of every version know.
pub fn validity(valid_s: Option<u32>) -> (Option<u32>, Option<u32>) {
    match valid_s {
        Some(seconds) if seconds % 3_600 == 0 => (Some(seconds / 3_600), None),
        other => (None, other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_number_alone_has_the_unit_of_its_flag() {
        let valid = Times::new("h", "1s", "168h").in_s::<u32>();
        let read = ["24", "24h", "5m", "7d", "1500ms"].map(|text| valid(text).ok());
        assert_eq!(read, [86_400, 86_400, 300, 604_800, 2].map(Some));
        for wrong in ["0", "169", "8d", "-1", "1h30", "", "soon"] {
            assert!(valid(wrong).is_err_and(|why| why.contains("from 1s to 168h")), "{wrong}");
        }
        let timeout = Times::new("ms", "10ms", "5m").in_ms::<u32>();
        assert_eq!((timeout("250"), timeout("2s")), (Ok(250), Ok(2_000)));
    }

    #[test]
    fn whole_hours_are_sent_as_earlier_nodes_expect_them() {
        let sent = [None, Some(7_200), Some(300)].map(validity);
        assert_eq!(sent, [(None, None), (Some(2), None), (None, Some(300))]);
    }
}
