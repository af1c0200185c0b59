//! Parses JSON and LightGBM text into mutable document trees.

use crate::harness::document::{Framing, Part};
use crate::harness::random::Random;

const OBJECT: Framing = Framing::Joined("{", ",", "}");
const ARRAY: Framing = Framing::Joined("[", ",", "]");
const MEMBER: Framing = Framing::Joined("", ":", "");
const LINES: Framing = Framing::Joined("", "\n", "");
const LINE: Framing = Framing::Joined("", "=", "");
const WORDS: Framing = Framing::Joined("", " ", "");

/// Edge-case replacements for a value or word.
const VALUES: [&str; 36] = [
    "0",
    "1",
    "2",
    "-1",
    "-2",
    "3",
    "7",
    "64",
    "255",
    "256",
    "65535",
    "65536",
    "16777215",
    "16777216",
    "1000000000",
    "2147483647",
    "-2147483648",
    "4294967295",
    "4294967296",
    "9223372036854775807",
    "18446744073709551615",
    "1e400",
    "-0.0",
    "0.5",
    "1e-46",
    "3.5e38",
    "NaN",
    "nan",
    "-Infinity",
    "inf",
    "null",
    "true",
    "\"\"",
    "[]",
    "{}",
    "\u{e9}",
];

/// The parts of a JSON document as a library writes it.
pub(crate) fn parts(file: &[u8]) -> Part {
    value(&mut &*file)
}

fn value(rest: &mut &[u8]) -> Part {
    *rest = rest.trim_ascii_start();
    match rest[0] {
        b'{' => group(rest, OBJECT, b'}'),
        b'[' => group(rest, ARRAY, b']'),
        b'"' => {
            let mut end = 1;
            while rest[end] != b'"' {
                end += if rest[end] == b'\\' { 2 } else { 1 };
            }
            take(rest, end + 1)
        }
        _ => {
            let end = rest.iter().position(|byte| b",]} \r\n".contains(byte));
            take(rest, end.unwrap_or(rest.len()))
        }
    }
}

fn take(rest: &mut &[u8], length: usize) -> Part {
    let (head, left) = rest.split_at(length);
    *rest = left;
    Part::Bytes(head.to_vec())
}

fn group(rest: &mut &[u8], framing: Framing, close: u8) -> Part {
    let mut parts = Vec::new();
    loop {
        // The opening bracket, a comma, or the end after one of them.
        *rest = rest[1..].trim_ascii_start();
        if rest[0] == close {
            break;
        }
        let mut part = value(rest);
        *rest = rest.trim_ascii_start();
        if rest[0] == b':' {
            *rest = &rest[1..];
            part = Part::Group(MEMBER, vec![part, value(rest)]);
            *rest = rest.trim_ascii_start();
        }
        parts.push(part);
        if rest[0] == close {
            break;
        }
    }
    *rest = &rest[1..];
    Part::Group(framing, parts)
}

/// An edge-case value, sometimes quoted like XGBoost's numbers.
pub(crate) fn mutate_value(random: &mut Random, old: &[u8]) -> Vec<u8> {
    let value = *random.choose(&VALUES);
    if old.starts_with(b"\"") && !value.starts_with('"') && random.below(4) > 0 {
        return format!("\"{value}\"").into_bytes();
    }
    value.as_bytes().to_vec()
}

/// The lines of a LightGBM model: `name=word word`.
pub(crate) fn lines(file: &[u8]) -> Part {
    let words = |text: &[u8]| {
        let words = text.split(|byte| *byte == b' ');
        Part::Group(WORDS, words.map(|word| Part::Bytes(word.to_vec())).collect())
    };
    let lines = file.split(|byte| *byte == b'\n').map(|line| {
        let sides = line.splitn(2, |byte| *byte == b'=');
        Part::Group(LINE, sides.map(words).collect())
    });
    Part::Group(LINES, lines.collect())
}

/// An edge-case word that keeps any `name:` prefix of the old one.
pub(crate) fn mutate_word(random: &mut Random, old: &[u8]) -> Vec<u8> {
    let value = *random.choose(&VALUES);
    match old.iter().position(|byte| *byte == b':') {
        Some(colon) => [&old[..=colon], value.as_bytes()].concat(),
        None => value.as_bytes().to_vec(),
    }
}
