//! Values that YAML definitions and command-line options write in the same way.

use std::collections::BTreeMap;

use covey_state::Timestamp;
use schemars::JsonSchema;
use serde::Deserialize;

/// The value of a hyper-parameter.
#[derive(Debug, Clone, PartialEq, Deserialize, JsonSchema)]
#[serde(untagged, expecting = "expected a number or a string")]
pub enum ParameterValue {
    /// A number.
    Number(f64),
    /// A string.
    Text(String),
    /// A boolean, which only `is_unbalance` accepts.
    Flag(bool),
    /// No value, sent as the string `None`.
    Null,
}

/// Separates numeric from string hyper-parameters.
pub fn split_parameters(
    parameters: impl IntoIterator<Item = (String, ParameterValue)>,
) -> (BTreeMap<String, f64>, BTreeMap<String, String>) {
    let mut numbers = BTreeMap::new();
    let mut strings = BTreeMap::new();
    for (name, setting) in parameters {
        match setting {
            ParameterValue::Number(number) => drop(numbers.insert(name, number)),
            ParameterValue::Text(text) => drop(strings.insert(name, text)),
            ParameterValue::Flag(flag) if name == "is_unbalance" => {
                numbers.insert(name, f64::from(flag));
            }
            ParameterValue::Flag(flag) => drop(strings.insert(name, flag.to_string())),
            ParameterValue::Null => drop(strings.insert(name, "None".to_owned())),
        }
    }
    (numbers, strings)
}

/// Parses a timestamp option, in any notation that is accepted in data files.
pub fn parse_timestamp(text: &str) -> Result<Timestamp, String> {
    covey_files::parse_timestamp(text).map_err(|reason| format!("`{text}` {reason}"))
}
