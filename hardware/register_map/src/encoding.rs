//! The text of a file: Unicode, or one of the code pages in which spreadsheets save CSV.

use outpost_security::text::{self, TextError, with_page};

/// The characters of the bytes from 128 on. Of two code pages that fit equally well, the earlier one is taken.
pub(crate) const CODE_PAGES: [(&str, &str); 5] = [
    ("windows-1252", text::WINDOWS_1252),
    (
        "dos",
        "ÇüéâäàåçêëèïîìÄÅÉæÆôöòûùÿÖÜø£Ø×ƒ\
         áíóúñÑªº¿®¬½¼¡«»░▒▓│┤ÁÂÀ©╣║╗╝¢¥┐\
         └┴┬├─┼ãÃ╚╔╩╦╠═╬¤ðÐÊËÈıÍÎÏ┘┌█▄¦Ì▀\
         ÓßÔÒõÕµþÞÚÛÙýÝ¯´\u{ad}±‗¾¶§÷¸°¨·¹³²■\u{a0}",
    ),
    (
        "mac",
        "ÄÅÇÉÑÖÜáàâäãåçéèêëíìîïñóòôöõúùûü\
         †°¢£§•¶ß®©™´¨≠ÆØ∞±≤≥¥µ∂∑∏π∫ªºΩæø\
         ¿¡¬√ƒ≈∆«»…\u{a0}ÀÃÕŒœ–—“”‘’÷◊ÿŸ⁄€‹›ﬁﬂ\
         ‡·‚„‰ÂÊÁËÈÍÎÏÌÓÔ\u{f8ff}ÒÚÛÙıˆ˜¯˘˙˚¸˝˛ˇ",
    ),
    (
        "windows-1250",
        "€\u{fffd}‚\u{fffd}„…†‡\u{fffd}‰Š‹ŚŤŽŹ\u{fffd}‘’“”•–—\u{fffd}™š›śťžź\
         \u{a0}ˇ˘Ł¤Ą¦§¨©Ş«¬\u{ad}®Ż°±˛ł´µ¶·¸ąş»Ľ˝ľż\
         ŔÁÂĂÄĹĆÇČÉĘËĚÍÎĎĐŃŇÓÔŐÖ×ŘŮÚŰÜÝŢß\
         ŕáâăäĺćçčéęëěíîďđńňóôőö÷řůúűüýţ˙",
    ),
    (
        "windows-1251",
        "ЂЃ‚ѓ„…†‡€‰Љ‹ЊЌЋЏђ‘’“”•–—\u{fffd}™љ›њќћџ\
         \u{a0}ЎўЈ¤Ґ¦§Ё©Є«¬\u{ad}®Ї°±Ііґµ¶·ё№є»јЅѕї\
         АБВГДЕЖЗИЙКЛМНОПРСТУФХЦЧШЩЪЫЬЭЮЯ\
         абвгдежзийклмнопрстуфхцчшщъыьэюя",
    ),
];

/// The signs of units, and the commonest accented letters.
const USUAL: &str = "°²³µ±×äöüßÄÖÜéèêàçñóíáúãõ–’“”ěščřžłąęśżćńő";

pub(crate) fn decode(
    bytes: &[u8],
    page: Option<&str>,
    notes: &mut Vec<String>,
) -> Result<String, String> {
    if text::is_workbook(bytes) {
        return Err(
            "this is a workbook or a PDF; open it in a spreadsheet, and save the sheet as CSV"
                .to_owned(),
        );
    }
    match (text::decode(bytes), page) {
        (Ok(text), _) => Ok(text.into_owned()),
        (Err(error @ TextError::NotUtf8 { .. }), _) if bytes.starts_with(b"\xef\xbb\xbf") => {
            Err(error.to_string())
        }
        (Err(TextError::NotUtf8 { .. }), Some(page)) => Ok(with_page(bytes, page)),
        (Err(TextError::NotUtf8 { .. }), None) => {
            let (name, page) = guess(bytes).ok_or(
                "the text is in an encoding such as GBK, Big5 or Shift JIS; save it as \"CSV UTF-8\", or give --encoding",
            )?;
            notes.push(format!("the file is read as {name}; --encoding chooses another encoding"));
            Ok(with_page(bytes, page))
        }
        (Err(error), _) => Err(error.to_string()),
    }
}

/// Western text has single accented letters. Whole words of such bytes are Cyrillic, or an encoding of East Asia.
fn guess(bytes: &[u8]) -> Option<(&'static str, &'static str)> {
    let high: Vec<u8> = bytes.iter().copied().filter(|byte| !byte.is_ascii()).collect();
    let in_words: usize = bytes.split(u8::is_ascii).map(<[u8]>::len).filter(|run| *run > 3).sum();
    if in_words * 2 > high.len() {
        let cyrillic = high.iter().filter(|byte| **byte >= 0xc0).count();
        return (cyrillic * 10 >= high.len() * 9).then_some(CODE_PAGES[4]);
    }
    let fit = |page: &str| with_page(&high, page).chars().filter(|c| USUAL.contains(*c)).count();
    CODE_PAGES[..4].iter().rev().copied().max_by_key(|(_, page)| fit(page))
}
