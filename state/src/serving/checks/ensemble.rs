//! Static validation of ensemble declarations.

use crate::machine::rejection::Rejection;
use crate::machine::validation::{check_finite, check_limit, check_object_name, check_text, ensure, invalid};
use crate::machine::version::ClusterVersion;
use crate::serving::checks::check_target;
use crate::serving::ensemble::{
    Case, Ensemble, EnsembleStrategy, Fallback, MEMBERS_MAX, Member, Step, WeightedMember,
};

/// Validates an ensemble whose primary model is `primary`.
pub(super) fn check(primary: &Member, ensemble: &Ensemble, version: ClusterVersion) -> Result<(), Rejection> {
    let members = ensemble.members();
    let others = members.len() + usize::from(ensemble.fallback_member().is_some());
    check_limit(others, MEMBERS_MAX, "other models of a deployment")?;
    ensure(
        !members.is_empty() || ensemble.fallback.is_some() || ensemble.service.is_some(),
        "ensemble",
        || "it names no other model and no fallback".to_owned(),
    )?;
    if let Some(service) = &ensemble.service {
        check_object_name(version, "ensemble.service", service)?;
    }
    for (field, member) in members {
        check_member(&field, member, version)?;
    }
    check_steps(&ensemble.steps)?;
    match &ensemble.choice {
        EnsembleStrategy::Own => {}
        EnsembleStrategy::Switch { feature, cases } => check_switch(feature, cases)?,
        EnsembleStrategy::Average { weight, others } => check_average(primary, *weight, others)?,
    }
    match &ensemble.fallback {
        None => Ok(()),
        Some(Fallback::Value(value)) => check_finite("ensemble.fallback.value", *value),
        Some(Fallback::Model(member)) => {
            check_member("ensemble.fallback", member, version)?;
            ensure(member != primary, "ensemble.fallback.member", || {
                "it is the model that it stands in for".to_owned()
            })
        }
    }
}

fn check_member(field: &str, member: &Member, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, &format!("{field}.member.model"), &member.model)?;
    check_target(&format!("{field}.member"), &member.target)
}

fn check_steps(steps: &[Step]) -> Result<(), Rejection> {
    for (index, step) in steps.iter().enumerate() {
        let field = format!("ensemble.steps[{index}].input");
        check_text(&field, &step.input)?;
        ensure(!step.input.is_empty(), &field, || {
            "name the input that the answer is".to_owned()
        })?;
        let is_new = steps[..index].iter().all(|earlier| earlier.input != step.input);
        ensure(is_new, &field, || format!("`{}` is there twice", step.input))?;
    }
    Ok(())
}

fn check_switch(feature: &str, cases: &[Case]) -> Result<(), Rejection> {
    let field = "ensemble.switch.feature";
    check_text(field, feature)?;
    ensure(!feature.is_empty(), field, || {
        "name the feature whose value decides".to_owned()
    })?;
    ensure(!cases.is_empty(), "ensemble.switch.cases", || {
        "give at least one value with its model".to_owned()
    })?;
    for (index, case) in cases.iter().enumerate() {
        let field = format!("ensemble.switch.cases[{index}].value");
        if case.value.is_null() {
            let reason = "rows without a value are answered by the deployment's own model";
            return Err(invalid(field, reason));
        }
        if let Some(number) = case.value.as_number() {
            check_finite(&field, number)?;
        }
        let is_new = cases[..index].iter().all(|earlier| !earlier.matches(&case.value));
        ensure(is_new, &field, || format!("{} is there twice", case.value))?;
    }
    Ok(())
}

fn check_average(primary: &Member, weight: f64, others: &[WeightedMember]) -> Result<(), Rejection> {
    check_weight("ensemble.average.weight", weight)?;
    ensure(!others.is_empty(), "ensemble.average.others", || {
        "give at least one other model".to_owned()
    })?;
    for (index, other) in others.iter().enumerate() {
        let field = format!("ensemble.average.others[{index}]");
        check_weight(&format!("{field}.weight"), other.weight)?;
        let mut earlier = others[..index].iter().map(|other| &other.member);
        let is_new = other.member != *primary && earlier.all(|earlier| *earlier != other.member);
        ensure(is_new, &format!("{field}.member"), || {
            format!("{} is there twice; give it more weight instead", other.member)
        })?;
    }
    Ok(())
}

fn check_weight(field: &str, weight: f64) -> Result<(), Rejection> {
    ensure(weight.is_finite() && weight > 0.0, field, || {
        format!("{weight} is not a finite number above 0")
    })
}
