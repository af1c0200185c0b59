//! The strings of a workbook, which are written in their cell or in a table that all sheets share.

use std::borrow::Cow;

use super::archive::Archive;
use super::corrupt;
use super::xml::{self, Scope, Xml};
use crate::FileReadError;

/// The name of the table's part, in lower case.
pub(super) const PART: &str = "sharedstrings.xml";

/// The table of shared strings. It needs less than twice the size of its XML.
#[derive(Default)]
pub(super) struct SharedStrings {
    text: String,
    /// Where each string ends in `text`.
    ends: Vec<u32>,
}

impl SharedStrings {
    pub(super) fn read(archive: &Archive, directory: &str) -> Result<Self, FileReadError> {
        let Some(mut xml) = Xml::open(archive, &format!("{directory}{PART}"))? else {
            return Ok(Self::default());
        };
        // Growing it would need the memory twice.
        let mut text = String::with_capacity(usize::try_from(xml.remaining_bytes()).map_err(corrupt)?);
        let mut ends = Vec::new();
        let mut string = String::new();
        while xml.next_in(Scope::DOCUMENT)? {
            if xml.name() == "si" {
                string.clear();
                read_string(&mut xml, &mut string)?;
                text.push_str(&string);
                ends.push(u32::try_from(text.len()).map_err(corrupt)?);
            }
        }
        Ok(Self { text, ends })
    }

    pub(super) fn get(&self, index: usize) -> Result<&str, FileReadError> {
        let end = self.ends.get(index);
        let end = end.ok_or_else(|| corrupt(format!("shared string {index} is missing")))?;
        let start = index.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        Ok(&self.text[start as usize..*end as usize])
    }
}

/// Appends the string in the current element, which may consist of runs with different fonts.
pub(super) fn read_string(xml: &mut Xml, string: &mut String) -> Result<(), FileReadError> {
    let scope = xml.scope();
    let mut run = String::new();
    while xml.next_in(scope)? {
        match xml.name() {
            // A pronunciation guide.
            "rPh" => xml.skip()?,
            "t" => {
                let keeps_spaces = xml.attributes(["space"])?[0].as_deref() == Some("preserve");
                run.clear();
                xml.read_text(&mut run)?;
                let text = if keeps_spaces { &run } else { run.trim_ascii() };
                xml::append(string, &unescape(text))?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// Replaces each `_xHHHH_` by that UTF-16 code unit. Writers use it for characters that XML cannot hold.
pub(super) fn unescape(text: &str) -> Cow<'_, str> {
    if !text.contains("_x") {
        return Cow::Borrowed(text);
    }
    let mut unescaped = String::new();
    let mut rest = text;
    loop {
        let units = std::iter::from_fn(|| {
            let (digits, after) = rest.strip_prefix("_x")?.split_at_checked(4)?;
            if digits.starts_with('+') {
                return None;
            }
            let unit = u16::from_str_radix(digits, 16).ok()?;
            rest = after.strip_prefix('_')?;
            Some(unit)
        });
        unescaped.extend(char::decode_utf16(units).map(|unit| unit.unwrap_or(char::REPLACEMENT_CHARACTER)));
        let mut characters = rest.chars();
        match characters.next() {
            Some(character) => unescaped.push(character),
            None => return Cow::Owned(unescaped),
        }
        rest = characters.as_str();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_complete_escapes_are_replaced() {
        for (text, expected) in [
            ("a_x000D__x000a_b", "a\r\nb"),
            ("_x005F_x000D_", "_x000D_"),
            ("_xD83D__xDE00_ _xD83D_", "😀 \u{fffd}"),
            ("_x+00D_ _x00ü_ max_x _x000D", "_x+00D_ _x00ü_ max_x _x000D"),
        ] {
            assert_eq!(unescape(text), expected);
        }
    }
}
