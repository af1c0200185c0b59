//! Field-level differences between two versions of a definition, for `covey plan` and audit records.

mod definition;
mod display;

use std::collections::{BTreeMap, BTreeSet};

use covey_state::governance::audit::Definition;
use covey_state::time_span::{format_time_span, format_timestamp};
use prost::Message;
use prost_reflect::{DynamicMessage, FieldDescriptor, Value};

pub use self::display::{add_summary, line};
use crate::json::SCHEMA;
use crate::v1;

/// The fields that hold a point in time. Any other field in microseconds holds a duration.
const TIMESTAMPS: [&str; 4] = ["from_micros", "until_micros", "start_at_micros", "as_of_micros"];

/// The fields whose values differ, by path. All fields of a version that does not exist are unset.
pub fn changes(versions: [Option<Definition>; 2]) -> Vec<v1::FieldChange> {
    let [before, after] = versions.map(|it| it.map(definition::flatten).unwrap_or_default());
    let (before, after) = (before.compared_with(&after), after.compared_with(&before));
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

/// A flattened message. The keys are paths.
#[derive(Default)]
struct Fields {
    /// The set fields as text.
    values: BTreeMap<String, String>,
    /// The nested messages, and whether each has no set field.
    messages: BTreeMap<String, bool>,
    /// The keys of each list's items, in order.
    lists: BTreeMap<String, Vec<String>>,
}

impl Fields {
    fn with(mut self, derived: impl IntoIterator<Item = (String, String)>) -> Self {
        self.values.extend(derived);
        self
    }

    /// The values, and what else can differ: the empty messages that `other` lacks, and the order of the items that it has too.
    fn compared_with(&self, other: &Self) -> BTreeMap<String, String> {
        let mut values = self.values.clone();
        for (path, is_empty) in &self.messages {
            if *is_empty && !other.messages.contains_key(path) {
                values.insert(path.clone(), "{}".to_owned());
            }
        }
        for (path, keys) in &self.lists {
            let theirs: BTreeSet<&String> = other.lists.get(path).into_iter().flatten().collect();
            let shared: Vec<&str> = keys
                .iter()
                .filter(|key| theirs.contains(key))
                .map(String::as_str)
                .collect();
            values.insert(format!("{path}.order"), shared.join(", "));
        }
        values
    }
}

/// Flattens a message of the type `covey.v1.<name>`. List items are identified by their name if they have one.
fn fields(name: &str, message: &impl Message) -> Fields {
    let descriptor = SCHEMA
        .get_message_by_name(&format!("covey.v1.{name}"))
        .expect("the type is in the API");
    let message = DynamicMessage::decode(descriptor, message.encode_to_vec().as_slice());
    let mut fields = Fields::default();
    add_message("", &message.expect("the message is of that type"), &mut fields);
    fields
}

fn add_message(prefix: &str, message: &DynamicMessage, fields: &mut Fields) {
    // The name of the definition or of a list item identifies it.
    let is_identified = prefix.is_empty() || prefix.ends_with("].");
    for (field, value) in message
        .fields()
        .filter(|(field, _)| !is_identified || field.name() != "name")
    {
        let path = format!("{prefix}{}", field.name().trim_end_matches("_micros"));
        add_value(path, (&field, value), fields);
    }
}

fn add_value(path: String, (field, value): (&FieldDescriptor, &Value), fields: &mut Fields) {
    match value {
        Value::Message(message) => {
            let count = fields.values.len() + fields.messages.len();
            add_message(&format!("{path}."), message, fields);
            let is_empty = count == fields.values.len() + fields.messages.len();
            fields.messages.insert(path, is_empty);
        }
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
                fields.lists.entry(path.clone()).or_default().push(key);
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
        _ => drop(fields.values.insert(path, text(field, value))),
    }
}

fn text(field: &FieldDescriptor, value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::I64(micros) if TIMESTAMPS.contains(&field.name()) => format_timestamp(*micros),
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
    let value = kind.as_enum()?.get_value(number)?;
    let default = kind.as_enum()?.default_value();
    let prefix = default.name().strip_suffix("UNSPECIFIED").unwrap_or_default();
    Some(value.name().trim_start_matches(prefix).to_lowercase())
}
