//! The chip of one of Tasmota's own files, which its name shows.

use crate::{Release, Unsuited};

impl Release {
    /// Refuses a Tasmota device whose `chip` is not that of the release's files, whatever the release is called. A release
    /// with `--for chip=…` has settled that itself. `has_one_core`: the device needs `tasmota32solo1`.
    pub fn check_chip(&self, chip: &str, has_one_core: bool) -> Result<(), Unsuited> {
        let is_named = |name: &&String| name.split('.').next() == Some(&self.name);
        let names = || self.files.iter().map(|file| &file.name);
        let has_named = names().any(|name| is_named(&name));
        let mut programs = names().filter(|name| !has_named || is_named(name));
        let is_other_variant = |name: &&String| {
            let variants = variant_of(name).zip(variant_of(&self.name));
            variants.is_some_and(|(own, named)| {
                own != named && !["minimal", "safeboot"].contains(&&*own)
            })
        };
        if let Some(file) = programs
            .clone()
            .find(is_other_variant)
            .filter(|_| !self.requires.contains_key("variant"))
        {
            return Err(Unsuited::OtherVariant { file: file.clone() });
        }
        let lacks_core = |name: &str| has_one_core && !name.contains("solo1");
        match programs.find(|name| chip_of(name).is_some_and(|own| own != chip || lacks_core(name)))
        {
            Some(file)
                if chip_of(file).as_deref() == Some(chip)
                    && !self.requires.contains_key("chip") =>
            {
                Err(Unsuited::TwoCores { file: file.clone() })
            }
            Some(file) if !self.requires.contains_key("chip") => {
                Err(Unsuited::OtherChip { file: file.clone(), chip: chip.to_owned() })
            }
            _ => Ok(()),
        }
    }
}

/// `sensors` for `tasmota-sensors.bin`. A language, a size or a version is no variant. `None`: the name is not one of Tasmota's.
fn variant_of(file: &str) -> Option<String> {
    chip_of(file)?;
    let word = file.split('.').next()?.split(['-', '_']).nth(1).unwrap_or_default();
    let is_language = word.len() == 2 && !word.eq_ignore_ascii_case("ir");
    let is_variant = !is_language && !word.starts_with(|c: char| c.is_ascii_digit());
    Some(if is_variant { word.to_ascii_lowercase() } else { String::new() })
}

/// `ESP32-C3` for `tasmota32c3-DE.bin`. `None`: the name is not one of Tasmota's.
fn chip_of(file: &str) -> Option<String> {
    let rest = file.strip_prefix("tasmota")?.split(['-', '.', '_']).next()?;
    match rest.strip_prefix("32").map(str::as_bytes) {
        None => ["", "4M"].contains(&rest).then(|| "ESP8266".to_owned()),
        Some(b"" | b"solo1") => Some("ESP32".to_owned()),
        Some([series, number, ..]) if number.is_ascii_digit() => Some(format!(
            "ESP32-{}{}",
            char::from(series.to_ascii_uppercase()),
            char::from(*number)
        )),
        Some(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Digest, File};

    #[test]
    fn a_file_suits_only_the_chip_in_its_name() {
        for (name, files, suited) in [
            ("tasmota32", "tasmota32-DE.bin", &["ESP32"][..]),
            ("tasmota32s3", "tasmota32c3.bin", &["ESP32-C3"]),
            ("tasmota", "tasmota-minimal.bin.gz tasmota.bin.gz tasmota32.bin", &["ESP8266"]),
            ("tasmota-sensors", "tasmota.bin.gz tasmota-minimal.bin.gz", &[]),
            ("tasmota", "tasmota-lite.bin.gz", &[]),
            ("own", "firmware.bin", &["ESP8266", "ESP32", "ESP32-C3"]),
        ] {
            let file = |name: &str| File {
                name: name.to_owned(),
                size: 1,
                sha256: Digest([0; 32]),
                sha1: String::new(),
                md5: String::new(),
                public: false,
                pieces: Vec::new(),
            };
            let release = Release {
                name: name.into(),
                files: files.split(' ').map(file).collect(),
                ..Release::default()
            };
            let chips = ["ESP8266", "ESP32", "ESP32-C3"].into_iter();
            assert_eq!(
                chips.filter(|chip| release.check_chip(chip, false).is_ok()).collect::<Vec<_>>(),
                suited,
                "{files}"
            );
            assert_eq!(release.check_chip("ESP32", true).is_ok(), name == "own", "{files}");
        }
    }
}
