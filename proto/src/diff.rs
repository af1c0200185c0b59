//! Field-level differences between two messages of the same type, for `covey plan`.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::window::format_time_span;
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Value};

use crate::json::SCHEMA;
use crate::v1;

/// The set fields of a message as text, by path.
pub type Fields = BTreeMap<String, String>;

/// Flattens a message of the type `covey.v1.<name>`. List items are identified by their name if they have one.
///
/// # Panics
/// If the message is not of that type.
pub fn fields(name: &str, message: &impl Message) -> Fields {
    let descriptor = SCHEMA
        .get_message_by_name(&format!("covey.v1.{name}"))
        .expect("the type is in the API");
    let message = DynamicMessage::decode(descriptor, message.encode_to_vec().as_slice());
    let mut fields = Fields::new();
    add_message("", &message.expect("the message is of that type"), &mut fields);
    fields
}

/// The fields whose values differ.
pub fn changes(before: &Fields, after: &Fields) -> Vec<v1::FieldChange> {
    let paths: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let change = |path: &String| v1::FieldChange {
        field: path.clone(),
        before: before.get(path).cloned().unwrap_or_default(),
        after: after.get(path).cloned().unwrap_or_default(),
    };
    paths
        .into_iter()
        .map(change)
        .filter(|it| it.before != it.after)
        .collect()
}

fn add_message(prefix: &str, message: &DynamicMessage, fields: &mut Fields) {
    for (field, value) in message.fields().filter(|(field, _)| field.name() != "name") {
        let path = format!("{prefix}{}", field.name().trim_end_matches("_micros"));
        add_value(path, (&field, value), fields);
    }
}

fn add_value(path: String, (field, value): (&FieldDescriptor, &Value), fields: &mut Fields) {
    match value {
        Value::Message(message) => add_message(&format!("{path}."), message, fields),
        Value::List(items) if field.kind().as_message().is_some() => {
            for (index, item) in items.iter().enumerate() {
                let name = item
                    .as_message()
                    .and_then(|message| message.get_field_by_name("name"));
                let name = name
                    .as_deref()
                    .and_then(Value::as_str)
                    .filter(|name| !name.is_empty());
                let key = name.map_or_else(|| index.to_string(), str::to_owned);
                add_value(format!("{path}[{key}]"), (field, item), fields);
            }
        }
        Value::Map(entries) => {
            for (key, item) in entries {
                add_value(
                    format!("{path}[{}]", text(field, &key.clone().into())),
                    (field, item),
                    fields,
                );
            }
        }
        _ => drop(fields.insert(path, text(field, value))),
    }
}

fn text(field: &FieldDescriptor, value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::I64(micros) if field.name().ends_with("_micros") => format_time_span(*micros),
        Value::List(items) => items
            .iter()
            .map(|item| text(field, item))
            .collect::<Vec<_>>()
            .join(", "),
        Value::EnumNumber(number) => enum_name(field, *number).unwrap_or_else(|| number.to_string()),
        other => other.to_string(),
    }
}

/// An enum value without the prefix that all values of its type share.
fn enum_name(field: &FieldDescriptor, number: i32) -> Option<String> {
    let kind = field.kind();
    let (value, default) = (
        kind.as_enum()?.get_value(number)?,
        kind.as_enum()?.default_value(),
    );
    let prefix = default.name().strip_suffix("UNSPECIFIED").unwrap_or_default();
    Some(value.name().trim_start_matches(prefix).to_lowercase())
}
