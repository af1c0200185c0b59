//! Ensembles: deployments with several models.

use covey_state::Value;
use covey_state::deployment::Target;
use covey_state::ensemble::{Case, Choice, Ensemble, Fallback, Member, Step, Weighted};

use crate::convert::{InvalidField, all, each, non_empty, required};
use crate::v1;
use crate::v1::ensemble as wire;

/// Default weight of a member.
const WEIGHT_DEFAULT: f64 = 1.0;

impl TryFrom<v1::Ensemble> for Ensemble {
    type Error = InvalidField;

    fn try_from(ensemble: v1::Ensemble) -> Result<Self, InvalidField> {
        let choice = match ensemble.choice {
            None => Choice::Own,
            Some(wire::Choice::Switch(switch)) => Choice::Switch {
                feature: switch.feature,
                cases: each(switch.cases, "switch.cases")?,
            },
            Some(wire::Choice::Average(average)) => Choice::Average {
                weight: weight(average.weight),
                others: each(average.others, "average.others")?,
            },
        };
        let fallback = ensemble.fallback.map(Fallback::try_from).transpose();
        Ok(Self {
            service: non_empty(ensemble.service),
            steps: each(ensemble.steps, "steps")?,
            choice,
            fallback: fallback.map_err(|fault| fault.within("fallback"))?,
        })
    }
}

impl From<Ensemble> for v1::Ensemble {
    fn from(ensemble: Ensemble) -> Self {
        let choice = match ensemble.choice {
            Choice::Own => None,
            Choice::Switch { feature, cases } => Some(wire::Choice::Switch(wire::Switch {
                feature,
                cases: all(cases),
            })),
            Choice::Average { weight, others } => Some(wire::Choice::Average(wire::Average {
                weight,
                others: all(others),
            })),
        };
        Self {
            service: ensemble.service.unwrap_or_default(),
            steps: all(ensemble.steps),
            choice,
            fallback: ensemble.fallback.map(wire::Fallback::from),
        }
    }
}

fn weight(given: f64) -> f64 {
    if given == 0.0 { WEIGHT_DEFAULT } else { given }
}

fn member(given: Option<wire::Member>) -> Result<Member, InvalidField> {
    let given = required(given, "member")?;
    let target = match required(given.target, "member.target")? {
        wire::member::Target::Alias(alias) => Target::Alias(alias),
        wire::member::Target::Version(version) => Target::Version(version),
    };
    Ok(Member {
        model: given.model,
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
            value: value.map_err(|fault| fault.within("value"))?,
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

impl TryFrom<wire::Weighted> for Weighted {
    type Error = InvalidField;

    fn try_from(weighted: wire::Weighted) -> Result<Self, InvalidField> {
        Ok(Self {
            member: member(weighted.member)?,
            weight: weight(weighted.weight),
        })
    }
}

impl From<Weighted> for wire::Weighted {
    fn from(weighted: Weighted) -> Self {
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
            wire::fallback::Answer::Member(given) => member(Some(given)).map(Self::Model),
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

    fn named(model: &str) -> Member {
        Member {
            model: model.to_owned(),
            target: Target::Version(2),
        }
    }

    #[test]
    fn ensembles_survive_the_way_to_the_wire_and_back() {
        let switch = Choice::Switch {
            feature: "country".to_owned(),
            cases: vec![Case {
                value: Value::String("NZ".to_owned()),
                member: named("nz"),
            }],
        };
        let average = Choice::Average {
            weight: 0.5,
            others: vec![Weighted {
                member: named("b"),
                weight: 2.0,
            }],
        };
        let fallbacks = [Fallback::Model(named("rules")), Fallback::Value(0.0)];
        for (choice, fallback) in [switch, average].into_iter().zip(fallbacks) {
            let ensemble = Ensemble {
                service: Some("all".to_owned()),
                steps: vec![Step {
                    input: "risk".to_owned(),
                    member: named("risk"),
                }],
                choice,
                fallback: Some(fallback),
            };
            let again = Ensemble::try_from(v1::Ensemble::from(ensemble.clone()));
            assert_eq!(again, Ok(ensemble));
        }
    }

    #[test]
    fn a_part_that_is_missing_is_named_by_its_path() {
        let step = wire::Step {
            member: Some(wire::Member::default()),
            ..wire::Step::default()
        };
        let lacking = v1::Ensemble {
            steps: vec![
                wire::Step::from(Step {
                    input: "risk".to_owned(),
                    member: named("risk"),
                }),
                step,
            ],
            ..v1::Ensemble::default()
        };
        let fault = Ensemble::try_from(lacking).unwrap_err();
        assert_eq!(fault.field, "steps[1].member.target");
        let lacking = v1::Ensemble {
            fallback: Some(wire::Fallback::default()),
            ..v1::Ensemble::default()
        };
        assert_eq!(Ensemble::try_from(lacking).unwrap_err().field, "fallback.answer");
    }
}
