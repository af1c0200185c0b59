//! Ensembles: deployments with several models.

use covey_state::Value;
use covey_state::serving::deployment::Target;
use covey_state::serving::ensemble::{
    Case, Ensemble, EnsembleStrategy, Fallback, Member, Step, WeightedMember,
};

use crate::convert::{InvalidField, convert_all, non_empty, required, try_convert_all};
use crate::v1;
use crate::v1::ensemble as wire;

/// Default weight of a member.
const WEIGHT_DEFAULT: f64 = 1.0;

impl TryFrom<v1::Ensemble> for Ensemble {
    type Error = InvalidField;

    fn try_from(ensemble: v1::Ensemble) -> Result<Self, InvalidField> {
        let choice = match ensemble.choice {
            None => EnsembleStrategy::Own,
            Some(wire::Choice::Switch(switch)) => EnsembleStrategy::Switch {
                feature: switch.feature,
                cases: try_convert_all(switch.cases, "switch.cases")?,
            },
            Some(wire::Choice::Average(average)) => EnsembleStrategy::Average {
                weight: weight(average.weight),
                others: try_convert_all(average.others, "average.others")?,
            },
        };
        let fallback = ensemble.fallback.map(Fallback::try_from).transpose();
        Ok(Self {
            service: non_empty(ensemble.service),
            steps: try_convert_all(ensemble.steps, "steps")?,
            choice,
            fallback: fallback.map_err(|error| error.within("fallback"))?,
        })
    }
}

impl From<Ensemble> for v1::Ensemble {
    fn from(ensemble: Ensemble) -> Self {
        let choice = match ensemble.choice {
            EnsembleStrategy::Own => None,
            EnsembleStrategy::Switch { feature, cases } => Some(wire::Choice::Switch(wire::Switch {
                feature,
                cases: convert_all(cases),
            })),
            EnsembleStrategy::Average { weight, others } => Some(wire::Choice::Average(wire::Average {
                weight,
                others: convert_all(others),
            })),
        };
        Self {
            service: ensemble.service.unwrap_or_default(),
            steps: convert_all(ensemble.steps),
            choice,
            fallback: ensemble.fallback.map(wire::Fallback::from),
        }
    }
}

fn weight(raw: f64) -> f64 {
    if raw == 0.0 { WEIGHT_DEFAULT } else { raw }
}

fn member(raw: Option<wire::Member>) -> Result<Member, InvalidField> {
    let raw = required(raw, "member")?;
    let target = match required(raw.target, "member.target")? {
        wire::member::Target::Alias(alias) => Target::Alias(alias),
        wire::member::Target::Version(version) => Target::Version(version),
    };
    Ok(Member {
        model: raw.model,
        target,
    })
}

impl From<Member> for wire::Member {
    fn from(member: Member) -> Self {
        let target = match member.target {
            Target::Alias(alias) => wire::member::Target::Alias(alias),
            Target::Version(version) => wire::member::Target::Version(version),
        };
        Self {
            model: member.model,
            target: Some(target),
        }
    }
}

impl TryFrom<wire::Step> for Step {
    type Error = InvalidField;

    fn try_from(step: wire::Step) -> Result<Self, InvalidField> {
        Ok(Self {
            input: step.input,
            member: member(step.member)?,
        })
    }
}

impl From<Step> for wire::Step {
    fn from(step: Step) -> Self {
        Self {
            input: step.input,
            member: Some(step.member.into()),
        }
    }
}

impl TryFrom<wire::Case> for Case {
    type Error = InvalidField;

    fn try_from(case: wire::Case) -> Result<Self, InvalidField> {
        let value = Value::try_from(required(case.value, "value")?);
        Ok(Self {
            value: value.map_err(|error| error.within("value"))?,
            member: member(case.member)?,
        })
    }
}

impl From<Case> for wire::Case {
    fn from(case: Case) -> Self {
        Self {
            value: Some(case.value.into()),
            member: Some(case.member.into()),
        }
    }
}

impl TryFrom<wire::Weighted> for WeightedMember {
    type Error = InvalidField;

    fn try_from(weighted: wire::Weighted) -> Result<Self, InvalidField> {
        Ok(Self {
            member: member(weighted.member)?,
            weight: weight(weighted.weight),
        })
    }
}

impl From<WeightedMember> for wire::Weighted {
    fn from(weighted: WeightedMember) -> Self {
        Self {
            member: Some(weighted.member.into()),
            weight: weighted.weight,
        }
    }
}

impl TryFrom<wire::Fallback> for Fallback {
    type Error = InvalidField;

    fn try_from(fallback: wire::Fallback) -> Result<Self, InvalidField> {
        match required(fallback.answer, "answer")? {
            wire::fallback::Answer::Member(raw) => member(Some(raw)).map(Self::Model),
            wire::fallback::Answer::Value(value) => Ok(Self::Value(value)),
        }
    }
}

impl From<Fallback> for wire::Fallback {
    fn from(fallback: Fallback) -> Self {
        let answer = match fallback {
            Fallback::Model(member) => wire::fallback::Answer::Member(member.into()),
            Fallback::Value(value) => wire::fallback::Answer::Value(value),
        };
        Self { answer: Some(answer) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_member(model: &str) -> Member {
        Member {
            model: model.to_owned(),
            target: Target::Version(2),
        }
    }

    #[test]
    fn ensembles_round_trip() {
        let switch = EnsembleStrategy::Switch {
            feature: "country".to_owned(),
            cases: vec![Case {
                value: Value::String("NZ".to_owned()),
                member: sample_member("nz"),
            }],
        };
        let average = EnsembleStrategy::Average {
            weight: 0.5,
            others: vec![WeightedMember {
                member: sample_member("b"),
                weight: 2.0,
            }],
        };
        let fallbacks = [Fallback::Model(sample_member("rules")), Fallback::Value(0.0)];
        for (choice, fallback) in [switch, average].into_iter().zip(fallbacks) {
            let ensemble = Ensemble {
                service: Some("all".to_owned()),
                steps: vec![Step {
                    input: "risk".to_owned(),
                    member: sample_member("risk"),
                }],
                choice,
                fallback: Some(fallback),
            };
            let decoded = Ensemble::try_from(v1::Ensemble::from(ensemble.clone()));
            assert_eq!(decoded, Ok(ensemble));
        }
    }

    #[test]
    fn missing_field_is_reported_with_its_path() {
        let step = wire::Step {
            member: Some(wire::Member::default()),
            ..wire::Step::default()
        };
        let incomplete = v1::Ensemble {
            steps: vec![
                wire::Step::from(Step {
                    input: "risk".to_owned(),
                    member: sample_member("risk"),
                }),
                step,
            ],
            ..v1::Ensemble::default()
        };
        let error = Ensemble::try_from(incomplete).unwrap_err();
        assert_eq!(error.field, "steps[1].member.target");
        let incomplete = v1::Ensemble {
            fallback: Some(wire::Fallback::default()),
            ..v1::Ensemble::default()
        };
        assert_eq!(
            Ensemble::try_from(incomplete).unwrap_err().field,
            "fallback.answer"
        );
    }
}
