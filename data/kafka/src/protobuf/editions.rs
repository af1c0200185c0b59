//! Expresses files of a Protobuf edition in proto3, because the compiler does not know editions.
//!
//! Two features affect decoding: whether an unset field is null, and whether a message is delimited like a group. Both can be set
//! for a file and for a field.

use prost::{DecodeError, Message};
use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

/// The values of `field_presence` and `message_encoding` that are not the defaults of an edition.
const IMPLICIT: i32 = 2;
const DELIMITED: i32 = 2;
/// The name under which a field's default passes the proto3 parser.
const DEFAULT_OPTION: &str = "edition_default";

/// The parts of a descriptor that hold features, which the descriptor types of `prost` drop.
#[derive(Clone, PartialEq, Message)]
struct FileFeatures {
    #[prost(message, repeated, tag = "4")]
    messages: Vec<MessageFeatures>,
    #[prost(message, optional, tag = "8")]
    options: Option<FileOptions>,
}

#[derive(Clone, PartialEq, Message)]
struct FileOptions {
    #[prost(message, optional, tag = "50")]
    features: Option<Features>,
}

#[derive(Clone, PartialEq, Message)]
struct MessageFeatures {
    #[prost(message, repeated, tag = "2")]
    fields: Vec<FieldFeatures>,
    #[prost(message, repeated, tag = "3")]
    nested: Vec<MessageFeatures>,
}

#[derive(Clone, PartialEq, Message)]
struct FieldFeatures {
    #[prost(message, optional, tag = "8")]
    options: Option<FieldOptions>,
}

#[derive(Clone, PartialEq, Message)]
struct FieldOptions {
    #[prost(message, optional, tag = "21")]
    features: Option<Features>,
}

#[derive(Clone, Copy, PartialEq, Message)]
struct Features {
    #[prost(int32, optional, tag = "1")]
    presence: Option<i32>,
    #[prost(int32, optional, tag = "5")]
    encoding: Option<i32>,
}

/// Rewrites the source of an edition so that it parses as proto3; `None` if it is not one.
pub(super) fn as_proto3(text: &str) -> Option<String> {
    let tokens = tokens(text);
    let ["edition", "=", _, rest @ ..] = tokens.as_slice() else {
        return None;
    };
    let mut rewritten = vec!["syntax = 'proto3'"];
    let mut rest = rest;
    while let [token, following @ ..] = rest {
        let is_first = matches!(rewritten.last(), Some(&(";" | "{" | "}")));
        let is_option = matches!(rewritten.last(), Some(&("[" | ",")));
        rest = match rest {
            // Reserved names are not quoted, and imports for options are new.
            ["reserved", ..] | ["import", "option", ..] if is_first => {
                &rest[rest
                    .iter()
                    .position(|token| *token == ";")
                    .map_or(rest.len(), |end| end + 1)..]
            }
            ["export" | "local", "message" | "enum", ..] if is_first => following,
            _ => {
                rewritten.push(if is_option && *token == "default" { DEFAULT_OPTION } else { token });
                following
            }
        };
    }
    Some(rewritten.join(" "))
}

/// Converts a file that was parsed from [`as_proto3`].
pub(super) fn lower_source(file: &mut FileDescriptorProto) {
    let options = file
        .options
        .as_ref()
        .map(|options| &options.uninterpreted_option[..]);
    let inherited = Features::from_options(options.unwrap_or_default());
    let features: Vec<MessageFeatures> = file.message_type.iter_mut().map(take_features).collect();
    lower(file, &features, inherited);
}

/// Converts a file that was decoded from these bytes, if it is of an edition.
pub(super) fn lower_descriptor(file: &mut FileDescriptorProto, bytes: &[u8]) -> Result<(), DecodeError> {
    if file.syntax() == "editions" {
        let FileFeatures { messages, options } = FileFeatures::decode(bytes)?;
        lower(
            file,
            &messages,
            options.and_then(|options| options.features).unwrap_or_default(),
        );
    }
    Ok(())
}

impl Features {
    /// Reads both `features.NAME = VALUE` and `features = { NAME: VALUE }`.
    fn from_options(options: &[UninterpretedOption]) -> Self {
        let mut features = Self::default();
        for option in options.iter().filter(|option| is_named(option, "features")) {
            let value = option
                .identifier_value
                .as_deref()
                .unwrap_or(option.aggregate_value());
            for word in tokens(value) {
                match word {
                    "IMPLICIT" => features.presence = Some(IMPLICIT),
                    "EXPLICIT" | "LEGACY_REQUIRED" => features.presence = Some(0),
                    "DELIMITED" => features.encoding = Some(DELIMITED),
                    "LENGTH_PREFIXED" => features.encoding = Some(0),
                    _ => {}
                }
            }
        }
        features
    }
}

fn is_named(option: &UninterpretedOption, name: &str) -> bool {
    option
        .name
        .first()
        .is_some_and(|part| part.name_part == name && !part.is_extension)
}

/// The features in the options of a parsed message. Also restores the defaults of its fields.
fn take_features(message: &mut DescriptorProto) -> MessageFeatures {
    let field = |field: &mut FieldDescriptorProto| {
        let options = field.options.take().unwrap_or_default().uninterpreted_option;
        let default = options.iter().find(|option| is_named(option, DEFAULT_OPTION));
        field.default_value = default.and_then(|option| default_text(option, field.r#type()));
        let features = Some(Features::from_options(&options));
        FieldFeatures {
            options: Some(FieldOptions { features }),
        }
    };
    MessageFeatures {
        fields: message.field.iter_mut().map(field).collect(),
        nested: message.nested_type.iter_mut().map(take_features).collect(),
    }
}

/// A default in the form that a descriptor has.
fn default_text(option: &UninterpretedOption, field_type: Type) -> Option<String> {
    let text = |bytes: &Vec<u8>| match field_type {
        Type::Bytes => bytes.escape_ascii().to_string(),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    };
    let texts = [
        option.identifier_value.clone(),
        option.positive_int_value.map(|number| number.to_string()),
        option.negative_int_value.map(|number| number.to_string()),
        option.double_value.map(|number| number.to_string()),
        option.string_value.as_ref().map(text),
    ];
    texts.into_iter().flatten().next()
}

fn lower(file: &mut FileDescriptorProto, features: &[MessageFeatures], inherited: Features) {
    file.syntax = Some("proto3".to_owned());
    for (message, features) in file.message_type.iter_mut().zip(features) {
        lower_message(message, features, inherited);
    }
}

fn lower_message(message: &mut DescriptorProto, features: &MessageFeatures, inherited: Features) {
    let mut map_entries = Vec::new();
    for (nested, features) in message.nested_type.iter_mut().zip(&features.nested) {
        let is_map_entry = nested.options.as_ref().is_some_and(|options| {
            options.map_entry()
                || options
                    .uninterpreted_option
                    .iter()
                    .any(|it| is_named(it, "map_entry"))
        });
        if is_map_entry {
            map_entries.push(nested.name().to_owned())
        } else {
            lower_message(nested, features, inherited)
        }
    }
    for (field, features) in message.field.iter_mut().zip(&features.fields) {
        let own = features
            .options
            .as_ref()
            .and_then(|options| options.features)
            .unwrap_or_default();
        if field.label() != Label::Repeated && own.presence.or(inherited.presence) != Some(IMPLICIT) {
            field.proto3_optional = Some(true);
        }
        let type_name = field.type_name().rsplit('.').next().unwrap_or_default();
        let is_message = !type_name.is_empty() && !map_entries.iter().any(|entry| entry == type_name);
        // The compiler ignores this type if the name turns out to be that of an enum.
        if is_message && own.encoding.or(inherited.encoding) == Some(DELIMITED) {
            field.set_type(Type::Group);
        }
    }
}

/// Splits a source into words, strings and punctuation, without its comments.
fn tokens(text: &str) -> Vec<&str> {
    let is_word = |character: char| character.is_alphanumeric() || "_.+-".contains(character);
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next() {
        let after = |end: &str| rest[2..].find(end).map_or(rest.len(), |at| 2 + at + end.len());
        let (length, is_comment) = match first {
            '/' if rest.starts_with("//") => (after("\n"), true),
            '/' if rest.starts_with("/*") => (after("*/"), true),
            '"' | '\'' => (string_length(rest, first), false),
            _ if is_word(first) => (rest.find(|it| !is_word(it)).unwrap_or(rest.len()), false),
            _ => (first.len_utf8(), false),
        };
        if !is_comment {
            tokens.push(&rest[..length]);
        }
        rest = rest[length..].trim_start();
    }
    tokens
}

/// The length of the string literal with which a text begins.
fn string_length(text: &str, quote: char) -> usize {
    let mut is_escaped = false;
    for (at, character) in text.char_indices().skip(1) {
        if character == quote && !is_escaped {
            return at + 1;
        }
        is_escaped = character == '\\' && !is_escaped;
    }
    text.len()
}
