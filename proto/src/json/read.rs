//! Transcodes JSON to the protobuf wire format field by field, with no intermediate message.

use std::fmt;

use prost::encoding::{WireType, encode_key};
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde::de::{DeserializeSeed, Deserializer, Error as _, MapAccess, SeqAccess, Visitor};

use super::paid_bytes::{PaidBytes, beside};
use super::scalar::{Given, content, quoted, wanted};
use super::wire::Content;
use super::{Error, Pay, Refusal};
use crate::convert::InvalidField;

/// Maximum encoded size of a field key.
const KEY_BYTES: usize = 5;
/// Field numbers within a map entry.
const KEY: u32 = 1;
const VALUE: u32 = 2;

/// Returns the encoded message. The JSON library limits nesting to 127 levels.
pub(super) fn message<'p>(
    shape: &MessageDescriptor,
    json: &[u8],
    pay: &'p mut Pay<'p>,
) -> Result<Vec<u8>, Error> {
    let mut message = PaidBytes::new(pay);
    message.pay(beside(json)).map_err(Error::Refused)?;
    let mut to = Target {
        message,
        path: Vec::new(),
        refused: None,
    };
    let mut text = serde_json::Deserializer::from_slice(json);
    let object = Object { shape, to: &mut to };
    let read = object.deserialize(&mut text).and_then(|()| text.end());
    match read {
        Ok(()) => Ok(to.message.into_bytes()),
        Err(error) => Err(to.fault(&error)),
    }
}

/// The output buffer and error context.
struct Target<'p> {
    message: PaidBytes<'p>,
    /// Path to the invalid field, innermost segment first.
    path: Vec<String>,
    refused: Option<Refusal>,
}

impl Target<'_> {
    fn fault(mut self, error: &serde_json::Error) -> Error {
        if let Some(refused) = self.refused {
            return Error::Refused(refused);
        }
        self.path.reverse();
        let path = self.path.concat();
        let field = match path.trim_start_matches('.') {
            "" => "the request",
            field => field,
        };
        let text = error.to_string();
        let place = format!(" at line {} column {}", error.line(), error.column());
        // The field path is more useful than line and column, except for syntax errors.
        let without = text.strip_suffix(place.as_str()).filter(|_| error.is_data());
        InvalidField::new(field, without.unwrap_or(&text)).into()
    }

    fn key(&mut self, number: u32, wire_type: WireType) -> Result<(), NoRoom> {
        let room = self.message.with_room(KEY_BYTES);
        let written = room.map(|message| encode_key(number, wire_type, message));
        self.paid(written)
    }

    fn put(&mut self, content: &Content<'_>) -> Result<(), NoRoom> {
        let written = content.put(&mut self.message);
        self.paid(written)
    }

    /// Writes a length-delimited field whose content comes from `write`.
    fn enclosed<E: serde::de::Error>(
        &mut self,
        number: u32,
        write: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<(), E> {
        self.key(number, WireType::LengthDelimited).map_err(E::custom)?;
        let start = self.message.len();
        write(self)?;
        let enclosed = self.message.enclose(start);
        self.paid(enclosed).map_err(E::custom)
    }

    /// Saves a reservation error, because deserializer errors carry only a string.
    fn paid(&mut self, written: Result<(), Refusal>) -> Result<(), NoRoom> {
        written.map_err(|refused| {
            self.refused = Some(refused);
            NoRoom
        })
    }
}

/// A memory reservation failed.
#[derive(Debug, thiserror::Error)]
#[error("out of memory")]
struct NoRoom;

/// A message.
struct Object<'r, 'p> {
    shape: &'r MessageDescriptor,
    to: &'r mut Target<'p>,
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
        f.write_str(&wanted(&Kind::Message(self.shape.clone())))
    }

    fn visit_map<M: MapAccess<'de>>(self, mut object: M) -> Result<(), M::Error> {
        let mut given: Vec<FieldDescriptor> = Vec::new();
        while let Some(field) = object.next_key_seed(Name(self.shape))? {
            let content = Field {
                field: &field,
                to: &mut *self.to,
            };
            let is_there = object.next_value_seed(content);
            if !is_there.inspect_err(|_| self.to.path.push(format!(".{}", field.name())))? {
                continue;
            }
            let choice = field.containing_oneof();
            let excludes = |other: &&FieldDescriptor| {
                **other == field || choice.is_some() && other.containing_oneof() == choice
            };
            if let Some(other) = given.iter().find(excludes) {
                let reason = match *other == field {
                    true => format!("duplicate field `{}`", field.name()),
                    false => format!(
                        "only one of `{}` and `{}` may be set",
                        other.name(),
                        field.name()
                    ),
                };
                return Err(M::Error::custom(reason));
            }
            given.push(field);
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
                quoted(name),
                self.0.name()
            ))
        })
    }
}

/// Deserializes a field's value. Returns false if it is null.
struct Field<'r, 'p> {
    field: &'r FieldDescriptor,
    to: &'r mut Target<'p>,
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
        f.write_str(&wanted(&self.field.kind()))
    }

    fn visit_none<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_unit<E>(self) -> Result<bool, E> {
        Ok(false)
    }

    fn visit_some<D: Deserializer<'de>>(self, json: D) -> Result<bool, D::Error> {
        let Self { field, to } = self;
        let kind = &field.kind();
        if field.is_map() {
            json.deserialize_map(Entries { field, to })?;
        } else if field.is_list() {
            json.deserialize_seq(Items { field, kind, to })?;
        } else {
            let number = Some(field.number());
            Item { number, kind, to }.deserialize(json)?;
        }
        Ok(true)
    }
}

/// The items of a repeated field.
struct Items<'r, 'p> {
    field: &'r FieldDescriptor,
    kind: &'r Kind,
    to: &'r mut Target<'p>,
}

impl<'de> Visitor<'de> for Items<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list, each item {}", wanted(self.kind))
    }

    fn visit_seq<S: SeqAccess<'de>>(self, items: S) -> Result<(), S::Error> {
        let Self { field, kind, to } = self;
        let number = field.number();
        match field.is_packed() {
            true => to.enclosed(number, |to| write_items((None, kind), to, items)),
            false => write_items((Some(number), kind), to, items),
        }
    }
}

/// Writes all items, each with the field number unless they are packed.
fn write_items<'de, S: SeqAccess<'de>>(
    (number, kind): (Option<u32>, &Kind),
    to: &mut Target<'_>,
    mut items: S,
) -> Result<(), S::Error> {
    for position in 0_usize.. {
        let to_item = &mut *to;
        let item = items.next_element_seed(Item {
            number,
            kind,
            to: to_item,
        });
        let item = item.inspect_err(|_| to.path.push(format!("[{position}]")))?;
        if item.is_none() {
            break;
        }
    }
    Ok(())
}

/// The entries of a map with string keys.
struct Entries<'r, 'p> {
    field: &'r FieldDescriptor,
    to: &'r mut Target<'p>,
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
            let write = |to: &mut Target<'_>| {
                let key = Content::Bytes(name.as_bytes().into());
                let written = to.key(KEY, WireType::LengthDelimited).and_then(|()| to.put(&key));
                written.map_err(M::Error::custom)?;
                let number = Some(VALUE);
                let value = entries.next_value_seed(Item {
                    number,
                    kind,
                    to: &mut *to,
                });
                value.inspect_err(|_| to.path.push(format!("[{:?}]", quoted(&name))))
            };
            self.to.enclosed(self.field.number(), write)?;
        }
        Ok(())
    }
}

/// One value, with its field number unless it is packed.
struct Item<'r, 'p> {
    number: Option<u32>,
    kind: &'r Kind,
    to: &'r mut Target<'p>,
}

impl<'de> DeserializeSeed<'de> for Item<'_, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        match (self.kind, self.number) {
            (Kind::Message(shape), Some(number)) => self
                .to
                .enclosed(number, |to| Object { shape, to }.deserialize(json)),
            _ => json.deserialize_any(self),
        }
    }
}

impl Item<'_, '_> {
    fn put<E: serde::de::Error>(self, given: Given<'_>) -> Result<(), E> {
        let Some(content) = content(self.kind, given) else {
            return Err(E::custom(format!("{given} is not {}", wanted(self.kind))));
        };
        let (kind, to) = (self.kind, self.to);
        let key = self
            .number
            .map_or(Ok(()), |number| to.key(number, kind.wire_type()));
        key.and_then(|()| to.put(&content)).map_err(E::custom)
    }
}

impl Visitor<'_> for Item<'_, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&wanted(self.kind))
    }

    fn visit_bool<E: serde::de::Error>(self, flag: bool) -> Result<(), E> {
        self.put(Given::Bool(flag))
    }

    fn visit_i64<E: serde::de::Error>(self, number: i64) -> Result<(), E> {
        self.put(Given::Whole(number.into()))
    }

    fn visit_u64<E: serde::de::Error>(self, number: u64) -> Result<(), E> {
        self.put(Given::Whole(number.into()))
    }

    fn visit_f64<E: serde::de::Error>(self, number: f64) -> Result<(), E> {
        self.put(Given::Number(number))
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<(), E> {
        self.put(Given::Text(text))
    }
}
