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
    Shapes::of(&described.expect("the build produces a valid descriptor set"))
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
    takes: usize,
    /// Whether the client sends a stream of messages.
    pub(super) is_stream: bool,
}

impl Method {
    /// An upper bound for the memory of the decoded message.
    pub(super) fn weigh(self, message: &[u8]) -> u64 {
        self.shapes.weigh(self.takes, message, 0)
    }
}

impl Shapes {
    /// Looks up a method by request path.
    pub(super) fn method(&'static self, name: &str) -> Option<Method> {
        let (takes, is_stream) = *self.methods.get(name)?;
        Some(Method {
            shapes: self,
            takes,
            is_stream,
        })
    }

    fn of(described: &FileDescriptorSet) -> Self {
        let mut messages = Messages::new();
        for file in &described.file {
            collect(&format!(".{}", file.package()), &file.message_type, &mut messages);
        }
        let positions: HashMap<&str, usize> = messages.keys().map(String::as_str).zip(0..).collect();
        let mut shapes = Self {
            methods: HashMap::new(),
            messages: messages
                .values()
                .map(|message| Shape::of(message, (&messages, &positions)))
                .collect(),
        };
        for file in &described.file {
            for service in &file.service {
                for method in &service.method {
                    let name = format!("{}.{}/{}", file.package(), service.name(), method.name());
                    if let Some(takes) = positions.get(method.input_type()) {
                        shapes.methods.insert(name, (*takes, method.client_streaming()));
                    }
                }
            }
        }
        shapes
    }

    fn weigh(&self, shape: usize, mut message: &[u8], depth: usize) -> u64 {
        let shape = &self.messages[shape];
        let (mut weight, mut last) = (shape.bytes, 0);
        while let Some((number, content)) = next_field(&mut message) {
            let known = shape.fields.iter().find(|(known, _)| *known == number);
            let inner = |inner: usize, content| self.weigh(inner, content, depth + 1);
            weight += match (known.map(|(_, known)| *known), content) {
                (Some(Content::Message(of)), Some(content)) if depth < DEPTH_MAX => inner(of, content),
                (Some(Content::Entry(of)), Some(content)) if depth < DEPTH_MAX => {
                    let entries = if last == number { NEXT_ENTRY } else { FIRST_ENTRY };
                    inner(of, content) + entries * self.messages[of].bytes
                }
                (Some(Content::Numbers), Some(content)) => NUMBER_BYTES * content.len() as u64,
                (Some(Content::Numbers), None) => NUMBER_BYTES,
                (_, Some(content)) => BLOCK_BYTES + content.len() as u64,
                (_, None) => 0,
            };
            last = number;
        }
        weight
    }
}

/// The message types by their full names.
type Messages<'a> = BTreeMap<String, &'a DescriptorProto>;

impl Shape {
    fn of(message: &DescriptorProto, (messages, positions): (&Messages<'_>, &HashMap<&str, usize>)) -> Self {
        let is_entry = |name: &str| {
            let options = messages.get(name).and_then(|message| message.options.as_ref());
            options.is_some_and(|options| options.map_entry())
        };
        let content = |field: &FieldDescriptorProto| match field.r#type() {
            Type::Message => {
                let of = positions.get(field.type_name()).copied()?;
                Some(match is_entry(field.type_name()) {
                    true => Content::Entry(of),
                    false => Content::Message(of),
                })
            }
            Type::String | Type::Bytes | Type::Group => None,
            _ => (field.label() == Label::Repeated).then_some(Content::Numbers),
        };
        let number = |field: &FieldDescriptorProto| u32::try_from(field.number()).unwrap_or(0);
        let fields = message.field.iter();
        Self {
            bytes: bytes_of(message, messages, &mut Vec::new()),
            fields: fields
                .filter_map(|field| Some((number(field), content(field)?)))
                .collect(),
        }
    }
}

/// The inline size of a message. A singular message field counts even if it is unset, unless it is boxed or recursive. `around`
/// lists the enclosing types.
fn bytes_of<'a>(message: &'a DescriptorProto, messages: &Messages<'a>, around: &mut Vec<&'a str>) -> u64 {
    let mut choices = vec![0; message.oneof_decl.len()];
    let mut bytes = 0;
    for field in &message.field {
        let is_boxed = BOXED.contains(&format!("{}.{}", message.name(), field.name()).as_str());
        let is_inside = field.r#type() == Type::Message && field.label() != Label::Repeated && !is_boxed;
        let mut of_field = FIELD_BYTES;
        if is_inside
            && !around.contains(&field.type_name())
            && let Some(inner) = messages.get(field.type_name())
        {
            around.push(field.type_name());
            of_field += bytes_of(inner, messages, around);
            around.pop();
        }
        let choice = field.oneof_index.and_then(|index| usize::try_from(index).ok());
        match choice.and_then(|choice| choices.get_mut(choice)) {
            // The fields of a `oneof` share storage.
            Some(largest) => *largest = of_field.max(*largest),
            None => bytes += of_field,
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

    fn weight(method: &str, message: &impl prost::Message) -> u64 {
        SHAPES.method(method).unwrap().weigh(&message.encode_to_vec())
    }

    #[test]
    fn values_weigh_what_a_list_of_them_takes_whatever_they_take_on_the_wire() {
        let kinds = [
            None,
            Some(v1::value::Kind::BoolValue(true)),
            Some(v1::value::Kind::Float64Value(0.5)),
            Some(v1::value::Kind::StringValue("x".repeat(100))),
        ];
        for kind in kinds {
            let text = if matches!(kind, Some(v1::value::Kind::StringValue(_))) {
                100
            } else {
                0
            };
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
            let found = weight("covey.v1.Features/GetOnlineFeatures", &request);
            let least = 1_000 * (size_of::<v1::Value>() as u64 + text);
            assert!((least..4 * least).contains(&found), "{found} for {least}");
        }
    }

    #[test]
    fn packed_numbers_weigh_more_than_their_bytes() {
        let request = v1::GetOnlineFeaturesRequest {
            as_of_micros: vec![1; 1_000],
            ..v1::GetOnlineFeaturesRequest::default()
        };
        assert!(weight("covey.v1.Features/GetOnlineFeatures", &request) >= 8_000);
    }

    #[test]
    fn empty_messages_weigh_what_they_take_although_they_are_next_to_nothing_on_the_wire() {
        let (infer, count) = ("inference.GRPCInferenceService/ModelInfer", 1_000);
        let tensor = InferInputTensor::default();
        let mut request = ModelInferRequest {
            inputs: vec![tensor; count],
            ..ModelInferRequest::default()
        };
        let least = count * size_of::<InferInputTensor>();
        assert!(weight(infer, &request) >= least as u64, "{least}");
        for input in &mut request.inputs {
            input.parameters = [(String::new(), InferParameter::default())].into();
        }
        let block = 11 * size_of::<(String, InferParameter)>();
        let least = least + count * block;
        assert!(weight(infer, &request) >= least as u64, "{least}");
    }

    #[test]
    fn numbers_weigh_the_same_if_a_client_does_not_pack_them() {
        let one = v1::GetOnlineFeaturesRequest {
            as_of_micros: vec![1],
            ..v1::GetOnlineFeaturesRequest::default()
        };
        // In the unpacked encoding, the field tag precedes each number.
        let key = one.encode_to_vec()[0] & !7;
        let method = SHAPES.method("covey.v1.Features/GetOnlineFeatures").unwrap();
        assert!(method.weigh(&[key, 1].repeat(1_000)) >= 8_000);
    }

    #[test]
    fn bytes_that_are_no_message_are_weighed_as_far_as_they_make_sense() {
        let method = SHAPES.method("covey.v1.Features/Push").unwrap();
        assert!(!method.is_stream && SHAPES.method("covey.v1.Features/PushStream").unwrap().is_stream);
        for bytes in [&[0xff; 40][..], &[0x12, 0xff], &[0x0a, 0x05, 0x01]] {
            assert!(method.weigh(bytes) < 10_000);
        }
        assert!(SHAPES.method("covey.v1.Features/MadeUp").is_none());
    }
}
