//! A list of devices as a spreadsheet saves it: CSV with a row of headings.

use csv_core::{ReadFieldResult, ReaderBuilder};

use super::{Device, DeviceError, KeyHash, check_name};

/// Titles may stand above the headings, in so many lines.
const TITLE_LINES: usize = 20;

/// A shorter key is a guessable password, or the trace of a formula such as `#N/A` or `0`.
const KEY_CHARS: usize = 16;

/// The headings of each column, in lower case and with only letters and digits.
const NAME: &[&str] = &["name", "device", "devicename", "deviceid", "user", "username"];
const HASH: &[&str] = &["hash", "keyhash", "sha256"];
const KEY: &[&str] = &["key", "devicekey", "password"];
const ROLES: &[&str] = &["role", "roles"];
const CLIENT: &[&str] = &["client", "clientid"];
const UNTIL: &[&str] =
    &["until", "expires", "expiry", "expirydate", "expiration", "expirationdate", "validuntil"];

/// Such a column may keep a device out. Its words differ from sheet to sheet, so it is neither read nor passed over.
const STATE: &[&str] = &["disabled", "enabled", "active", "inactive", "blocked", "revoked"];

/// Messages quote nothing, because a misplaced cell may be a key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SheetError {
    #[error(
        "the file looks like CSV, and no row has the headings `name` and either `key` or `hash`; add them in the first row"
    )]
    NoHeadings,
    #[error("line {0}: {1}")]
    Cell(usize, DeviceError),
    #[error(
        "line {0}: the key has fewer than {KEY_CHARS} characters, is the error of a formula, or was rounded as a number; use random keys in a column of text"
    )]
    Key(usize),
    #[error(
        "line {0}: the row has more cells than there are headings; put a cell with the separator in quotation marks"
    )]
    Width(usize),
    #[error("line {0}: a cell has a line break or an open quotation mark; remove it")]
    Quote(usize),
    #[error(
        "column {0} may disable devices, and is not read; delete the rows of those devices, and then the column"
    )]
    State(usize),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Sheet {
    /// A device file, in which each device has the line of its row.
    pub text: String,
    /// The headings of the columns that were not used.
    pub unused: Vec<String>,
}

impl Sheet {
    /// `role` is for a sheet without a column of roles. `None`: the text is no CSV.
    pub fn read(text: &str, role: &str) -> Option<Result<Self, SheetError>> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        let mut head = text.lines().take(TITLE_LINES).enumerate();
        let found = head.find_map(|(at, line)| {
            let headings = |separator| {
                Some(cells(line, separator)).filter(|all| {
                    column(all, NAME).is_some() && column(all, KEY).or(column(all, HASH)).is_some()
                })
            };
            [b',', b';', b'\t']
                .into_iter()
                .find_map(|separator| Some((at, separator, headings(separator)?)))
        });
        let Some((at, separator, headings)) = found else {
            let mut first_words = text.lines().filter_map(|line| line.split_whitespace().next());
            return first_words
                .any(|word| !word.starts_with('#') && word.contains([',', ';']))
                .then_some(Err(SheetError::NoHeadings));
        };
        Some(Self::of_rows(text.lines().zip(1..).skip(at + 1), separator, &headings, role).map(
            |mut sheet| {
                sheet.text.insert_str(0, &"#\n".repeat(at + 1));
                sheet
            },
        ))
    }

    fn of_rows<'a>(
        rows: impl Iterator<Item = (&'a str, usize)>,
        separator: u8,
        headings: &[String],
        role: &str,
    ) -> Result<Self, SheetError> {
        if let Some(at) = column(headings, STATE) {
            return Err(SheetError::State(at + 1));
        }
        let columns = [NAME, HASH, KEY, ROLES, CLIENT, UNTIL].map(|words| column(headings, words));
        let unused = headings
            .iter()
            .enumerate()
            .filter(|(at, heading)| !heading.is_empty() && !columns.contains(&Some(*at)));
        let mut sheet = Self {
            text: String::new(),
            unused: unused.map(|(_, heading)| heading.clone()).collect(),
        };
        for (line, number) in rows {
            if line.matches('"').count() % 2 == 1 {
                return Err(SheetError::Quote(number));
            }
            let row = cells(line, separator);
            if row.iter().skip(headings.len()).any(|cell| !cell.is_empty()) {
                return Err(SheetError::Width(number));
            }
            if row.iter().any(|cell| !cell.is_empty()) {
                let row = columns.map(|at| at.map(|at| row.get(at).map_or("", String::as_str)));
                sheet.text += &device_line(row, role, number)?;
            }
            sheet.text.push('\n');
        }
        Ok(sheet)
    }
}

/// A cell is `None` if the sheet has no such column.
fn device_line(
    [name, hash, key, roles, client, until]: [Option<&str>; 6],
    role: &str,
    number: usize,
) -> Result<String, SheetError> {
    let wrong = |why| SheetError::Cell(number, why);
    let [hash, key, client, until] =
        [hash, key, client, until].map(|cell| cell.filter(|cell| !cell.is_empty()));
    let is_rounded = |key: &str| key.contains("E+") && key.replace(',', ".").parse::<f64>().is_ok();
    let is_key = |key: &&str| key.len() >= KEY_CHARS && !key.starts_with('#') && !is_rounded(key);
    let name = name.unwrap_or_default();
    check_name(name).map_err(wrong)?;
    let hash = match hash {
        Some(hash) => KeyHash::parse(&format!(
            "sha256:{}",
            hash.trim_start_matches("sha256:").to_ascii_lowercase()
        ))
        .map_err(wrong)?,
        None => KeyHash::of(key.filter(is_key).ok_or(SheetError::Key(number))?.as_bytes()),
    };
    let roles =
        roles.unwrap_or(role).split([',', ';', ' ']).filter(|role| !["", "-"].contains(role));
    let roles: Vec<_> = roles.map(str::to_owned).collect();
    Ok(Device::new(hash, &roles, client, until).map_err(wrong)?.line(name))
}

fn column(headings: &[String], words: &[&str]) -> Option<usize> {
    let folded = |heading: &String| {
        heading.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "")
    };
    words.iter().find_map(|word| headings.iter().position(|heading| folded(heading) == *word))
}

fn cells(line: &str, separator: u8) -> Vec<String> {
    let mut reader = ReaderBuilder::new().delimiter(separator).build();
    let (mut rest, mut buffer, mut length, mut cells) =
        (line.as_bytes(), vec![0; line.len() + 1], 0, Vec::new());
    loop {
        let (result, read, written) = reader.read_field(rest, &mut buffer[length..]);
        (rest, length) = (&rest[read..], length + written);
        match result {
            ReadFieldResult::InputEmpty => {}
            ReadFieldResult::Field { .. } => {
                cells.push(
                    String::from_utf8_lossy(&buffer[..std::mem::take(&mut length)])
                        .trim()
                        .to_owned(),
                );
            }
            ReadFieldResult::OutputFull | ReadFieldResult::End => return cells,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::devices::DeviceFile;

    #[test]
    fn a_list_gives_the_same_devices_however_it_is_saved() {
        let hash = KeyHash::of(b"0123456789abcdef");
        let expected = format!("#\n#\nlamp {hash} a,b client=L1\n\n");
        let bare = hash.to_string().replace("sha256:", "").to_uppercase();
        for text in [
            "Batch 7\nName,Key,Roles,Client ID,Room\nlamp,0123456789abcdef,\"a, b\",L1,hall\n,,,,\n".to_owned(),
            format!("sep=;\r\nRoom;Device;SHA-256;Role;Client\r\nhall;lamp;{bare};a,b;L1\r\n;;;;"),
            format!("\t\rname\thash\troles\tclient_id\tRoom\r lamp \t{hash}\ta b\tL1\r\r"),
        ] {
            assert_eq!(
                Sheet::read(&text, "device"),
                Some(Ok(Sheet { text: expected.clone(), unused: vec!["Room".into()] })),
                "{text}"
            );
        }
        let plain =
            Sheet::read("name,key\nlamp,0123456789abcdef", "device").expect("CSV").expect("valid");
        assert_eq!(plain.text, format!("#\nlamp {hash} device\n"));
    }

    #[test]
    fn a_fault_is_named_with_its_line() {
        for (text, error) in [
            ("lamp,0123456789abcdef", SheetError::NoHeadings),
            (
                "name,key\nlamp,0123456789abcdef\nbig lamp,k2",
                SheetError::Cell(3, DeviceError::Name),
            ),
            ("name;key\nlamp;1,23456789012345E+31", SheetError::Key(2)),
            ("name,key,Disabled\nlamp,0123456789abcdef,yes", SheetError::State(3)),
            ("name,key\nlamp,", SheetError::Key(2)),
            ("name,key\nlamp,#N/A", SheetError::Key(2)),
            ("name,key\nlamp,0", SheetError::Key(2)),
            ("name,key,note\nlamp,0123456789abcdef,\"a\nb\"", SheetError::Quote(2)),
            ("name,key\nlamp,k,1", SheetError::Width(2)),
            (
                "name,key,client\nlamp,0123456789abcdef,a off",
                SheetError::Cell(2, DeviceError::ClientId),
            ),
        ] {
            assert_eq!(Sheet::read(text, "device"), Some(Err(error)), "{text}");
        }
        assert_eq!(Sheet::read("lamp sha256:00 a,b\n", "device"), None);
    }

    proptest! {
        #[test]
        fn each_row_that_is_read_is_one_device(row in "[a-c#=\", é]{0,6},[a-c]{15}[a-c\",]{0,3},[a-c#=\", -]{0,6}") {
            if let Some(Ok(sheet)) = Sheet::read(&format!("name,key,roles\n{row}"), "device") {
                let devices = sheet.text.lines().filter(|line| line.contains("sha256:")).count();
                prop_assert_eq!(DeviceFile::parse(&sheet.text).map(|file| file.len()), Ok(devices));
            }
        }
    }
}
