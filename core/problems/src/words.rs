//! Times, sizes and names as people read them.

pub(crate) const DAY_S: u64 = 24 * 3_600;

pub fn duration(seconds: u64) -> String {
    let units = [(DAY_S, "days"), (3_600, "h"), (60, "min")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 2 * size).unwrap_or((1, "s"));
    format!("{} {unit}", seconds / size)
}

/// Like [`duration`], but wrong by at most a tenth.
pub fn forecast(seconds: u64) -> String {
    let units = [(DAY_S, "days"), (3_600, "h"), (60, "min")];
    let (size, unit) = units.into_iter().find(|(size, _)| seconds >= 5 * size).unwrap_or((1, "s"));
    format!("{} {unit}", seconds.saturating_add(size / 2) / size)
}

pub fn size(bytes: u64) -> String {
    let units = [(1_u64 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(size, _)| bytes >= *size) {
        Some((size, unit)) => format!("{:.1} {unit}", bytes as f64 / size as f64),
        None => format!("{bytes} B"),
    }
}

/// A name as one word of a shell command. Devices choose their names, and people paste the command.
pub fn quoted(name: &str) -> String {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.:/@".contains(c));
    let word = if is_plain {
        name.to_owned()
    } else {
        format!("'{}'", name.replace(char::is_control, " ").replace('\'', "'\\''"))
    };
    if name.starts_with('-') { format!("-- {word}") } else { word }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_forecast_is_not_cut_to_a_coarse_unit() {
        let words = [179, 330, 3 * 86_400 - 60, 41 * 86_400].map(super::forecast);
        assert_eq!(words, ["179 s", "6 min", "72 h", "41 days"]);
    }
}
