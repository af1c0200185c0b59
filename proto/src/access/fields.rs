//! Reads single fields from encoded messages, by their paths.
//!
//! It uses the decoder's own functions, so that both always interpret a message the same way.

use std::collections::BTreeMap;

use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorSet};

use crate::FILE_DESCRIPTOR_SET;

/// A message that cannot be decoded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the request cannot be decoded: {0}")]
pub struct Malformed(pub(super) String);

impl From<prost::DecodeError> for Malformed {
    fn from(error: prost::DecodeError) -> Self {
        Self(error.to_string())
    }
}

/// The API's message descriptors and each call's input and output type.
pub(super) struct Messages {
    messages: BTreeMap<String, DescriptorProto>,
    call_types: BTreeMap<String, [String; 2]>,
}

impl Messages {
    /// Loads the embedded descriptor set.
    pub(super) fn load() -> Self {
        let set = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET)
            .expect("the build script encodes a valid descriptor set");
        let mut messages = BTreeMap::new();
        let mut call_types = BTreeMap::new();
        for file in set.file {
            let package = file.package().to_owned();
            for service in &file.service {
                for method in &service.method {
                    let name = format!("{package}.{}/{}", service.name(), method.name());
                    call_types.insert(
                        name,
                        [method.input_type(), method.output_type()].map(str::to_owned),
                    );
                }
            }
            collect(&format!(".{package}"), file.message_type, &mut messages);
        }
        Self { messages, call_types }
    }

    /// The message with this full name.
    pub(super) fn get(&self, name: &str) -> Option<&DescriptorProto> {
        self.messages.get(name)
    }

    /// The full names of a call's input and output type.
    pub(super) fn types(&self, call: &str) -> Option<[&str; 2]> {
        Some(self.call_types.get(call)?.each_ref().map(String::as_str))
    }

    /// The field numbers along a path in a call's input message. `None` if the path does not lead to a string or message.
    pub(super) fn numbers(&self, call: &str, path: &str) -> Option<Vec<u32>> {
        let [mut message, _] = self.types(call)?;
        let mut numbers = Vec::new();
        let mut parts = path.split('.').peekable();
        while let Some(part) = parts.next() {
            let fields = &self.messages.get(message)?.field;
            let field = fields.iter().find(|field| field.name() == part)?;
            numbers.push(u32::try_from(field.number()).ok()?);
            match field.r#type() {
                Type::Message => message = field.type_name.as_deref()?,
                Type::String if parts.peek().is_none() => {}
                _ => return None,
            }
        }
        Some(numbers)
    }
}

/// Collects the messages, nested ones included, by their full names.
fn collect(scope: &str, declared: Vec<DescriptorProto>, messages: &mut BTreeMap<String, DescriptorProto>) {
    for mut message in declared {
        let name = format!("{scope}.{}", message.name());
        collect(&name, std::mem::take(&mut message.nested_type), messages);
        messages.insert(name, message);
    }
}

/// Every value at the path, in wire order. The decoder keeps the last value of a singular field and merges duplicate messages.
pub(super) fn values_at<'m>(message: &'m [u8], path: &[u32]) -> Result<Vec<&'m [u8]>, Malformed> {
    let mut values = vec![message];
    for number in path {
        let mut inner = Vec::new();
        for message in values {
            gather(message, *number, &mut inner)?;
        }
        values = inner;
    }
    Ok(values)
}

fn gather<'m>(mut message: &'m [u8], field_number: u32, values: &mut Vec<&'m [u8]>) -> Result<(), Malformed> {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message)?;
        if number != field_number || wire_type != WireType::LengthDelimited {
            skip_field(wire_type, number, &mut message, DecodeContext::default())?;
            continue;
        }
        values.push(take_content(&mut message, number)?);
    }
    Ok(())
}

/// Consumes the length and the content of field `number` from the front of `message`.
pub(super) fn take_content<'m>(message: &mut &'m [u8], number: u32) -> Result<&'m [u8], Malformed> {
    let length = usize::try_from(decode_varint(message)?).unwrap_or(usize::MAX);
    let too_short = || Malformed(format!("field {number} extends past the end of the message"));
    let (content, rest) = message.split_at_checked(length).ok_or_else(too_short)?;
    *message = rest;
    Ok(content)
}
