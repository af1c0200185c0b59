//! Writes an encoded message as JSON, field by field, without decoding it as a whole.

use prost::encoding::{WireType, decode_key};
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::paid_bytes::PaidBytes;
use super::wire::Content;
use super::{Error, Pay, scalar};

pub(super) fn json<'p>(
    shape: &MessageDescriptor,
    message: &[u8],
    pay: &'p mut Pay<'p>,
) -> Result<Vec<u8>, Error> {
    let mut json = PaidBytes::new(pay);
    object(shape, message, &mut json)?;
    Ok(json.into_bytes())
}

/// Consumes the next known field.
fn next<'m>(
    shape: &MessageDescriptor,
    message: &mut &'m [u8],
) -> Result<Option<(FieldDescriptor, Content<'m>)>, Error> {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(message)?;
        let content = Content::take(wire_type, message)?;
        // Skip unknown fields, which come from a newer release.
        if let Some(field) = shape.get_field(number) {
            return Ok(Some((field, content)));
        }
    }
    Ok(None)
}

fn object(shape: &MessageDescriptor, mut message: &[u8], json: &mut PaidBytes<'_>) -> Result<(), Error> {
    text(json, "{")?;
    let mut seen = Vec::new();
    let mut last: Option<FieldDescriptor> = None;
    while let Some((field, content)) = next(shape, &mut message)? {
        let is_same = last.as_ref().is_some_and(|last| last.number() == field.number());
        if is_same && field.cardinality() == Cardinality::Repeated {
            text(json, ",")?;
        } else {
            if let Some(last) = &last {
                text(json, brackets(last).1)?;
                text(json, ",")?;
            }
            if seen.contains(&field.number()) {
                let name = field.full_name();
                return Err(Error::Unreadable(format!("`{name}` appears in two places")));
            }
            seen.push(field.number());
            text(json, "\"")?;
            text(json, field.json_name())?;
            text(json, "\":")?;
            text(json, brackets(&field).0)?;
        }
        element(&field, content, json)?;
        last = Some(field);
    }
    if let Some(last) = &last {
        text(json, brackets(last).1)?;
    }
    text(json, "}")
}

/// The JSON delimiters around a field's value.
fn brackets(field: &FieldDescriptor) -> (&'static str, &'static str) {
    if field.is_map() {
        ("{", "}")
    } else if field.is_list() {
        ("[", "]")
    } else {
        ("", "")
    }
}

/// Writes one value, map entry or packed run of values.
fn element(field: &FieldDescriptor, content: Content<'_>, json: &mut PaidBytes<'_>) -> Result<(), Error> {
    let kind = field.kind();
    match (&kind, &content) {
        (Kind::Message(shape), Content::Bytes(message)) if field.is_map() => entry(shape, message, json),
        (_, Content::Bytes(packed)) if kind.wire_type() != WireType::LengthDelimited => {
            let mut packed: &[u8] = packed;
            let mut separator = "";
            while !packed.is_empty() {
                text(json, separator)?;
                separator = ",";
                let number = Content::take(kind.wire_type(), &mut packed)?;
                value(&kind, &number, json)?;
            }
            Ok(())
        }
        _ => value(&kind, &content, json),
    }
}

/// Writes a map entry with a string key.
fn entry(shape: &MessageDescriptor, mut message: &[u8], json: &mut PaidBytes<'_>) -> Result<(), Error> {
    let fields = [shape.map_entry_key_field(), shape.map_entry_value_field()];
    let mut contents = fields
        .each_ref()
        .map(|field| Content::default_of(field.kind().wire_type()));
    while let Some((field, content)) = next(shape, &mut message)? {
        contents[usize::from(field == fields[1])] = content;
    }
    value(&fields[0].kind(), &contents[0], json)?;
    text(json, ":")?;
    value(&fields[1].kind(), &contents[1], json)
}

fn value(kind: &Kind, content: &Content<'_>, json: &mut PaidBytes<'_>) -> Result<(), Error> {
    match (kind, content) {
        (Kind::Message(shape), Content::Bytes(message)) => object(shape, message, json),
        _ => scalar::write(kind, content, json),
    }
}

fn text(json: &mut PaidBytes<'_>, text: &str) -> Result<(), Error> {
    json.extend(text.as_bytes()).map_err(Error::Refused)
}
