//! Estimates the memory of a decoded message from its encoded bytes and the descriptors of the API.
//!
//! The encoded length is not enough: a null takes two bytes on the wire, and at least 24 in a list.

use std::collections::{BTreeMap, HashMap};
use std::sync::LazyLock;

use covey_proto::{BOXED, FILE_DESCRIPTOR_SET};
use prost::Message as _;
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

/// The size of a field in a decoded message, such as a string, list or `oneof`, plus 50% because lists grow by doubling.
const FIELD_BYTES: u64 = 32 + 16;
/// The allocation overhead of a string or list.
const BLOCK_BYTES: u64 = 16;
/// Bytes of a number in a list that grows by doubling. A list may have one number for each byte on the wire.
const NUMBER_BYTES: u64 = 16;
/// Maps store entries in nodes of eleven, which may be half empty. These are the costs of the first and later entries, in
/// entries.
const FIRST_ENTRY: u64 = 7;
const NEXT_ENTRY: u64 = 2;
/// The maximum nesting depth, which matches the decoder's.
const DEPTH_MAX: usize = 100;

/// All methods of the API.
pub(super) static SHAPES: LazyLock<Shapes> = LazyLock::new(|| {
    let described = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET);
    Shapes::from_descriptors(&described.expect("the build produces a valid descriptor set"))
});

/// The methods, and the types of their request messages.
#[derive(Debug, Default)]
pub(super) struct Shapes {
    methods: HashMap<String, (usize, bool)>,
    messages: Vec<Shape>,
}

/// A message type.
#[derive(Debug, Default)]
struct Shape {
    /// The bytes of a message without the content of its fields.
    bytes: u64,
    /// The fields that are messages or lists of numbers, by field number.
    fields: Vec<(u32, Content)>,
}

/// The content of a field.
#[derive(Debug, Clone, Copy)]
enum Content {
    /// A message of the type with this index.
    Message(usize),
    /// A map entry of the type with this index.
    Entry(usize),
    /// Numbers, which may be packed.
    Numbers,
}

/// A method of the API.
#[derive(Debug, Clone, Copy)]
pub(super) struct Method {
    shapes: &'static Shapes,
    input_type: usize,
    /// Whether the client sends a stream of messages.
    pub(super) is_stream: bool,
}

impl Method {
    /// An upper bound for the memory of the decoded message.
    pub(super) fn decoded_size(self, message: &[u8]) -> u64 {
        self.shapes.decoded_size(self.input_type, message, 0)
    }
}

impl Shapes {
    /// Looks up a method by request path.
    pub(super) fn method(&'static self, name: &str) -> Option<Method> {
        let (input_type, is_stream) = *self.methods.get(name)?;
        Some(Method {
            shapes: self,
            input_type,
            is_stream,
        })
    }

    fn from_descriptors(descriptors: &FileDescriptorSet) -> Self {
        let mut messages = Messages::new();
        for file in &descriptors.file {
            collect(&format!(".{}", file.package()), &file.message_type, &mut messages);
        }
        let positions: HashMap<&str, usize> = messages.keys().map(String::as_str).zip(0..).collect();
        let mut shapes = Self {
            methods: HashMap::new(),
            messages: messages
                .values()
                .map(|message| Shape::from_descriptor(message, &messages, &positions))
                .collect(),
        };
        for file in &descriptors.file {
            for service in &file.service {
                for method in &service.method {
                    let name = format!("{}.{}/{}", file.package(), service.name(), method.name());
                    if let Some(input_type) = positions.get(method.input_type()) {
                        shapes
                            .methods
                            .insert(name, (*input_type, method.client_streaming()));
                    }
                }
            }
        }
        shapes
    }

    fn decoded_size(&self, shape: usize, mut message: &[u8], depth: usize) -> u64 {
        let shape = &self.messages[shape];
        let mut size = shape.bytes;
        let mut last = 0;
        while let Some((number, content)) = next_field(&mut message) {
            let known = shape.fields.iter().find(|(known, _)| *known == number);
            let inner = |inner: usize, content| self.decoded_size(inner, content, depth + 1);
            size += match (known.map(|(_, known)| *known), content) {
                (Some(Content::Message(type_index)), Some(content)) if depth < DEPTH_MAX => {
                    inner(type_index, content)
                }
                (Some(Content::Entry(type_index)), Some(content)) if depth < DEPTH_MAX => {
                    let entries = if last == number { NEXT_ENTRY } else { FIRST_ENTRY };
                    inner(type_index, content) + entries * self.messages[type_index].bytes
                }
                (Some(Content::Numbers), Some(content)) => NUMBER_BYTES * content.len() as u64,
                (Some(Content::Numbers), None) => NUMBER_BYTES,
                (_, Some(content)) => BLOCK_BYTES + content.len() as u64,
                (_, None) => 0,
            };
            last = number;
        }
        size
    }
}

/// The message types by their full names.
type Messages<'a> = BTreeMap<String, &'a DescriptorProto>;

impl Shape {
    fn from_descriptor(
        message: &DescriptorProto,
        messages: &Messages<'_>,
        positions: &HashMap<&str, usize>,
    ) -> Self {
        let is_entry = |name: &str| {
            let options = messages.get(name).and_then(|message| message.options.as_ref());
            options.is_some_and(|options| options.map_entry())
        };
        let content = |field: &FieldDescriptorProto| match field.r#type() {
            Type::Message => {
                let type_index = positions.get(field.type_name()).copied()?;
                Some(if is_entry(field.type_name()) {
                    Content::Entry(type_index)
                } else {
                    Content::Message(type_index)
                })
            }
            Type::String | Type::Bytes | Type::Group => None,
            _ => (field.label() == Label::Repeated).then_some(Content::Numbers),
        };
        let number = |field: &FieldDescriptorProto| u32::try_from(field.number()).unwrap_or(0);
        let fields = message.field.iter();
        Self {
            bytes: inline_size(message, messages, &mut Vec::new()),
            fields: fields
                .filter_map(|field| Some((number(field), content(field)?)))
                .collect(),
        }
    }
}

/// The inline size of a message. A singular message field counts even if it is unset, unless it is boxed or recursive. `ancestors`
/// lists the enclosing types.
fn inline_size<'a>(
    message: &'a DescriptorProto,
    messages: &Messages<'a>,
    ancestors: &mut Vec<&'a str>,
) -> u64 {
    let mut choices = vec![0; message.oneof_decl.len()];
    let mut bytes = 0;
    for field in &message.field {
        let is_boxed = BOXED.contains(&format!("{}.{}", message.name(), field.name()).as_str());
        let is_inline = field.r#type() == Type::Message && field.label() != Label::Repeated && !is_boxed;
        let mut field_bytes = FIELD_BYTES;
        if is_inline
            && !ancestors.contains(&field.type_name())
            && let Some(inner) = messages.get(field.type_name())
        {
            ancestors.push(field.type_name());
            field_bytes += inline_size(inner, messages, ancestors);
            ancestors.pop();
        }
        let choice = field.oneof_index.and_then(|index| usize::try_from(index).ok());
        match choice.and_then(|choice| choices.get_mut(choice)) {
            // The fields of a `oneof` share storage.
            Some(largest) => *largest = field_bytes.max(*largest),
            None => bytes += field_bytes,
        }
    }
    bytes + choices.iter().sum::<u64>()
}

/// Collects the message types, including nested ones, by their full names.
fn collect<'a>(scope: &str, declared: &'a [DescriptorProto], messages: &mut Messages<'a>) {
    for message in declared {
        let name = format!("{scope}.{}", message.name());
        collect(&name, &message.nested_type, messages);
        messages.insert(name, message);
    }
}

/// The number of the next field, and its content if the field has a length. `None` at the end, or if the message is invalid.
fn next_field<'a>(message: &mut &'a [u8]) -> Option<(u32, Option<&'a [u8]>)> {
    let key = varint(message)?;
    let number = u32::try_from(key >> 3).ok()?;
    let fixed = match key & 7 {
        0 => {
            varint(message)?;
            return Some((number, None));
        }
        1 => 8,
        2 => {
            let length = usize::try_from(varint(message)?).ok()?;
            let (content, rest) = message.split_at_checked(length)?;
            *message = rest;
            return Some((number, Some(content)));
        }
        5 => 4,
        _ => return None,
    };
    *message = message.get(fixed..)?;
    Some((number, None))
}

fn varint(message: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (byte, rest) = message.split_first()?;
        *message = rest;
        value |= u64::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use covey_proto::inference::model_infer_request::InferInputTensor;
    use covey_proto::inference::{InferParameter, ModelInferRequest};
    use covey_proto::v1;

    use super::*;

    fn estimate(method: &str, message: &impl prost::Message) -> u64 {
        SHAPES
            .method(method)
            .unwrap()
            .decoded_size(&message.encode_to_vec())
    }

    #[test]
    fn value_estimate_is_independent_of_wire_size() {
        let kinds = [
            None,
            Some(v1::value::Kind::BoolValue(true)),
            Some(v1::value::Kind::Float64Value(0.5)),
            Some(v1::value::Kind::StringValue("x".repeat(100))),
        ];
        for kind in kinds {
            let text = if matches!(kind, Some(v1::value::Kind::StringValue(_))) { 100 } else { 0 };
            let values = vec![v1::Value { kind }; 1_000];
            let column = v1::TableColumn {
                name: "x".to_owned(),
                values,
            };
            let request = v1::GetOnlineFeaturesRequest {
                entities: Some(v1::Table {
                    columns: vec![column],
                    ..v1::Table::default()
                }),
                ..v1::GetOnlineFeaturesRequest::default()
            };
            let found = estimate("covey.v1.Features/GetOnlineFeatures", &request);
            let minimum = 1_000 * (size_of::<v1::Value>() as u64 + text);
            assert!((minimum..4 * minimum).contains(&found), "{found} for {minimum}");
        }
    }

    #[test]
    fn packed_numbers_are_estimated_above_their_wire_size() {
        let request = v1::GetOnlineFeaturesRequest {
            as_of_micros: vec![1; 1_000],
            ..v1::GetOnlineFeaturesRequest::default()
        };
        assert!(estimate("covey.v1.Features/GetOnlineFeatures", &request) >= 8_000);
    }

    #[test]
    fn empty_messages_are_estimated_at_their_in_memory_size() {
        let infer = "inference.GRPCInferenceService/ModelInfer";
        let count = 1_000;
        let tensor = InferInputTensor::default();
        let mut request = ModelInferRequest {
            inputs: vec![tensor; count],
            ..ModelInferRequest::default()
        };
        let minimum = count * size_of::<InferInputTensor>();
        assert!(estimate(infer, &request) >= minimum as u64, "{minimum}");
        for input in &mut request.inputs {
            input.parameters = [(String::new(), InferParameter::default())].into();
        }
        let block = 11 * size_of::<(String, InferParameter)>();
        let minimum = minimum + count * block;
        assert!(estimate(infer, &request) >= minimum as u64, "{minimum}");
    }

    #[test]
    fn unpacked_numbers_are_estimated_like_packed_ones() {
        let one = v1::GetOnlineFeaturesRequest {
            as_of_micros: vec![1],
            ..v1::GetOnlineFeaturesRequest::default()
        };
        // In the unpacked encoding, the field tag precedes each number.
        let key = one.encode_to_vec()[0] & !7;
        let method = SHAPES.method("covey.v1.Features/GetOnlineFeatures").unwrap();
        assert!(method.decoded_size(&[key, 1].repeat(1_000)) >= 8_000);
    }

    #[test]
    fn malformed_message_is_estimated_up_to_the_error() {
        let method = SHAPES.method("covey.v1.Features/Push").unwrap();
        assert!(!method.is_stream && SHAPES.method("covey.v1.Features/PushStream").unwrap().is_stream);
        for bytes in [&[0xff; 40][..], &[0x12, 0xff], &[0x0a, 0x05, 0x01]] {
            assert!(method.decoded_size(bytes) < 10_000);
        }
        assert!(SHAPES.method("covey.v1.Features/MadeUp").is_none());
    }
}
