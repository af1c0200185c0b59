//! Request parameters.

use std::collections::BTreeMap;
use std::time::Duration;

use super::error::InferError;
use crate::inference::InferParameter;
use crate::inference::infer_parameter::ParameterChoice;

/// The parameters of a request, of a tensor or of a requested output, by name.
pub(super) type Parameters = BTreeMap<String, InferParameter>;

/// The request parameters that Covey itself applies.
pub const OWN: [&str; 4] = ["raw", "timeout", "priority", "binary_data_output"];

/// The parameters that change how Covey predicts. Others are for the model, or are reported as ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Options {
    /// The request has the model's raw inputs, even if the model has a feature service.
    pub raw: bool,
    /// The request timeout.
    pub timeout: Option<Duration>,
    /// 0 is the default, 1 is the highest priority, and larger numbers are lower priorities.
    pub priority: u64,
}

impl Options {
    /// Extracts the options from request parameters.
    pub(super) fn from_parameters(parameters: &Parameters) -> Result<Self, InferError> {
        let timeout = number(parameters, "timeout")?.filter(|micros| *micros > 0);
        Ok(Self {
            raw: flag(parameters, "raw")?.unwrap_or(false),
            timeout: timeout.map(Duration::from_micros),
            priority: number(parameters, "priority")?.unwrap_or(0),
        })
    }
}

/// Each parameter as JSON text, for the model.
pub(super) fn to_json_texts(parameters: &Parameters) -> BTreeMap<String, String> {
    let text = |name: &String| Some((name.clone(), to_json(choice(parameters, name)?).to_string()));
    parameters.keys().filter_map(text).collect()
}

/// A parameter's value as JSON.
pub(super) fn to_json(choice: &ParameterChoice) -> serde_json::Value {
    match choice {
        ParameterChoice::BoolParam(flag) => (*flag).into(),
        ParameterChoice::Int64Param(number) => (*number).into(),
        ParameterChoice::Uint64Param(number) => (*number).into(),
        ParameterChoice::DoubleParam(number) => (*number).into(),
        ParameterChoice::StringParam(text) => text.as_str().into(),
    }
}

/// Reads a boolean parameter.
pub(super) fn flag(parameters: &Parameters, name: &str) -> Result<Option<bool>, InferError> {
    match choice(parameters, name) {
        None => Ok(None),
        Some(ParameterChoice::BoolParam(flag)) => Ok(Some(*flag)),
        Some(_) => Err(type_mismatch(name, "bool_param")),
    }
}

/// Reads a non-negative integer parameter.
pub(super) fn number(parameters: &Parameters, name: &str) -> Result<Option<u64>, InferError> {
    let value = match choice(parameters, name) {
        None => return Ok(None),
        Some(ParameterChoice::Uint64Param(number)) => Some(*number),
        Some(ParameterChoice::Int64Param(number)) => u64::try_from(*number).ok(),
        Some(_) => None,
    };
    value
        .map(Some)
        .ok_or_else(|| type_mismatch(name, "uint64_param or a positive int64_param"))
}

/// Reads a string parameter.
pub(super) fn text<'a>(parameters: &'a Parameters, name: &str) -> Result<Option<&'a str>, InferError> {
    match choice(parameters, name) {
        None => Ok(None),
        Some(ParameterChoice::StringParam(text)) => Ok(Some(text)),
        Some(_) => Err(type_mismatch(name, "string_param")),
    }
}

fn choice<'a>(parameters: &'a Parameters, name: &str) -> Option<&'a ParameterChoice> {
    parameters.get(name)?.parameter_choice.as_ref()
}

fn type_mismatch(name: &str, expected: &'static str) -> InferError {
    let name = name.to_owned();
    InferError::Parameter { name, expected }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parameters(name: &str, choice: ParameterChoice) -> Parameters {
        let parameter = InferParameter {
            parameter_choice: Some(choice),
        };
        [(name.to_owned(), parameter)].into()
    }

    #[test]
    fn integers_may_be_signed_or_unsigned() {
        for choice in [ParameterChoice::Int64Param(7), ParameterChoice::Uint64Param(7)] {
            let options = Options::from_parameters(&parameters("timeout", choice)).unwrap();
            assert_eq!(options.timeout, Some(Duration::from_micros(7)));
        }
        assert_eq!(
            Options::from_parameters(&Parameters::new()),
            Ok(Options::default())
        );
    }

    #[test]
    fn parameter_of_wrong_type_is_rejected() {
        let text = || ParameterChoice::StringParam("yes".to_owned());
        assert_eq!(
            Options::from_parameters(&parameters("raw", text()))
                .unwrap_err()
                .to_string(),
            "invalid value type for 'raw' parameter, expected bool_param."
        );
        assert!(Options::from_parameters(&parameters("priority", text())).is_err());
        assert!(Options::from_parameters(&parameters("timeout", ParameterChoice::Int64Param(-1))).is_err());
        assert!(Options::from_parameters(&parameters("colour", text())).is_ok());
    }
}
