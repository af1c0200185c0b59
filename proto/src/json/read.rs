//! Transcodes JSON to the protobuf wire format field by field, with no intermediate message.

use std::fmt;

use prost::encoding::{WireType, encode_key};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

use super::budgeted_buffer::{BudgetedBuffer, scratch_bytes};
use super::scalar::{JsonScalar, describe_expected, encode_scalar, truncate};
use super::wire::WireValue;
use super::{Error, ReserveError, ReserveFn};
use crate::convert::InvalidField;

/// Maximum encoded size of a field key.
const KEY_BYTES: usize = 5;
/// Field numbers within a map entry.
const KEY: u32 = 1;
const VALUE: u32 = 2;

/// Returns the encoded message. The JSON library limits nesting to 127 levels.
pub(super) fn message<'p>(
    descriptor: &MessageDescriptor,
    json: &[u8],
    reserve: &'p mut ReserveFn<'p>,
) -> Result<Vec<u8>, Error> {
    let mut message = BudgetedBuffer::new(reserve);
    message
        .reserve_scratch(scratch_bytes(json))
        .map_err(Error::OutOfMemory)?;
    let mut encoder = MessageEncoder {
        message,
        path: Vec::new(),
        reserve_error: None,
    };
    let mut text = serde_json::Deserializer::from_slice(json);
    let object = Object {
        descriptor,
        encoder: &mut encoder,
    };
    let read = object.deserialize(&mut text).and_then(|()| text.end());
    match read {
        Ok(()) => Ok(encoder.message.into_bytes()),
        Err(error) => Err(encoder.into_error(&error)),
    }
}

/// The output buffer and error context.
struct MessageEncoder<'p> {
    message: BudgetedBuffer<'p>,
    /// Path to the invalid field, innermost segment first.
    path: Vec<String>,
    reserve_error: Option<ReserveError>,
}

impl MessageEncoder<'_> {
    fn into_error(mut self, error: &serde_json::Error) -> Error {
        if let Some(reserve_error) = self.reserve_error {
            return Error::OutOfMemory(reserve_error);
        }
        self.path.reverse();
        let path = self.path.concat();
        let field = match path.trim_start_matches('.') {
            "" => "the request",
            field => field,
        };
        let text = error.to_string();
        let location = format!(" at line {} column {}", error.line(), error.column());
        // The field path is more useful than line and column, except for syntax errors.
        let reason = match text.strip_suffix(location.as_str()) {
            Some(stripped) if error.is_data() => stripped,
            _ => text.as_str(),
        };
        InvalidField::new(field, reason).into()
    }

    fn key(&mut self, number: u32, wire_type: WireType) -> Result<(), ReservationFailed> {
        let buffer = self.message.ensure_capacity(KEY_BYTES);
        let written = buffer.map(|message| encode_key(number, wire_type, message));
        self.check_reserved(written)
    }

    fn put(&mut self, content: &WireValue<'_>) -> Result<(), ReservationFailed> {
        let written = content.put(&mut self.message);
        self.check_reserved(written)
    }

    /// Writes a length-delimited field whose content comes from `write`.
    fn length_delimited<E: serde::de::Error>(
        &mut self,
        number: u32,
        write: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.key(number, WireType::LengthDelimited).map_err(E::custom)?;
        let start = self.message.len();
        write(self)?;
        let enclosed = self.message.prefix_length(start);
        self.check_reserved(enclosed).map_err(E::custom)
    }

    /// Saves a reservation error, because deserializer errors carry only a string.
    fn check_reserved(&mut self, written: Result<(), ReserveError>) -> Result<(), ReservationFailed> {
        written.map_err(|reserve_error| {
            self.reserve_error = Some(reserve_error);
            ReservationFailed
        })
    }
}

/// A memory reservation failed.
#[derive(Debug, thiserror::Error)]
#[error("out of memory")]
struct ReservationFailed;

/// A message.
struct Object<'r, 'p> {
    descriptor: &'r MessageDescriptor,
    encoder: &'r mut MessageEncoder<'p>,
}

impl<'de> DeserializeSeed<'de> for Object<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        json.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for Object<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_expected(&Kind::Message(self.descriptor.clone())))
    }

    fn visit_map<M: MapAccess<'de>>(self, mut object: M) -> Result<(), M::Error> {
        let mut seen: Vec<FieldDescriptor> = Vec::new();
        while let Some(field) = object.next_key_seed(Name(self.descriptor))? {
            let content = Field {
                field: &field,
                encoder: &mut *self.encoder,
            };
            let is_present = object.next_value_seed(content);
            if !is_present.inspect_err(|_| self.encoder.path.push(format!(".{}", field.name())))? {
                continue;
            }
            let oneof = field.containing_oneof();
            let conflicts = |other: &&FieldDescriptor| {
                **other == field || oneof.is_some() && other.containing_oneof() == oneof
            };
            if let Some(other) = seen.iter().find(conflicts) {
                let reason = if *other == field {
                    format!("duplicate field `{}`", field.name())
                } else {
                    format!("only one of `{}` and `{}` may be set", other.name(), field.name())
                };
                return Err(M::Error::custom(reason));
            }
            seen.push(field);
        }
        Ok(())
    }
}

/// The name of a field.
struct Name<'r>(&'r MessageDescriptor);

impl<'de> DeserializeSeed<'de> for Name<'_> {
    type Value = FieldDescriptor;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<FieldDescriptor, D::Error> {
        json.deserialize_str(self)
    }
}

impl Visitor<'_> for Name<'_> {
    type Value = FieldDescriptor;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a field of {}", self.0.name())
    }

    fn visit_str<E: serde::de::Error>(self, name: &str) -> Result<FieldDescriptor, E> {
        let field = self.0.get_field_by_json_name(name);
        field.or_else(|| self.0.get_field_by_name(name)).ok_or_else(|| {
            let known: Vec<String> = self
                .0
                .fields()
                .map(|field| field.json_name().to_owned())
                .collect();
            let known = match known.as_slice() {
                [] => "it has none".to_owned(),
                known => format!("valid fields: {}", known.join(", ")),
            };
            E::custom(format!(
                "`{}` is not a field of {}; {known}",
                truncate(name),
                self.0.name()
            ))
        })
    }
}

/// Deserializes a field's value. Returns false if it is null.
struct Field<'r, 'p> {
    field: &'r FieldDescriptor,
    encoder: &'r mut MessageEncoder<'p>,
}

impl<'de> DeserializeSeed<'de> for Field<'_, '_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        json.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for Field<'_, '_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_expected(&self.field.kind()))
    }

    fn visit_none<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let Self { field, encoder } = self;
        let kind = &field.kind();
        if field.is_map() {
            json.deserialize_map(Entries { field, encoder })?;
        } else if field.is_list() {
            json.deserialize_seq(Items { field, kind, encoder })?;
        } else {
            let number = Some(field.number());
            Item {
                number,
                kind,
                encoder,
            }
            .deserialize(json)?;
        }
        Ok(true)
    }
}

/// The items of a repeated field.
struct Items<'r, 'p> {
    field: &'r FieldDescriptor,
    kind: &'r Kind,
    encoder: &'r mut MessageEncoder<'p>,
}

impl<'de> Visitor<'de> for Items<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list, each item {}", describe_expected(self.kind))
    }

    fn visit_seq<S: SeqAccess<'de>>(self, items: S) -> Result<(), S::Error> {
        let Self { field, kind, encoder } = self;
        let number = field.number();
        if field.is_packed() {
            encoder.length_delimited(number, |encoder| write_items(None, kind, encoder, items))
        } else {
            write_items(Some(number), kind, encoder, items)
        }
    }
}

/// Writes all items, each with the field number unless they are packed.
fn write_items<'de, S: SeqAccess<'de>>(
    number: Option<u32>,
    kind: &Kind,
    encoder: &mut MessageEncoder<'_>,
    mut items: S,
) -> Result<(), S::Error> {
    for position in 0_usize.. {
        let reborrowed = &mut *encoder;
        let item = items.next_element_seed(Item {
            number,
            kind,
            encoder: reborrowed,
        });
        let item = item.inspect_err(|_| encoder.path.push(format!("[{position}]")))?;
        if item.is_none() {
            break;
        }
    }
    Ok(())
}

/// The entries of a map with string keys.
struct Entries<'r, 'p> {
    field: &'r FieldDescriptor,
    encoder: &'r mut MessageEncoder<'p>,
}

impl<'de> Visitor<'de> for Entries<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with arbitrary keys")
    }

    fn visit_map<M: MapAccess<'de>>(self, mut entries: M) -> Result<(), M::Error> {
        let entry = self.field.kind();
        let value = entry
            .as_message()
            .map(|entry| entry.map_entry_value_field().kind());
        let kind = &value.ok_or_else(|| M::Error::custom("the field is not a map"))?;
        while let Some(name) = entries.next_key::<String>()? {
            let write = |encoder: &mut MessageEncoder<'_>| {
                let key = WireValue::Bytes(name.as_bytes().into());
                let written = encoder
                    .key(KEY, WireType::LengthDelimited)
                    .and_then(|()| encoder.put(&key));
                written.map_err(M::Error::custom)?;
                let number = Some(VALUE);
                let value = entries.next_value_seed(Item {
                    number,
                    kind,
                    encoder: &mut *encoder,
                });
                value.inspect_err(|_| encoder.path.push(format!("[{:?}]", truncate(&name))))
            };
            self.encoder.length_delimited(self.field.number(), write)?;
        }
        Ok(())
    }
}

/// One value, with its field number unless it is packed.
struct Item<'r, 'p> {
    number: Option<u32>,
    kind: &'r Kind,
    encoder: &'r mut MessageEncoder<'p>,
}

impl<'de> DeserializeSeed<'de> for Item<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        match (self.kind, self.number) {
            (Kind::Message(descriptor), Some(number)) => self
                .encoder
                .length_delimited(number, |encoder| Object { descriptor, encoder }.deserialize(json)),
            _ => json.deserialize_any(self),
        }
    }
}

impl Item<'_, '_> {
    fn put<E: serde::de::Error>(self, scalar: JsonScalar<'_>) -> Result<(), E> {
        let Some(content) = encode_scalar(self.kind, scalar) else {
            return Err(E::custom(format!(
                "{scalar} is not {}",
                describe_expected(self.kind)
            )));
        };
        let kind = self.kind;
        let encoder = self.encoder;
        let key = self
            .number
            .map_or(Ok(()), |number| encoder.key(number, kind.wire_type()));
        key.and_then(|()| encoder.put(&content)).map_err(E::custom)
    }
}

impl Visitor<'_> for Item<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&describe_expected(self.kind))
    }

    fn visit_bool<E: serde::de::Error>(self, flag: bool) -> Result<(), E> {
        self.put(JsonScalar::Bool(flag))
    }

    fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<(), E> {
        self.put(JsonScalar::Integer(number.into()))
    }

    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<(), E> {
        self.put(JsonScalar::Integer(number.into()))
    }

    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<(), E> {
        self.put(JsonScalar::Float(number))
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<(), E> {
        self.put(JsonScalar::Str(text))
    }
}
