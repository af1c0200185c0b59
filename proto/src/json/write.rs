//! Writes an encoded message as JSON, field by field, without decoding it as a whole.

use prost::encoding::{WireType, decode_key};
use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor};

use super::budgeted_buffer::BudgetedBuffer;
use super::wire::WireValue;
use super::{Error, ReserveFn, scalar};

pub(super) fn json<'p>(
    descriptor: &MessageDescriptor,
    message: &[u8],
    reserve: &'p mut ReserveFn<'p>,
) -> Result<Vec<u8>, Error> {
    let mut json = BudgetedBuffer::new(reserve);
    write_object(descriptor, message, &mut json)?;
    Ok(json.into_bytes())
}

/// Consumes the next known field.
fn next_field<'m>(
    descriptor: &MessageDescriptor,
    message: &mut &'m [u8],
) -> Result<Option<(FieldDescriptor, WireValue<'m>)>, Error> {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(message)?;
        let content = WireValue::take(wire_type, message)?;
        // Skip unknown fields, which come from a newer release.
        if let Some(field) = descriptor.get_field(number) {
            return Ok(Some((field, content)));
        }
    }
    Ok(None)
}

fn write_object(
    descriptor: &MessageDescriptor,
    mut message: &[u8],
    json: &mut BudgetedBuffer<'_>,
) -> Result<(), Error> {
    write_raw(json, "{")?;
    let mut seen = Vec::new();
    let mut last: Option<FieldDescriptor> = None;
    while let Some((field, content)) = next_field(descriptor, &mut message)? {
        let is_same = last.as_ref().is_some_and(|last| last.number() == field.number());
        if is_same && field.cardinality() == Cardinality::Repeated {
            write_raw(json, ",")?;
        } else {
            if let Some(last) = &last {
                write_raw(json, brackets(last).1)?;
                write_raw(json, ",")?;
            }
            if seen.contains(&field.number()) {
                let name = field.full_name();
                return Err(Error::Malformed(format!("`{name}` appears in two places")));
            }
            seen.push(field.number());
            write_raw(json, "\"")?;
            write_raw(json, field.json_name())?;
            write_raw(json, "\":")?;
            write_raw(json, brackets(&field).0)?;
        }
        write_element(&field, content, json)?;
        last = Some(field);
    }
    if let Some(last) = &last {
        write_raw(json, brackets(last).1)?;
    }
    write_raw(json, "}")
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
fn write_element(
    field: &FieldDescriptor,
    content: WireValue<'_>,
    json: &mut BudgetedBuffer<'_>,
) -> Result<(), Error> {
    let kind = field.kind();
    match (&kind, &content) {
        (Kind::Message(descriptor), WireValue::Bytes(message)) if field.is_map() => {
            write_entry(descriptor, message, json)
        }
        (_, WireValue::Bytes(packed)) if kind.wire_type() != WireType::LengthDelimited => {
            let mut packed: &[u8] = packed;
            let mut separator = "";
            while !packed.is_empty() {
                write_raw(json, separator)?;
                separator = ",";
                let number = WireValue::take(kind.wire_type(), &mut packed)?;
                write_value(&kind, &number, json)?;
            }
            Ok(())
        }
        _ => write_value(&kind, &content, json),
    }
}

/// Writes a map entry with a string key.
fn write_entry(
    descriptor: &MessageDescriptor,
    mut message: &[u8],
    json: &mut BudgetedBuffer<'_>,
) -> Result<(), Error> {
    let fields = [
        descriptor.map_entry_key_field(),
        descriptor.map_entry_value_field(),
    ];
    let mut contents = fields
        .each_ref()
        .map(|field| WireValue::default_of(field.kind().wire_type()));
    while let Some((field, content)) = next_field(descriptor, &mut message)? {
        contents[usize::from(field == fields[1])] = content;
    }
    write_value(&fields[0].kind(), &contents[0], json)?;
    write_raw(json, ":")?;
    write_value(&fields[1].kind(), &contents[1], json)
}

fn write_value(kind: &Kind, content: &WireValue<'_>, json: &mut BudgetedBuffer<'_>) -> Result<(), Error> {
    match (kind, content) {
        (Kind::Message(descriptor), WireValue::Bytes(message)) => write_object(descriptor, message, json),
        _ => scalar::write(kind, content, json),
    }
}

fn write_raw(json: &mut BudgetedBuffer<'_>, text: &str) -> Result<(), Error> {
    json.extend(text.as_bytes()).map_err(Error::OutOfMemory)
}
