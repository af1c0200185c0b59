//! The settings that `covey deploy` takes from an existing deployment, and the notice that lists them.

use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::deployment_spec::Target;
use covey_proto::v1::ensemble::Choice;
use covey_proto::v1::ensemble::fallback::Answer;
use covey_proto::v1::get_version_request::Which;
use covey_state::registry::component;
use tonic::Code;

/// What remains of an existing ensemble when `--model` names the only model that predicts: a fallback that was chosen
/// for that model, the steps that feed its vector inputs or the retrieval, and the feature service unless its own replaces it.
pub(super) async fn without_other_models(
    client: &Client,
    existing: &v1::DeploymentSpec,
    given: &v1::DeploymentSpec,
) -> Result<Option<v1::Ensemble>, CliError> {
    let Some(ensemble) = &existing.ensemble else {
        return Ok(None);
    };
    let is_same_model = existing.model == given.model;
    let predicted_alone = is_same_model && ensemble.steps.is_empty() && ensemble.choice.is_none();
    let mut remaining = v1::Ensemble::default();
    // A fallback model of a larger ensemble may depend on the service that is removed with it.
    let is_independent = |it: &v1::ensemble::Fallback| {
        ensemble.service.is_empty() || matches!(it.answer, Some(Answer::Value(_)))
    };
    if predicted_alone || is_same_model && ensemble.fallback.as_ref().is_some_and(is_independent) {
        remaining.fallback.clone_from(&ensemble.fallback);
    }
    let version = if ensemble.steps.is_empty() && ensemble.service.is_empty() {
        None
    } else {
        target_version(client, given).await?
    };
    let is_read = |step| version.as_ref().is_some_and(|it| reads_vector(it, step));
    if existing.retrieval.is_some() || ensemble.steps.iter().any(is_read) {
        remaining.steps.clone_from(&ensemble.steps);
    }
    // The service does not provide the output of a removed step.
    let is_step = |input: &v1::SignatureField| ensemble.steps.iter().any(|it| it.input == input.name);
    let needs_service = version.is_none_or(|it| it.service.is_empty() && !it.signature.iter().any(is_step));
    // Rollouts and rollbacks serve the model's earlier versions, which may depend on the default service.
    if predicted_alone || needs_service || !remaining.steps.is_empty() {
        remaining.service.clone_from(&ensemble.service);
    }
    Ok((remaining != v1::Ensemble::default()).then_some(remaining))
}

/// The declaration without its fallback model, if it has one. Only the server knows whether that fits the new version.
pub(super) fn without_fallback_model(spec: &v1::DeploymentSpec) -> Option<v1::DeploymentSpec> {
    let mut ensemble = spec.ensemble.clone()?;
    ensemble
        .fallback
        .take_if(|it| !matches!(it.answer, Some(Answer::Value(_))))?;
    Some(v1::DeploymentSpec {
        ensemble: (ensemble != v1::Ensemble::default()).then_some(ensemble),
        ..spec.clone()
    })
}

/// Whether a declaration was rejected for its content, so that nothing has changed.
pub(super) fn is_rejection(status: &tonic::Status) -> bool {
    matches!(
        status.code(),
        Code::InvalidArgument | Code::NotFound | Code::PermissionDenied
    )
}

/// The settings of `merged` that are not defaults and do not come from the command line, whose settings are `given`.
pub(super) fn kept(given: &v1::DeploymentSpec, merged: &v1::DeploymentSpec) -> Vec<&'static str> {
    let mut kept = selected([
        (
            "replicas",
            merged.scaling.is_none() && merged.replicas != given.replicas,
        ),
        ("autoscaling", merged.scaling != given.scaling),
        ("queue_limit", merged.queue_limit != given.queue_limit),
        ("log_predictions", merged.log_predictions != given.log_predictions),
        (
            "log_retention",
            merged.log_retention_micros != given.log_retention_micros,
        ),
        ("log_sample", merged.log_sample != given.log_sample),
        ("labels", merged.labels != given.labels),
        (
            "max_staleness",
            merged.max_staleness_micros != given.max_staleness_micros,
        ),
        (
            "max_input_lag",
            merged.max_input_lag_micros != given.max_input_lag_micros,
        ),
        ("rollout", given.rollout.is_none() && merged.rollout.is_some()),
        (
            "rollout limits",
            given.rollout.is_some() && merged.rollout != given.rollout,
        ),
        ("outputs", !merged.outputs.is_empty()),
        ("retrieval", merged.retrieval.is_some()),
        ("rules_service", !merged.rules_service.is_empty()),
    ]);
    if given.ensemble.is_none() {
        kept.extend(ensemble_settings(merged));
    }
    kept
}

/// The ensemble settings of `existing` that `merged` lacks.
pub(super) fn removed(existing: &v1::DeploymentSpec, merged: &v1::DeploymentSpec) -> Vec<&'static str> {
    let mut removed = ensemble_settings(existing);
    let remaining = ensemble_settings(merged);
    removed.retain(|name| !remaining.contains(name));
    removed
}

/// Lists the kept and the removed settings on standard error.
pub(super) fn print(name: &str, kept: &[&str], removed: &[&str]) {
    if !kept.is_empty() {
        print_notice(&format!(
            "keeping these settings of deployment `{name}`: {} (--replace resets them)",
            kept.join(", ")
        ));
    }
    if !removed.is_empty() {
        print_notice(&format!(
            "removing these settings of deployment `{name}`: {} (to keep them, omit --model and the ensemble options)",
            removed.join(", ")
        ));
    }
}

/// Whether a version reads the output of a step as a vector, such as a text embedding.
fn reads_vector(version: &v1::VersionSpec, step: &v1::ensemble::Step) -> bool {
    let mut inputs = version.signature.iter();
    inputs.any(|it| it.name != step.input && component::feature(&it.name) == step.input)
}

/// The version to deploy, if it exists and the caller may describe it.
async fn target_version(
    client: &Client,
    spec: &v1::DeploymentSpec,
) -> Result<Option<v1::VersionSpec>, CliError> {
    let request = v1::GetVersionRequest {
        model: spec.model.clone(),
        which: spec.target.clone().map(|target| match target {
            Target::Alias(alias) => Which::Alias(alias),
            Target::Version(number) => Which::Number(number),
        }),
    };
    match client.registry().get_version(request).await {
        Err(status) if matches!(status.code(), Code::NotFound | Code::PermissionDenied) => Ok(None),
        reply => Ok(reply?.into_inner().spec),
    }
}

fn ensemble_settings(spec: &v1::DeploymentSpec) -> Vec<&'static str> {
    let Some(ensemble) = &spec.ensemble else {
        return Vec::new();
    };
    selected([
        ("service", !ensemble.service.is_empty()),
        ("steps", !ensemble.steps.is_empty()),
        ("switch", matches!(ensemble.choice, Some(Choice::Switch(_)))),
        ("average", matches!(ensemble.choice, Some(Choice::Average(_)))),
        ("fallback", ensemble.fallback.is_some()),
    ])
}

fn selected(settings: impl IntoIterator<Item = (&'static str, bool)>) -> Vec<&'static str> {
    settings
        .into_iter()
        .filter_map(|(name, is_selected)| is_selected.then_some(name))
        .collect()
}
