//! Conversions between text on the command line, typed values, and the tables that nodes return.

use covey_cli_core::error::CliError;
pub(crate) use covey_definitions::{ParameterValue, parse_timestamp, split_parameters};
use covey_ml::algorithm::ALGORITHMS;
use covey_state::Value;

/// Parses a `key=value` argument.
pub(crate) fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("`{text}` is not NAME=VALUE")),
    }
}

/// Parses a `name=value` argument, whose value is a number or a string.
pub(crate) fn parse_parameter(text: &str) -> Result<(String, ParameterValue), String> {
    let (name, value) = parse_pair(text)?;
    match value.parse::<f64>() {
        Ok(number) if number.is_finite() => Ok((name, ParameterValue::Number(number))),
        Ok(_) => Err(format!("`{value}` for `{name}` is not finite")),
        Err(_) if value.is_empty() => Err(format!("`{name}` has no value")),
        Err(_) if ["None", "null"].contains(&value.as_str()) => Ok((name, ParameterValue::Null)),
        Err(_) if name == "is_unbalance" => match value.to_lowercase().parse() {
            Ok(flag) => Ok((name, ParameterValue::Flag(flag))),
            Err(_) => Err(format!("`{value}` for `{name}` is not true or false")),
        },
        Err(_) if is_number(&name) => Err(format!("`{value}` for `{name}` is not a number")),
        Err(_) => Ok((name, ParameterValue::Text(value.to_owned()))),
    }
}

/// Whether any algorithm has a numeric hyper-parameter with this name. No name is both numeric and a string.
fn is_number(name: &str) -> bool {
    ALGORITHMS.iter().any(|algorithm| {
        let alias = algorithm.aliases.iter().find(|(alias, _)| *alias == name);
        let name = alias.map_or(name, |(_, canonical)| *canonical);
        algorithm.parameters.iter().any(|(number, _)| *number == name)
    })
}

/// Decodes the named columns of a table returned by a node.
pub(crate) fn columns_of(table: covey_proto::v1::Table) -> Result<Vec<(String, Vec<Value>)>, CliError> {
    let (names, columns) = covey_proto::convert::table::from_wire(table).map_err(|error| {
        CliError::rejected(
            format!("invalid response from the node: {error}"),
            "check that the client and node versions are compatible",
        )
    })?;
    Ok(names.into_iter().zip(columns).collect())
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;

    use super::*;

    #[test]
    fn options_accept_the_same_timestamps_as_files() {
        let noon = Ok(Timestamp::from_micros(1_372_680_000_000_000));
        for text in [
            "2013-07-01T12:00:00Z",
            "2013-07-01T08:00:00-04:00",
            "2013-07-01 12:00:00",
        ] {
            assert_eq!(parse_timestamp(text), noon, "{text}");
        }
        assert!(parse_timestamp("noon").unwrap_err().contains("`noon`"));
    }

    #[test]
    fn hyper_parameter_is_a_number_or_a_string() {
        let parameters =
            ["eta=0.3", "objective=quantile", "trees=1e2"].map(|text| parse_parameter(text).unwrap());
        let (numbers, strings) = split_parameters(parameters);
        assert_eq!(
            numbers,
            [("eta".to_owned(), 0.3), ("trees".to_owned(), 100.0)].into()
        );
        assert_eq!(strings, [("objective".to_owned(), "quantile".to_owned())].into());
        assert_eq!(parse_parameter("eta=").unwrap_err(), "`eta` has no value");
        for name in ["clusters", "n_estimators"] {
            let error = parse_parameter(&format!("{name}=many")).unwrap_err();
            assert_eq!(error, format!("`many` for `{name}` is not a number"));
        }
        assert_eq!(
            parse_parameter("eta=inf").unwrap_err(),
            "`inf` for `eta` is not finite"
        );
    }
}
