//! Displays deployments: a list of all, or one with its replicas.

use covey_cli_core::output::{Card, Listing, Output, print_line};
use covey_proto::v1;
use covey_proto::v1::deployment_spec::Target;
use covey_state::serving::deployment::PREDICTION_LOG_RETENTION_MICROS;
use covey_state::time_span::format_time_span;
use serde_json::Value as Json;

use super::labels::policy_json;
use super::{approval, desired_replicas, ensemble, outputs, rollout, scaling};

/// One row per deployment.
pub(super) fn listing(deployments: &[v1::Deployment]) -> Listing {
    let mut listing = Listing::new(&[
        "deployment",
        "model",
        "serves",
        "ready",
        "replicas",
        "versions",
        "predictions",
        "revision",
        "owner",
        "blocked reason",
    ]);
    for deployment in deployments {
        let spec = deployment.spec.clone().unwrap_or_default();
        let ready: Vec<&v1::Replica> = deployment
            .replicas
            .iter()
            .filter(|replica| replica.state == "ready")
            .collect();
        let mut versions: Vec<u64> = ready.iter().map(|replica| replica.version).collect();
        versions.sort_unstable();
        versions.dedup();
        listing.row([
            spec.name.clone().into(),
            spec.model.clone().into(),
            target_text(&spec).into(),
            ready.len().into(),
            desired_replicas(deployment).into(),
            versions.into(),
            deployment
                .replicas
                .iter()
                .map(|replica| replica.predictions)
                .sum::<u64>()
                .into(),
            deployment.revision.into(),
            deployment.owner.clone().into(),
            deployment.blocked_reason.clone().into(),
        ]);
    }
    listing
}

/// Prints a deployment's settings and replicas.
pub(super) fn show(deployment: &v1::Deployment, output: Output) {
    let spec = deployment.spec.clone().unwrap_or_default();
    let mut replicas = Listing::new(&["node", "state", "version", "predictions", "restarts", "error"]);
    for replica in &deployment.replicas {
        replicas.row([
            replica.node.clone().into(),
            replica.state.clone().into(),
            covey_cli_core::output::version(replica.version),
            replica.predictions.into(),
            replica.restarts.into(),
            [&replica.error, &replica.warning]
                .into_iter()
                .find(|it| !it.is_empty())
                .cloned()
                .unwrap_or_default()
                .into(),
        ]);
    }
    let card = Card::default()
        .with("deployment", spec.name.clone())
        .with("model", spec.model.clone())
        .with("serves", target_text(&spec))
        .with("replicas wanted", desired_replicas(deployment))
        .with("queue limit", spec.queue_limit)
        .with("log predictions", spec.log_predictions)
        .with("log retention", log_retention(&spec))
        .with("label policy", policy_json(spec.labels.as_ref()))
        .with("revision", deployment.revision)
        .with("owner", deployment.owner.clone());
    let card = if deployment.blocked_reason.is_empty() {
        card
    } else {
        card.with("blocked reason", deployment.blocked_reason.clone())
    };
    let card = match deployment.rollout.as_ref().filter(|status| status.refused > 0) {
        Some(status) => card.with("rolled back version", status.refused),
        None => card,
    };
    let evidence = deployment.rollout.as_ref().and_then(|it| it.evidence.as_ref());
    let card = match evidence.filter(|it| !it.fault.is_empty()) {
        Some(evidence) => card.with("new version not ready", evidence.fault.clone()),
        None => card,
    };
    let card = match spec.max_staleness_micros {
        Some(micros) => card.with("max staleness", format_time_span(micros)),
        None => card,
    };
    let card = match spec.max_input_lag_micros {
        Some(micros) => card.with("max input lag", format_time_span(micros)),
        None => card,
    };
    let card = match spec.log_sample {
        Some(share) => card.with("log sample", share),
        None => card,
    };
    let card = approval::add_to_card(card, deployment.approval.as_ref());
    let card = outputs::add_to_card(card, &spec.outputs);
    let card = match spec.rules_service.as_str() {
        "" => card,
        name => card.with("rules service", format!("{name}@{}", spec.rules_revision)),
    };
    let card = ensemble::add_to_card(card, spec.ensemble.as_ref());
    let card = rollout::add_to_card(card, spec.rollout.as_ref());
    let card = scaling::add_to_card(card, spec.scaling.as_ref(), deployment.scaled.as_ref());
    match output {
        Output::Table => {
            card.print(output);
            print_line("");
            replicas.print(output);
        }
        Output::Json => card.with("replicas", replicas.json()).print(output),
    }
}

fn target_text(spec: &v1::DeploymentSpec) -> String {
    match &spec.target {
        Some(Target::Alias(alias)) => format!("alias {alias}"),
        Some(Target::Version(version)) => format!("version {version}"),
        None => String::new(),
    }
}

/// How long logged predictions are kept; null if the deployment does not log them.
fn log_retention(spec: &v1::DeploymentSpec) -> Json {
    let retention = spec
        .log_retention_micros
        .unwrap_or(PREDICTION_LOG_RETENTION_MICROS);
    if spec.log_predictions {
        format_time_span(retention).into()
    } else {
        Json::Null
    }
}
