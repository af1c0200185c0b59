//! Parses UBJSON and protobuf into mutable document trees.

use crate::harness::document::{Framing, Part};
use crate::harness::random::Random;

const OBJECT: Framing = Framing::Joined("{", "", "}");
const ARRAY: Framing = Framing::Joined("[", "", "]");
const MEMBER: Framing = Framing::Joined("", "", "");

/// Edge-case integers.
const NUMBERS: [u64; 16] = [
    0,
    1,
    2,
    3,
    7,
    127,
    255,
    65_535,
    1 << 24,
    1_000_000_000,
    (1 << 31) - 1,
    1 << 31,
    (1 << 32) - 1,
    1 << 40,
    i64::MAX as u64,
    u64::MAX,
];
/// Edge-case floats.
const FLOATS: [f32; 10] = [
    0.0,
    -0.0,
    1.0,
    -1.5,
    1e-45,
    3e38,
    -3e38,
    f32::NAN,
    f32::INFINITY,
    f32::NEG_INFINITY,
];

fn take(rest: &mut &[u8], length: usize) -> Vec<u8> {
    let (head, left) = rest.split_at(length);
    *rest = left;
    head.to_vec()
}

/// The parts of a UBJSON document as XGBoost writes it.
pub(crate) fn ubjson(file: &[u8]) -> Part {
    let mut rest = file;
    let marker = take(&mut rest, 1)[0];
    ubjson_value(&mut rest, marker, vec![marker])
}

/// A value whose marker was read; `bytes` has the marker if the value is written with it.
fn ubjson_value(rest: &mut &[u8], marker: u8, mut bytes: Vec<u8>) -> Part {
    let length = match marker {
        b'[' => return ubjson_array(rest),
        b'{' => return ubjson_object(rest),
        b'S' => {
            bytes.extend(text(rest));
            return Part::Bytes(bytes);
        }
        b'i' | b'U' => 1,
        b'I' => 2,
        b'l' | b'd' => 4,
        b'L' | b'D' => 8,
        _ => 0,
    };
    bytes.extend(take(rest, length));
    Part::Bytes(bytes)
}

/// A length-prefixed string.
fn text(rest: &mut &[u8]) -> Vec<u8> {
    let (mut bytes, length) = length(rest);
    bytes.extend(take(rest, length));
    bytes
}

/// A length, both encoded and decoded.
fn length(rest: &mut &[u8]) -> (Vec<u8>, usize) {
    let marker = take(rest, 1)[0];
    let digits = match marker {
        b'i' | b'U' => 1,
        b'I' => 2,
        b'l' => 4,
        _ => 8,
    };
    let digits = take(rest, digits);
    let length = digits
        .iter()
        .fold(0, |length, digit| length << 8 | usize::from(*digit));
    ([&[marker][..], &digits].concat(), length)
}

fn ubjson_array(rest: &mut &[u8]) -> Part {
    let mut marker = None;
    if rest[0] == b'$' {
        marker = Some(rest[1]);
        *rest = &rest[2..];
    }
    let value = |rest: &mut &[u8]| match marker {
        Some(marker) => ubjson_value(rest, marker, Vec::new()),
        None => {
            let marker = take(rest, 1)[0];
            ubjson_value(rest, marker, vec![marker])
        }
    };
    if rest[0] == b'#' {
        *rest = &rest[1..];
        let (_, count) = length(rest);
        return Part::Group(
            Framing::Counted(marker),
            (0..count).map(|_| value(rest)).collect(),
        );
    }
    let mut parts = Vec::new();
    while rest[0] != b']' {
        parts.push(value(rest));
    }
    *rest = &rest[1..];
    Part::Group(ARRAY, parts)
}

fn ubjson_object(rest: &mut &[u8]) -> Part {
    let mut parts = Vec::new();
    while rest[0] != b'}' {
        let key = Part::Bytes(text(rest));
        let marker = take(rest, 1)[0];
        parts.push(Part::Group(
            MEMBER,
            vec![key, ubjson_value(rest, marker, vec![marker])],
        ));
    }
    *rest = &rest[1..];
    Part::Group(OBJECT, parts)
}

/// An edge-case number or string. Numbers in a typed array have no marker and keep their width.
pub(crate) fn mutate_ubjson(random: &mut Random, old: &[u8]) -> Vec<u8> {
    let number = *random.choose(&NUMBERS);
    let float = *random.choose(&FLOATS);
    match (old.len(), random.below(8)) {
        (4, 0..4) => float.to_be_bytes().to_vec(),
        (length @ (1 | 2 | 4 | 8), 0..7) => number.to_be_bytes()[8 - length..].to_vec(),
        (_, 0) => [&b"d"[..], &float.to_be_bytes()].concat(),
        (_, 1) => [&b"L"[..], &number.to_be_bytes()].concat(),
        (_, 2) => [&b"Si"[..], &[number as u8]].concat(),
        (_, 3) => vec![*random.choose(b"ZTFN[]{}$#")],
        _ => {
            let digits = number.to_string();
            [&b"Si"[..], &[digits.len() as u8], digits.as_bytes()].concat()
        }
    }
}

/// Parses a protobuf message. Strings that parse as messages are treated as such, and re-encode unchanged.
pub(crate) fn protobuf(file: &[u8]) -> Part {
    Part::Group(MEMBER, fields(file).expect("a sample is a message"))
}

/// Where the last field with this number ends.
pub(crate) fn end_of(message: &[u8], number: u64) -> usize {
    let parts = fields(message).expect("a sample is a message");
    let is_match = |part: &Part| matches!(part, Part::Group(Framing::Field(key), _) if key >> 3 == number);
    let last = parts.iter().rposition(is_match).expect("the field is there");
    parts[..=last].iter().map(|part| part.to_bytes().len()).sum()
}

fn fields(mut rest: &[u8]) -> Option<Vec<Part>> {
    let mut parts = Vec::new();
    while !rest.is_empty() {
        let before = rest;
        let key = prost::encoding::decode_varint(&mut rest).ok()?;
        let length = match key & 7 {
            0 => {
                prost::encoding::decode_varint(&mut rest).ok()?;
                0
            }
            1 => 8,
            2 => usize::try_from(prost::encoding::decode_varint(&mut rest).ok()?).ok()?,
            5 => 4,
            _ => return None,
        };
        let (content, left) = rest.split_at_checked(length)?;
        rest = left;
        let encoded = &before[..before.len() - rest.len()];
        let group = || Some(Part::Group(Framing::Field(key), fields(content)?));
        let group =
            group().filter(|group| key & 7 == 2 && !content.is_empty() && group.to_bytes() == encoded);
        parts.push(group.unwrap_or_else(|| Part::Bytes(encoded.to_vec())));
    }
    Some(parts)
}

/// The same field with an edge-case value.
pub(crate) fn mutate_field(random: &mut Random, old: &[u8]) -> Vec<u8> {
    let mut content = old;
    let Ok(key) = prost::encoding::decode_varint(&mut content) else {
        return old.to_vec();
    };
    let mut field = old[..old.len() - content.len()].to_vec();
    let number = *random.choose(&NUMBERS);
    match key & 7 {
        0 => prost::encoding::encode_varint(number, &mut field),
        1 => field.extend(f64::from(*random.choose(&FLOATS)).to_le_bytes()),
        5 => field.extend(random.choose(&FLOATS).to_le_bytes()),
        _ => {
            let strings = [
                "",
                "x",
                "BRANCH_LEQ",
                "LEAF",
                "ai.onnx.ml",
                "SOFTMAX",
                "\u{1}",
                "\0\0\0\0",
                "\0\0\u{80}?",
            ];
            let text = random.choose(&strings).repeat(1 + random.below(4));
            prost::encoding::encode_varint(text.len() as u64, &mut field);
            field.extend(text.as_bytes());
        }
    }
    field
}
