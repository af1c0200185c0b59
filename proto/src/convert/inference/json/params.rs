//! Parameters in JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::convert::inference::parameters::{Parameters, to_json};
use crate::inference::InferParameter;
use crate::inference::infer_parameter::ParameterChoice;

/// Parameters by name.
pub(super) type JsonParameters = BTreeMap<String, Parameter>;

/// The maximum length of a list.
const ITEMS_MAX: usize = 1_024;

/// A parameter value. The protocol has no lists, but a model's parameter may be one. Objects, and longer or nested lists, are
/// skipped: parsing them would take many times their size in memory.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Parameter {
    Scalar(ParameterChoice),
    List(Vec<ParameterChoice>),
    Null,
    Skipped,
}

/// Each parameter that is not null, as JSON text. A skipped one is empty, which a model that declares it rejects.
pub(super) fn to_json_texts(parsed: Option<&JsonParameters>) -> BTreeMap<String, String> {
    let text = |(name, parameter): (&String, &Parameter)| {
        let text = match parameter {
            Parameter::Scalar(choice) => to_json(choice).to_string(),
            Parameter::List(items) => items
                .iter()
                .map(to_json)
                .collect::<serde_json::Value>()
                .to_string(),
            Parameter::Skipped => String::new(),
            Parameter::Null => return None,
        };
        Some((name.clone(), text))
    };
    parsed.into_iter().flatten().filter_map(text).collect()
}

/// Converts to gRPC parameters, dropping unsupported types.
pub(super) fn to_grpc_parameters(parsed: Option<JsonParameters>) -> Parameters {
    let parameter = |(name, parameter): (String, Parameter)| {
        let Parameter::Scalar(choice) = parameter else {
            return None;
        };
        let parameter_choice = Some(choice);
        Some((name, InferParameter { parameter_choice }))
    };
    parsed
        .unwrap_or_default()
        .into_iter()
        .filter_map(parameter)
        .collect()
}

impl<'de> Deserialize<'de> for Parameter {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ParameterVisitor)
    }
}

struct ParameterVisitor;

impl<'de> Visitor<'de> for ParameterVisitor {
    type Value = Parameter;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a parameter")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(Parameter::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Self::Value, E> {
        Ok(Parameter::Scalar(ParameterChoice::BoolParam(flag)))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Parameter::Scalar(ParameterChoice::Int64Param(number)))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
        let small = i64::try_from(number).map(ParameterChoice::Int64Param);
        Ok(Parameter::Scalar(
            small.unwrap_or(ParameterChoice::Uint64Param(number)),
        ))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Self::Value, E> {
        Ok(Parameter::Scalar(ParameterChoice::DoubleParam(number)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Parameter::Scalar(ParameterChoice::StringParam(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        let mut list = Vec::new();
        while let Some(item) = items.next_element()? {
            match item {
                Parameter::Scalar(choice) if list.len() < ITEMS_MAX => list.push(choice),
                _ => {
                    while items.next_element::<IgnoredAny>()?.is_some() {}
                    return Ok(Parameter::Skipped);
                }
            }
        }
        Ok(Parameter::List(list))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        while fields.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(Parameter::Skipped)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_model_receives_a_list_and_objects_are_skipped() {
        let json = r#"{"a": true, "b": -1, "c": 18446744073709551615, "d": 0.5, "e": "x", "f": null, "g": [{"h": 1}], "i": {"j": []}, "k": [1, "x"]}"#;
        let parsed: JsonParameters = serde_json::from_str(json).unwrap();
        assert_eq!(parsed["g"], Parameter::Skipped);
        let texts = to_json_texts(Some(&parsed));
        assert_eq!(
            [&texts["d"], &texts["e"], &texts["i"], &texts["k"]],
            ["0.5", "\"x\"", "", "[1,\"x\"]"]
        );
        let parameters = to_grpc_parameters(Some(parsed));
        let names: Vec<&str> = parameters.keys().map(String::as_str).collect();
        assert_eq!(names, ["a", "b", "c", "d", "e"]);
        let large = &parameters["c"].parameter_choice;
        assert_eq!(large, &Some(ParameterChoice::Uint64Param(u64::MAX)));
    }
}
