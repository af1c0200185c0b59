//! The settings of a monitor that have no effect.

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::monitoring::monitor::Monitor;
use covey_state::registry::{ModelVersion, SignatureField};
use covey_state::serving::deployment::{Deployment, DeploymentRecord};
use covey_state::serving::ensemble::Member;
use covey_state::value::FeatureKind;

use super::deployments::{Columns, target_version, version_id};
use super::spelling::suggest;
use super::{Audit, Checked, Ineffective, ineffective};

/// The name of the model's output in `watch`.
const PREDICTION: &str = "prediction";

pub(super) async fn check(audit: &Audit, catalog: &ControlState, monitor: &Monitor) -> Checked {
    let deployment = &monitor.deployment;
    let first = catalog.monitors.values().find(|it| it.deployment == *deployment);
    if let Some(first) = first.filter(|first| first.name != monitor.name) {
        let problem = format!(
            "this monitor is ignored, because `{deployment}` uses monitor `{}`",
            first.name
        );
        return Ok(vec![ineffective("deployment", problem, "merge the two monitors")]);
    }
    let Some(record) = catalog.deployments.get(deployment) else {
        return Ok(Vec::new());
    };
    let members = members(&record.spec);
    let mut found = check_thresholds(monitor);
    found.extend(check_impressions(monitor, &record.spec));
    found.extend(check_pipeline(audit, catalog, monitor, &members));
    let versions = target_versions(audit, &members).await?;
    if let Some(primary) = versions.first() {
        let inputs: Vec<SignatureField> = versions.iter().flat_map(|it| it.spec.signature.clone()).collect();
        let monitor =
            &catalog.monitor_for_model(monitor, |name| inputs.iter().any(|it| it.feature() == name));
        found.extend(check_inputs(monitor, &version_id(primary).to_string(), &inputs));
        found.extend(check_reference(audit, monitor, primary).await?);
    }
    found.extend(check_quality(audit, catalog, monitor, record, versions.first()).await?);
    Ok(found)
}

/// The thresholds above the maximum of their statistic. PSI has no maximum.
fn check_thresholds(monitor: &Monitor) -> Vec<Ineffective> {
    let js_threshold = if monitor.defaults.thresholds { None } else { Some(monitor.js_threshold) };
    let thresholds = [
        ("js_threshold", js_threshold, std::f64::consts::LN_2.sqrt()),
        ("ks_threshold", monitor.ks_threshold, 1.0),
        ("new_category_share", monitor.new_category_share, 1.0),
    ];
    let found = thresholds.into_iter().filter_map(|(field, threshold, highest)| {
        let threshold = threshold.filter(|threshold| *threshold > highest)?;
        let problem = format!("{threshold} is never reached, because the maximum is {highest:.2}");
        Some(ineffective(
            field,
            problem,
            "lower it, unless it is meant to disable this test",
        ))
    });
    found.collect()
}

/// A ranker selects its own impressions, so they differ from its training rows even if nothing has changed.
fn check_impressions(monitor: &Monitor, spec: &Deployment) -> Option<Ineffective> {
    (spec.retrieval.is_some() && monitor.reference.is_none()).then(|| {
        let problem = format!(
            "`{}` returns only its best candidates, but these impressions are compared with the training rows, which reports false drift",
            spec.name
        );
        ineffective("reference", problem, "set it to a previous window or a period")
    })
}

/// The models that contribute to a deployment's predictions, beginning with its own.
fn members(spec: &Deployment) -> Vec<Member> {
    let mut all = vec![spec.primary()];
    if let Some(ensemble) = &spec.ensemble {
        all.extend(ensemble.members().into_iter().map(|(_, member)| member.clone()));
    }
    all
}

/// The versions of all members, or none if any is unknown.
async fn target_versions(audit: &Audit, members: &[Member]) -> Result<Vec<ModelVersion>, Failure> {
    let mut versions = Vec::new();
    for member in members {
        let Some(version) = target_version(audit, member).await? else {
            return Ok(Vec::new());
        };
        versions.push(version);
    }
    Ok(versions)
}

fn check_pipeline(
    audit: &Audit,
    catalog: &ControlState,
    monitor: &Monitor,
    members: &[Member],
) -> Option<Ineffective> {
    let pipeline = catalog.pipelines.get(monitor.pipeline.as_ref()?)?;
    let is_served = members.iter().any(|member| member.model == pipeline.model);
    (!is_served && audit.may_describe(ObjectKind::Pipeline, &pipeline.name)).then(|| {
        let problem = format!(
            "`{}` trains model `{}`, which deployment `{}` does not serve",
            pipeline.name, pipeline.model, monitor.deployment
        );
        ineffective(
            "pipeline",
            problem,
            "name a pipeline that trains the served model",
        )
    })
}

/// The settings that refer to inputs which `version` does not have.
fn check_inputs(monitor: &Monitor, version: &str, inputs: &[SignatureField]) -> Vec<Ineffective> {
    let names: Vec<String> = inputs.iter().map(|input| input.name.clone()).collect();
    let vectors = covey_state::registry::component::vectors_of(inputs)
        .into_keys()
        .collect();
    let watchable = [names.clone(), vectors, vec![PREDICTION.to_owned()]].concat();
    let mut found = Vec::new();
    for (field, given, known) in [
        ("watch", &monitor.watch, &watchable),
        ("segments", &monitor.segments, &names),
    ] {
        for name in given.iter().filter(|name| !known.contains(name)) {
            let fix = suggest(name, known, "name an input of the model, or remove it");
            found.push(ineffective(
                field,
                format!("`{name}` is not an input of {version}"),
                fix,
            ));
        }
    }
    let has = |kind: FeatureKind| inputs.iter().any(|input| input.kind == kind);
    let watches_prediction = monitor.watch.iter().any(|name| name == PREDICTION);
    if monitor.ks_threshold.is_some() && !has(FeatureKind::Numeric) && !watches_prediction {
        found.push(ineffective(
            "ks_threshold",
            format!("{version} has no numeric input"),
            "remove it",
        ));
    }
    if monitor.new_category_share.is_some() && !has(FeatureKind::Categorical) {
        let problem = format!("{version} has no categorical input");
        found.push(ineffective("new_category_share", problem, "remove it"));
    }
    found
}

/// What the version's reference data cannot support.
async fn check_reference(audit: &Audit, monitor: &Monitor, version: &ModelVersion) -> Checked {
    let id = version_id(version);
    let found = covey_drift::ineffective_drift_settings(&audit.context, &audit.caller, monitor, &id).await?;
    let found = found
        .into_iter()
        .map(|(field, problem, fix)| ineffective(field, problem, fix));
    Ok(found.collect())
}

async fn check_quality(
    audit: &Audit,
    catalog: &ControlState,
    monitor: &Monitor,
    record: &DeploymentRecord,
    version: Option<&ModelVersion>,
) -> Checked {
    let Some(settings) = &monitor.quality else {
        return Ok(Vec::new());
    };
    let task = match version {
        Some(version) => covey_drift::model_task(&audit.context, &audit.caller, &version_id(version)).await?,
        None => None,
    };
    let columns = version.and_then(|version| Columns::of(catalog, record, version));
    let logged = columns.as_ref().map(|columns| columns.logged.as_slice());
    let found =
        covey_drift::ineffective_quality_settings(&record.spec, Some(settings), task.as_deref(), logged);
    let own = found
        .into_iter()
        .filter(|(field, _)| field.starts_with("quality"));
    let own = own.map(|(field, problem)| match field {
        "quality" => ineffective(field, problem, "set `log_predictions: true` in the deployment"),
        _ => ineffective(field, problem, "change or remove it"),
    });
    Ok(own.collect())
}
