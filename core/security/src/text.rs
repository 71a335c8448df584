//! Text files as editors and shells save them: UTF-8 or UTF-16, with or without a byte-order mark.

use std::borrow::Cow;
use std::fmt;

const BOM: char = '\u{feff}';

/// The characters of the bytes from 128 on.
pub const WINDOWS_1252: &str = "€\u{fffd}‚ƒ„…†‡ˆ‰Š‹Œ\u{fffd}Ž\u{fffd}\u{fffd}‘’“”•–—˜™š›œ\u{fffd}žŸ\
    \u{a0}¡¢£¤¥¦§¨©ª«¬\u{ad}®¯°±²³´µ¶·¸¹º»¼½¾¿\
    ÀÁÂÃÄÅÆÇÈÉÊËÌÍÎÏÐÑÒÓÔÕÖ×ØÙÚÛÜÝÞß\
    àáâãäåæçèéêëìíîïðñòóôõö÷øùúûüýþÿ";

/// Why bytes are not text. Lines count from 1. The message never quotes the file, which may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextError {
    NotUtf8 { line: usize },
    BrokenUtf16,
    Utf32,
    Nul { line: usize },
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotUtf8 { line } => {
                write!(f, "line {line} is not UTF-8 (perhaps Windows-1252 or Latin-1)")
            }
            Self::BrokenUtf16 => {
                f.write_str("the text begins as UTF-16 and is cut off or changes its encoding")
            }
            Self::Utf32 => f.write_str("the text is UTF-32"),
            Self::Nul { line } => {
                write!(f, "line {line} holds a NUL byte (binary data, or UTF-16 appended to UTF-8)")
            }
        }?;
        f.write_str("; save the file as UTF-8")
    }
}

impl std::error::Error for TextError {}

/// Decodes the content of a text file. Line ends stay as they are.
///
/// A byte-order mark is dropped at the start of every line, because `cat` leaves one there for each file.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => return Err(TextError::Utf32),
        [0xff, 0xfe, ..] | [1..=0x7f, 0, _, 0, ..] => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, ..] => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
        _ => Cow::Borrowed(utf8(bytes)?),
    };
    if let Some(at) = text.find('\0') {
        return Err(TextError::Nul { line: line_at(text.as_bytes(), at) });
    }
    if !text.contains(BOM) {
        return Ok(text);
    }
    Ok(text.split_inclusive('\n').map(|line| line.trim_start_matches(BOM)).collect())
}

/// Like [`decode`], for a list from a spreadsheet. `true`: the bytes are not Unicode, and were read as Windows-1252.
pub fn decode_list(bytes: &[u8]) -> Result<(Cow<'_, str>, bool), TextError> {
    match decode(bytes) {
        Err(TextError::NotUtf8 { .. })
            if !bytes.starts_with(b"\xef\xbb\xbf") && !bytes.contains(&0) =>
        {
            Ok((with_page(bytes, WINDOWS_1252).into(), true))
        }
        text => Ok((text?, false)),
    }
}

/// Decodes a code page such as [`WINDOWS_1252`].
pub fn with_page(bytes: &[u8], page: &str) -> String {
    let high: Vec<char> = page.chars().collect();
    let chars = bytes
        .iter()
        .map(|byte| byte.checked_sub(128).map_or(char::from(*byte), |at| high[usize::from(at)]));
    let mut text = String::with_capacity(chars.clone().map(char::len_utf8).sum());
    text.extend(chars);
    text
}

/// Whether the bytes begin like a file of Excel or LibreOffice, or like a PDF.
pub fn is_workbook(bytes: &[u8]) -> bool {
    [&b"PK\x03\x04"[..], b"\xd0\xcf\x11\xe0", b"%PDF"].iter().any(|start| bytes.starts_with(start))
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, []) = bytes.as_chunks::<2>() else { return Err(TextError::BrokenUtf16) };
    char::decode_utf16(pairs.iter().copied().map(unit))
        .collect::<Result<_, _>>()
        .map_err(|_| TextError::BrokenUtf16)
}

fn utf8(bytes: &[u8]) -> Result<&str, TextError> {
    str::from_utf8(bytes)
        .map_err(|error| TextError::NotUtf8 { line: line_at(bytes, error.valid_up_to()) })
}

fn line_at(bytes: &[u8], at: usize) -> usize {
    bytes[..at].split(|&byte| byte == b'\n').count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "name = \"Grüße 🌡\"\r\n";
        for saved in [text.to_owned(), format!("{BOM}{text}")] {
            let little: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
            for bytes in [saved.as_bytes(), &little, &big] {
                assert_eq!(decode(bytes).unwrap(), text);
            }
        }
    }

    #[test]
    fn marks_of_concatenated_files_are_dropped() {
        assert_eq!(decode("\u{feff}a\n\u{feff}b\u{feff}c".as_bytes()).unwrap(), "a\nb\u{feff}c");
    }

    #[test]
    fn other_encodings_are_rejected_by_name() {
        assert_eq!(decode(b"a\nGr\xfc\xdfe"), Err(TextError::NotUtf8 { line: 2 }));
        assert_eq!(decode(b"\xff\xfea\0b"), Err(TextError::BrokenUtf16));
        assert_eq!(decode(b"\xff\xfe\0\xd8"), Err(TextError::BrokenUtf16));
        assert_eq!(decode(b"\xff\xfe\0\0a\0\0\0"), Err(TextError::Utf32));
        assert_eq!(decode(b"one\nt\0w\0o\0"), Err(TextError::Nul { line: 2 }));
    }

    #[test]
    fn no_short_input_panics_or_keeps_a_leading_mark() {
        let alphabet = [0, b'\n', 0xbb, 0xbf, 0xd8, 0xef, 0xfe, 0xff];
        for length in 0..=5 {
            for number in 0..1_usize << (3 * length) {
                let bytes: Vec<u8> =
                    (0..length).map(|place| alphabet[(number >> (3 * place)) & 7]).collect();
                assert!(
                    !decode(&bytes).is_ok_and(|text| text.starts_with(BOM) || text.contains('\0'))
                );
            }
        }
    }
}
