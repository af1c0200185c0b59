//! YAML definitions of a deployment's ensemble members.

use covey_proto::v1;
use covey_proto::v1::ensemble::member::Target;
use covey_proto::v1::ensemble::{
    Average, Case, Choice, Fallback, Member, Step, Switch, Weighted, fallback::Answer,
};
use schemars::JsonSchema;
use serde::Deserialize;

/// The fields of `kind: Deployment` that name other models.
#[derive(Debug)]
pub(super) struct EnsembleFields {
    pub(super) service: Option<String>,
    pub(super) steps: Vec<StepDefinition>,
    pub(super) switch: Option<SwitchDefinition>,
    pub(super) average: Option<AverageDefinition>,
    pub(super) fallback: Option<FallbackDefinition>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct StepDefinition {
    input: String,
    model: String,
    alias: Option<String>,
    version: Option<u64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct SwitchDefinition {
    feature: String,
    cases: Vec<CaseDefinition>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct CaseDefinition {
    value: serde_json::Value,
    model: String,
    alias: Option<String>,
    version: Option<u64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AverageDefinition {
    weight: Option<f64>,
    others: Vec<WeightedDefinition>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct WeightedDefinition {
    model: String,
    alias: Option<String>,
    version: Option<u64>,
    weight: Option<f64>,
}

#[derive(Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct FallbackDefinition {
    value: Option<f64>,
    model: Option<String>,
    alias: Option<String>,
    version: Option<u64>,
}

impl EnsembleFields {
    /// Converts to the wire message. `None` if no field is set.
    pub(super) fn into_wire(self) -> Result<Option<v1::Ensemble>, String> {
        let is_set = self.service.is_some()
            || !self.steps.is_empty()
            || self.switch.is_some()
            || self.average.is_some()
            || self.fallback.is_some();
        if !is_set {
            return Ok(None);
        }
        let choice = match (self.switch, self.average) {
            (Some(_), Some(_)) => {
                return Err("only one of the fields `switch` and `average` may be given".to_owned());
            }
            (Some(switch), None) => Some(Choice::Switch(switch.into_wire()?)),
            (None, Some(average)) => Some(Choice::Average(average.into_wire()?)),
            (None, None) => None,
        };
        let steps = self.steps.into_iter().map(|step| {
            Ok(Step {
                input: step.input,
                member: Some(member(step.model, (step.alias, step.version))?),
            })
        });
        Ok(Some(v1::Ensemble {
            service: self.service.unwrap_or_default(),
            steps: steps.collect::<Result<_, String>>()?,
            choice,
            fallback: self.fallback.map(FallbackDefinition::into_wire).transpose()?,
        }))
    }
}

impl SwitchDefinition {
    fn into_wire(self) -> Result<Switch, String> {
        let case = |case: CaseDefinition| {
            let value = covey_files::value_from_json(&case.value, None)?;
            Ok(Case {
                value: Some(value.into()),
                member: Some(member(case.model, (case.alias, case.version))?),
            })
        };
        Ok(Switch {
            feature: self.feature,
            cases: self.cases.into_iter().map(case).collect::<Result<_, String>>()?,
        })
    }
}

impl AverageDefinition {
    fn into_wire(self) -> Result<Average, String> {
        let other = |other: WeightedDefinition| {
            Ok(Weighted {
                member: Some(member(other.model, (other.alias, other.version))?),
                weight: weight(other.weight)?,
            })
        };
        Ok(Average {
            weight: weight(self.weight)?,
            others: self
                .others
                .into_iter()
                .map(other)
                .collect::<Result<_, String>>()?,
        })
    }
}

/// Rejects 0, which means unset on the wire.
fn weight(given: Option<f64>) -> Result<f64, String> {
    match given {
        Some(weight) if weight > 0.0 => Ok(weight),
        Some(weight) => Err(format!("`weight` is {weight} and must be above 0")),
        None => Ok(1.0),
    }
}

impl FallbackDefinition {
    fn into_wire(self) -> Result<Fallback, String> {
        let answer = match (self.value, self.model) {
            (Some(value), None) if self.alias.is_none() && self.version.is_none() => Answer::Value(value),
            (None, Some(model)) => Answer::Member(member(model, (self.alias, self.version))?),
            _ => return Err("`fallback` needs either a `value` or a `model`".to_owned()),
        };
        Ok(Fallback { answer: Some(answer) })
    }
}

fn member(model: String, target: (Option<String>, Option<u64>)) -> Result<Member, String> {
    let target = match target {
        (Some(alias), None) => Target::Alias(alias),
        (None, Some(version)) => Target::Version(version),
        _ => {
            return Err(format!(
                "model `{model}` needs one of the fields `alias` and `version`"
            ));
        }
    };
    Ok(Member {
        model,
        target: Some(target),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::yaml::{Object, parse_text};

    const BASE_DEPLOYMENT: &str = "kind: Deployment\nname: fraud\nmodel: fraud\nalias: champion\n";

    fn parse_ensemble(text: &str) -> Result<Option<v1::Ensemble>, String> {
        let objects = parse_text(&format!("{BASE_DEPLOYMENT}{text}")).map_err(|error| error.to_string())?;
        match &objects[..] {
            [Object::Deployment(spec)] => Ok(spec.ensemble.clone()),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn deployment_defines_ensemble_members() {
        assert_eq!(parse_ensemble("").unwrap(), None);
        let text = "steps: [{input: risk, model: risk, version: 2}]\n\
                    switch:\n  feature: country\n  cases: [{value: NZ, model: fraud_nz, alias: champion}]\n\
                    fallback: {value: 0.5}\n";
        let ensemble = parse_ensemble(text).unwrap().unwrap();
        assert_eq!(ensemble.steps[0].input, "risk");
        let Some(Choice::Switch(switch)) = &ensemble.choice else {
            panic!("{ensemble:?}")
        };
        let champion = member("fraud_nz".to_owned(), (Some("champion".to_owned()), None));
        assert_eq!(switch.cases[0].member, champion.ok());
        assert_eq!(ensemble.fallback.unwrap().answer, Some(Answer::Value(0.5)));
    }

    #[test]
    fn invalid_replicas_error_names_the_field() {
        let switch = "switch: {feature: a, cases: []}\naverage: {others: []}\n";
        for (text, expected) in [
            (switch, "`switch` and `average`"),
            ("steps: [{input: a, model: m}]\n", "`alias` and `version`"),
            ("fallback: {value: 1, model: m}\n", "`fallback`"),
            ("average: {weight: 0, others: []}\n", "`weight` is 0"),
            ("fallback: {valu: 1}\n", "valu"),
        ] {
            let error = parse_ensemble(text).unwrap_err();
            assert!(error.contains(expected), "no {expected} in {error}");
        }
    }
}
