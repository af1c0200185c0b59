//! Validates an ensemble when it is declared: its models must exist, have available inputs, and produce the same kind of output.

use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_runtime::service_plan::ServicePlan;
use covey_state::ClusterVersion;
use covey_state::deployment::Deployment;
use covey_state::ensemble::{Ensemble, Fallback, Member};
use covey_state::plan::check_deployment;
use covey_state::registry::ModelVersion;

use super::team::{Meaning, check_meanings, fitted};
use crate::pinned::{Pinned, resolve};

/// Rejects an ensemble with incompatible models. The error names the field.
pub(crate) async fn check(context: &Context, caller: &Caller, spec: &Deployment) -> Result<(), Failure> {
    let Some(ensemble) = &spec.ensemble else {
        return Ok(());
    };
    check_deployment(spec)?;
    if context.control.current().version() < ClusterVersion::V2 {
        // The command itself is rejected with a hint.
        return Ok(());
    }
    let (own, members) = (spec.own(), ensemble.members());
    let named = std::iter::once(("model".to_owned(), &own));
    let (mut versions, mut meanings) = (Vec::new(), Vec::new());
    let members = members
        .into_iter()
        .map(|(field, member)| (format!("{field}.member"), member));
    for (field, member) in named.chain(members) {
        let (version, meaning) = known(context, caller, (&field, member)).await?;
        versions.push(version);
        meanings.push(meaning);
    }
    check_meanings(ensemble, &meanings)?;
    let catalog = context.control.current();
    let front = fitted(&catalog, spec, &versions.iter().collect::<Vec<_>>());
    let front = front.map_err(|failure| context.control.judge(failure))?;
    check_fallback(context, caller, ensemble, (&front, &meanings[0])).await
}

/// A member's version and output schema. This loads its model; members are loaded one at a time.
async fn known(
    context: &Context,
    caller: &Caller,
    (field, member): (&str, &Member),
) -> Result<(ModelVersion, Meaning), Failure> {
    let about = |failure: Failure| match failure {
        Failure::NotFound { kind, name } => {
            Failure::invalid(field, format!("{kind} `{name}` does not exist"))
        }
        other => other,
    };
    let id = resolve(context, caller, member).await.map_err(about)?;
    let pinned = Pinned::load(context, caller, &id).await.map_err(about)?;
    Ok((pinned.version().clone(), Meaning::of(pinned.model())))
}

/// Rejects a fallback that has a different output, or needs inputs that requests lack.
async fn check_fallback(
    context: &Context,
    caller: &Caller,
    ensemble: &Ensemble,
    (front, own): (&ModelVersion, &Meaning),
) -> Result<(), Failure> {
    let member = match &ensemble.fallback {
        None => return Ok(()),
        Some(Fallback::Value(value)) => return check_value(*value, own),
        Some(Fallback::Model(member)) => member,
    };
    let field = "ensemble.fallback.member";
    let (version, meaning) = known(context, caller, (field, member)).await?;
    if meaning != *own {
        let reason = format!(
            "{member} returns {}, but the deployment's own model returns {}",
            meaning.text(),
            own.text()
        );
        return Err(Failure::invalid(field, reason));
    }
    let (needed, given) = (needs(context, &version)?, needs(context, front)?);
    let lacking: Vec<&String> = needed.iter().filter(|name| !given.contains(name)).collect();
    if lacking.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "{member} needs {} in a request, the other models only {}",
        quoted(&lacking),
        quoted(&given)
    );
    Err(Failure::invalid(field, reason))
}

fn check_value(value: f64, own: &Meaning) -> Result<(), Failure> {
    let field = "ensemble.fallback.value";
    if !own.outputs.is_empty() {
        let reason = format!("the deployment's own model returns {}; use a model as the fallback", own.text());
        return Err(Failure::invalid(field, reason));
    }
    if own.output == covey_ml::Output::Probability && !(0.0..=1.0).contains(&value) {
        let reason = format!("{value} is not a probability, which the deployment's own model returns");
        return Err(Failure::invalid(field, reason));
    }
    Ok(())
}

/// The columns that a request must have for this version.
fn needs(context: &Context, version: &ModelVersion) -> Result<Vec<String>, Failure> {
    let signature = &version.spec.signature;
    let Some(service) = &version.spec.service else {
        return Ok(signature.iter().map(|field| field.name.clone()).collect());
    };
    let plan = ServicePlan::declared(&context.control.current(), service);
    let plan = plan.map_err(|failure| context.control.judge(failure))?;
    let lean = plan.without_missing(signature, &TableRows::default());
    let inputs = lean.unwrap_or(plan);
    Ok(inputs.inputs().into_iter().map(str::to_owned).collect())
}

/// The version that clients see, with the combined inputs of all models. `own` is the primary model's version.
pub(crate) async fn described(
    context: &Context,
    caller: &Caller,
    spec: &Deployment,
    own: ModelVersion,
) -> Result<ModelVersion, Failure> {
    let members = spec.ensemble.as_ref().map(Ensemble::members).unwrap_or_default();
    if members.is_empty() {
        return Ok(own);
    }
    let mut versions = vec![own];
    for (_, member) in members {
        let id = resolve(context, caller, member).await?;
        versions.push(registry::version(context, caller, &id.model, id.number).await?);
    }
    fitted(
        &context.control.current(),
        spec,
        &versions.iter().collect::<Vec<_>>(),
    )
}
