//! Command-line syntax for ensemble members: `MODEL@ALIAS` or `MODEL/VERSION`.

use covey_cli_core::error::CliError;
use covey_cli_core::output::Card;
use covey_proto::v1;
use covey_proto::v1::ensemble::member::Target;
use covey_proto::v1::ensemble::{
    Average, Case, Choice, Fallback, Member, Step, Switch, Weighted, fallback::Answer,
};
use covey_state::Value;
use serde_json::Value as Json;

/// Options for the other models.
#[derive(Debug, clap::Args)]
#[command(next_help_heading = "Ensembles and fallback")]
pub(super) struct EnsembleOptions {
    /// Run a model (MODEL@ALIAS or MODEL/VERSION) first, and pass its prediction to later models as INPUT
    #[arg(long, value_name = "INPUT=MODEL")]
    step: Vec<String>,
    /// Route each row to a model by the value of this feature. Rows that match no --case go to --model
    #[arg(long, value_name = "FEATURE", requires = "case", conflicts_with = "average")]
    switch: Option<String>,
    /// Route rows to MODEL when the --switch feature equals VALUE
    #[arg(long, value_name = "VALUE=MODEL", requires = "switch")]
    case: Vec<String>,
    /// Average this model's predictions with those of --model. The weight defaults to 1
    #[arg(long, value_name = "MODEL[:WEIGHT]")]
    average: Vec<String>,
    /// Weight of --model when using --average
    #[arg(long, value_name = "WEIGHT", requires = "average", default_value_t = 1.0)]
    weight: f64,
    /// Fallback model or constant to use when the primary models cannot respond by the deadline
    #[arg(long, value_name = "MODEL|NUMBER")]
    fallback: Option<String>,
    /// Feature service for all models of an ensemble, or for versions without their own [default: the feature service of --model]
    #[arg(long)]
    service: Option<String>,
}

impl EnsembleOptions {
    /// Converts to the wire message. `None` if no option is set.
    pub(super) fn to_wire(&self) -> Result<Option<v1::Ensemble>, CliError> {
        let is_unset = self.step.is_empty()
            && self.switch.is_none()
            && self.average.is_empty()
            && self.fallback.is_none()
            && self.service.is_none();
        if is_unset {
            return Ok(None);
        }
        let step = |text: &String| {
            let (input, member) = parse_named(text)?;
            let input = input.to_owned();
            let member = Some(member);
            Ok::<_, CliError>(Step { input, member })
        };
        let case = |text: &String| {
            let (value, member) = parse_named(text)?;
            Ok::<_, CliError>(Case {
                value: Some(parse_value(value).into()),
                member: Some(member),
            })
        };
        let choice = match self.switch.clone() {
            Some(feature) => Some(Choice::Switch(Switch {
                feature,
                cases: self.case.iter().map(case).collect::<Result<_, _>>()?,
            })),
            None if self.average.is_empty() => None,
            None => Some(Choice::Average(Average {
                weight: above_zero(self.weight)?,
                others: self
                    .average
                    .iter()
                    .map(|text| weighted(text))
                    .collect::<Result<_, _>>()?,
            })),
        };
        let fallback = self.fallback.as_deref().map(|text| {
            let answer = match text.parse::<f64>() {
                Ok(value) => Answer::Value(value),
                Err(_) => Answer::Member(member(text)?),
            };
            Ok::<_, CliError>(Fallback { answer: Some(answer) })
        });
        Ok(Some(v1::Ensemble {
            service: self.service.clone().unwrap_or_default(),
            steps: self.step.iter().map(step).collect::<Result<_, _>>()?,
            choice,
            fallback: fallback.transpose()?,
        }))
    }
}

fn invalid_value(text: &str, expected: &str) -> CliError {
    CliError::usage(format!("`{text}` is not {expected}"), "see `covey deploy --help`")
}

/// Parses a name and a model, such as `risk=fraud_risk@champion`. The name may contain `=`.
fn parse_named(text: &str) -> Result<(&str, Member), CliError> {
    let (name, model) = text
        .rsplit_once('=')
        .ok_or_else(|| invalid_value(text, "of the form NAME=MODEL@ALIAS or NAME=MODEL/VERSION"))?;
    Ok((name, member(model)?))
}

fn member(text: &str) -> Result<Member, CliError> {
    let expected = "a model with its alias or version, such as fraud@champion or fraud/3";
    let (model, target) = match (text.split_once('@'), text.split_once('/')) {
        (Some((model, alias)), _) => (model, Target::Alias(alias.to_owned())),
        (None, Some((model, version))) => {
            let version = version.parse().map_err(|_| invalid_value(text, expected))?;
            (model, Target::Version(version))
        }
        (None, None) => return Err(invalid_value(text, expected)),
    };
    Ok(Member {
        model: model.to_owned(),
        target: Some(target),
    })
}

fn weighted(text: &str) -> Result<Weighted, CliError> {
    let (model, weight) = match text.rsplit_once(':') {
        None => (text, 1.0),
        Some((model, weight)) => {
            let weight = weight.parse().map_err(|_| invalid_value(weight, "a weight"))?;
            (model, weight)
        }
    };
    Ok(Weighted {
        member: Some(member(model)?),
        weight: above_zero(weight)?,
    })
}

/// Rejects 0, which means unset on the wire.
fn above_zero(weight: f64) -> Result<f64, CliError> {
    if weight > 0.0 {
        Ok(weight)
    } else {
        Err(invalid_value(&weight.to_string(), "a weight above 0"))
    }
}

/// Parses numbers and booleans as such, unless quoted. Anything else is a string.
fn parse_value(text: &str) -> Value {
    let json = serde_json::from_str::<Json>(text).ok();
    let scalar = json.filter(|json| json.is_number() || json.is_boolean() || json.is_string());
    let value = scalar.and_then(|json| covey_files::value_from_json(&json, None).ok());
    value.unwrap_or_else(|| Value::String(text.to_owned()))
}

/// Adds the ensemble, if any, to a deployment's card.
pub(super) fn add_to_card(mut card: Card, ensemble: Option<&v1::Ensemble>) -> Card {
    let Some(ensemble) = ensemble else {
        return card;
    };
    if !ensemble.service.is_empty() {
        card = card.with("service", ensemble.service.clone());
    }
    if !ensemble.steps.is_empty() {
        let steps = ensemble.steps.iter();
        let steps = steps.map(|step| format!("{}={}", step.input, format_member(step.member.as_ref())));
        card = card.with("steps", steps.collect::<Vec<_>>());
    }
    card = match &ensemble.choice {
        None => card,
        Some(Choice::Switch(switch)) => {
            let case = |case: &Case| {
                let value = Value::try_from(case.value.clone().unwrap_or_default()).unwrap_or(Value::Null);
                let value = match value {
                    Value::String(text) => text,
                    other => other.to_string(),
                };
                format!("{value}={}", format_member(case.member.as_ref()))
            };
            card.with("switch", switch.feature.clone())
                .with("cases", switch.cases.iter().map(case).collect::<Vec<_>>())
        }
        Some(Choice::Average(average)) => {
            let other =
                |other: &Weighted| format!("{}:{}", format_member(other.member.as_ref()), other.weight);
            card.with("weight", average.weight)
                .with("average", average.others.iter().map(other).collect::<Vec<_>>())
        }
    };
    match ensemble
        .fallback
        .as_ref()
        .and_then(|fallback| fallback.answer.as_ref())
    {
        None => card,
        Some(Answer::Value(value)) => card.with("fallback", *value),
        Some(Answer::Member(member)) => card.with("fallback", format_member(Some(member))),
    }
}

/// Formats a member in command-line syntax.
fn format_member(member: Option<&Member>) -> String {
    let member = member.cloned().unwrap_or_default();
    match member.target {
        Some(Target::Alias(alias)) => format!("{}@{alias}", member.model),
        Some(Target::Version(version)) => format!("{}/{version}", member.model),
        None => member.model,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_round_trip() {
        for written in ["fraud@champion", "fraud/3"] {
            assert_eq!(format_member(Some(&member(written).unwrap())), written);
        }
        for invalid in ["fraud", "fraud/new", ""] {
            assert!(member(invalid).is_err(), "{invalid}");
        }
        let (value, member) = parse_named("a=b=fraud/3").unwrap();
        assert_eq!((value, format_member(Some(&member)).as_str()), ("a=b", "fraud/3"));
    }

    #[test]
    fn value_types_are_inferred() {
        assert_eq!(parse_value("JFK"), Value::String("JFK".to_owned()));
        assert_eq!(parse_value("7"), Value::Int64(7));
        assert_eq!(parse_value("\"7\""), Value::String("7".to_owned()));
        assert_eq!(parse_value("true"), Value::Bool(true));
        assert_eq!(parse_value("[1]"), Value::String("[1]".to_owned()));
    }

    #[test]
    fn weight_defaults_to_one() {
        let weight = |text: &str| weighted(text).map(|weighted| weighted.weight).ok();
        assert_eq!((weight("m/1"), weight("m@a:0.5")), (Some(1.0), Some(0.5)));
        assert_eq!((weight("m/1:0"), weight("m/1:x")), (None, None));
    }
}
