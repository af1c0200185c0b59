//! Decodes the bytes of keys and values: JSON, optionally in Kafka Connect's `schema` and `payload` wrapper, or any format with
//! schema registry framing.

use std::collections::BTreeMap;

use covey_sources::kafka::{LocalTimes, Payload, Payloads, text_to_json};
use covey_state::rows::source::MessageFormat;
use serde_json::Value as Json;

use super::avro::AvroReader;
use super::logical::decode_connect_types;
use super::protobuf::ProtobufSchema;
use super::registry::{Schema, Schemas};

/// Registries number schemas from 1. Bytes with a larger ID are taken as other binary data.
const SCHEMA_ID_MAX: u32 = (1 << 24) - 1;

/// Decodes the messages of one batch. Errors are the reasons for dead letters.
pub(super) struct PayloadDecoder<'a> {
    format: Option<MessageFormat>,
    local: LocalTimes,
    /// `None` without a registry.
    readers: Option<BTreeMap<u32, Result<Reader<'a>, String>>>,
}

enum Reader<'a> {
    Avro(Box<AvroReader<'a>>),
    Protobuf(&'a ProtobufSchema),
    Json(Option<&'a Json>, LocalTimes),
}

/// Splits schema registry framing, a zero byte and a schema ID, from the rest.
pub(super) fn unframe(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[0])?.split_first_chunk()?;
    Some((u32::from_be_bytes(*id), rest)).filter(|(id, _)| (1..=SCHEMA_ID_MAX).contains(id))
}

impl<'a> PayloadDecoder<'a> {
    /// A decoder that accepts values in this format, or in any.
    pub(super) fn new(
        format: Option<MessageFormat>,
        schemas: Option<&'a Schemas>,
        local: LocalTimes,
    ) -> Self {
        let readers = schemas.map(|schemas| {
            let by_id = schemas.0.iter();
            by_id
                .map(|(id, schema)| (*id, Reader::new(schema.as_deref(), local)))
                .collect()
        });
        Self {
            format,
            local,
            readers,
        }
    }

    fn reader(&self, part: &str, id: u32) -> Result<&Reader<'a>, String> {
        let reader = self.readers.as_ref().and_then(|readers| readers.get(&id));
        let reader = reader.ok_or_else(|| {
            format!("the {part} was written with schema {id} of a schema registry; set `schema_registry` in the source")
        })?;
        reader
            .as_ref()
            .map_err(|reason| format!("the {part}'s schema {id} cannot be used: {reason}"))
    }
}

impl Payloads for PayloadDecoder<'_> {
    fn value<'b>(&self, bytes: &'b [u8]) -> Result<Payload<'b>, String> {
        let Some((id, rest)) = unframe(bytes) else {
            return match self.format {
                None | Some(MessageFormat::Json) => json(bytes, self.local),
                Some(MessageFormat::Avro | MessageFormat::Protobuf) => Err(
                    "the value has no schema registry framing, which the source's `format` requires"
                        .to_owned(),
                ),
            };
        };
        if self.readers.is_none() && self.format == Some(MessageFormat::Json) && rest.starts_with(b"{") {
            return Ok(Payload::Text(rest));
        }
        let reader = self.reader("value", id)?;
        if self.format.is_some_and(|format| format != reader.format()) {
            return Err(format!("the value's schema {id} is not in the source's `format`"));
        }
        reader
            .decode(rest)
            .map_err(|reason| format!("the value does not match schema {id}: {reason}"))
    }

    /// Without framing, a key is a JSON object, or else a string.
    fn key(&self, bytes: &[u8]) -> Result<Json, String> {
        if let Some((id, rest)) = unframe(bytes) {
            let key = self.reader("key", id)?.decode(rest).and_then(Payload::into_value);
            return key.map_err(|reason| format!("the key does not match schema {id}: {reason}"));
        }
        if bytes.starts_with(b"{")
            && let Ok(object) = json(bytes, self.local).and_then(Payload::into_value)
        {
            return Ok(object);
        }
        text_to_json(bytes)
            .ok_or_else(|| "the key is binary; write it as a string, or with a schema registry".to_owned())
    }
}

impl<'a> Reader<'a> {
    fn new(schema: Option<&'a Schema>, local: LocalTimes) -> Result<Self, String> {
        Ok(match schema.ok_or("the schema registry does not have it")? {
            Schema::Avro(schema) => Self::Avro(Box::new(schema.reader(local)?)),
            Schema::Protobuf(schema) => Self::Protobuf(schema),
            Schema::Json(schema) => Self::Json(schema.as_ref(), local),
        })
    }

    const fn format(&self) -> MessageFormat {
        match self {
            Self::Avro(_) => MessageFormat::Avro,
            Self::Protobuf(_) => MessageFormat::Protobuf,
            Self::Json(..) => MessageFormat::Json,
        }
    }

    fn decode<'b>(&self, bytes: &'b [u8]) -> Result<Payload<'b>, String> {
        match self {
            Self::Avro(reader) => reader.decode(bytes).map(Payload::Value),
            Self::Protobuf(schema) => schema.decode(bytes).map(Payload::Value),
            Self::Json(None, _) => Ok(Payload::Text(bytes)),
            Self::Json(Some(schema), local) => {
                let mut value = parse(bytes)?;
                decode_connect_types(schema, &mut value, *local);
                Ok(Payload::Value(value))
            }
        }
    }
}

/// Unwraps JSON that has exactly a `schema` and a `payload`. Other JSON is not parsed here.
fn json(bytes: &[u8], local: LocalTimes) -> Result<Payload<'_>, String> {
    let first_key = bytes
        .trim_ascii_start()
        .strip_prefix(b"{")
        .unwrap_or_default()
        .trim_ascii_start();
    if !(first_key.starts_with(b"\"schema\"") || first_key.starts_with(b"\"payload\"")) {
        return Ok(Payload::Text(bytes));
    }
    let mut wrapper = parse(bytes)?;
    let is_schema = |schema: &Json| schema.is_null() || schema.is_object();
    let is_wrapper = wrapper.as_object().is_some_and(|object| {
        object.len() == 2 && object.contains_key("payload") && object.get("schema").is_some_and(is_schema)
    });
    if !is_wrapper {
        return Ok(Payload::Text(bytes));
    }
    let mut payload = wrapper["payload"].take();
    decode_connect_types(&wrapper["schema"], &mut payload, local);
    Ok(Payload::Value(payload))
}

fn parse(bytes: &[u8]) -> Result<Json, String> {
    Payload::Text(bytes).into_value()
}
