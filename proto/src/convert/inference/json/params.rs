//! Parameters in JSON.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, IgnoredAny, MapAccess, SeqAccess, Visitor};

use crate::convert::inference::parameters::Parameters;
use crate::inference::InferParameter;
use crate::inference::infer_parameter::ParameterChoice;

/// Parameters by name.
pub(super) type JsonParameters = BTreeMap<String, Parameter>;

/// A parameter value. The protocol has no list or object parameters, so these are skipped: parsing them would take many times
/// their size in memory.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Parameter(Option<ParameterChoice>);

/// Converts to gRPC parameters, dropping unsupported types.
pub(super) fn to_grpc_parameters(parsed: Option<JsonParameters>) -> Parameters {
    let parameter = |(name, Parameter(choice)): (String, Parameter)| {
        let parameter_choice = Some(choice?);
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
        deserializer.deserialize_any(ParameterVisitor).map(Self)
    }
}

struct ParameterVisitor;

impl<'de> Visitor<'de> for ParameterVisitor {
    type Value = Option<ParameterChoice>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a parameter")
    }

    fn visit_unit<E>(self) -> Result<Self::Value, E> {
        Ok(None)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Self::Value, E> {
        Ok(Some(ParameterChoice::BoolParam(flag)))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Self::Value, E> {
        Ok(Some(ParameterChoice::Int64Param(number)))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Self::Value, E> {
        let small = i64::try_from(number).map(ParameterChoice::Int64Param);
        Ok(Some(small.unwrap_or(ParameterChoice::Uint64Param(number))))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Self::Value, E> {
        Ok(Some(ParameterChoice::DoubleParam(number)))
    }

    fn visit_str<E>(self, text: &str) -> Result<Self::Value, E> {
        Ok(Some(ParameterChoice::StringParam(text.to_owned())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Self::Value, A::Error> {
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(None)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<Self::Value, A::Error> {
        while fields.next_entry::<IgnoredAny, IgnoredAny>()?.is_some() {}
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_and_object_parameters_are_discarded() {
        let json = r#"{"a": true, "b": -1, "c": 18446744073709551615, "d": 0.5, "e": "x", "f": null, "g": [{"h": 1}], "i": {"j": []}}"#;
        let parsed: JsonParameters = serde_json::from_str(json).unwrap();
        assert_eq!(parsed["g"], Parameter(None));
        let parameters = to_grpc_parameters(Some(parsed));
        let names: Vec<&str> = parameters.keys().map(String::as_str).collect();
        assert_eq!(names, ["a", "b", "c", "d", "e"]);
        let large = &parameters["c"].parameter_choice;
        assert_eq!(large, &Some(ParameterChoice::Uint64Param(u64::MAX)));
    }
}
