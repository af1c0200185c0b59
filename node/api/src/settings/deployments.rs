//! The settings of a deployment that have no effect.

use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::access::ObjectKind;
use covey_state::registry::{ModelVersion, VersionId};
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::Member;
use covey_state::serving::rollout::{Limits, Rollout, Step};

use super::spelling::suggest;
use super::{Audit, Checked, Ineffective, ineffective, optional, rules};

pub(super) async fn check(audit: &Audit, catalog: &ControlState, record: &DeploymentRecord) -> Checked {
    let context = &audit.context;
    let caller = &audit.caller;
    let spec = &record.spec;
    let mut found = check_declaration(spec);
    found.extend(rules::check_service(audit, catalog, spec));
    let limits = if audit.may_describe(ObjectKind::Model, &spec.model) {
        covey_serving::limit_warnings(context, caller, spec).await
    } else {
        covey_serving::ineffective_limits(spec, None, catalog.version())
    };
    for sentence in limits {
        let (problem, fix) = sentence
            .rsplit_once("; ")
            .unwrap_or((sentence.as_str(), "change or remove the limit"));
        found.push(ineffective("rollout.limits", problem, fix));
    }
    let by = spec.rollout.as_ref().map_or(&[][..], |plan| &plan.by[..]);
    let has_rules = !spec.outputs.is_empty() || spec.retrieval.is_some();
    if by.is_empty() && spec.labels.is_none() && spec.default_service().is_none() && !has_rules {
        return Ok(found);
    }
    let Some(version) = target_version(audit, &spec.primary()).await? else {
        return Ok(found);
    };
    let id = version_id(&version);
    found.extend(rules::check_model_revision(audit, catalog, record, &version));
    if let Some(columns) = Columns::of(catalog, record, &version) {
        for name in by.iter().filter(|name| !columns.request.contains(name)) {
            let problem = format!(
                "`{name}` is not a request column of {id}, so it does not route requests that lack it"
            );
            let fix = suggest(name, &columns.request, "use a join key or a request feature");
            found.push(ineffective("rollout.by", problem, fix));
        }
    }
    if let (Some(name), Some(own)) = (spec.default_service(), version.spec.service.as_deref())
        && name != own
        && spec
            .ensemble
            .as_ref()
            .is_some_and(|it| it.fallback_member().is_none())
    {
        let problem = format!("`{name}` is not used, because {id} has its own feature service `{own}`");
        found.push(ineffective("service", problem, "remove it"));
    }
    if spec.labels.is_some() {
        let task = covey_drift::model_task(context, caller, &id).await?;
        for (field, problem) in covey_drift::ineffective_quality_settings(spec, None, task.as_deref(), None) {
            found.push(ineffective(field, problem, "use a label that the model predicts"));
        }
    }
    Ok(found)
}

/// The version that a model of a deployment points to; `None` if it does not exist or the caller may not see it.
pub(super) async fn target_version(audit: &Audit, member: &Member) -> Result<Option<ModelVersion>, Failure> {
    let context = &audit.context;
    let caller = &audit.caller;
    let model = member.model.as_str();
    if !audit.may_describe(ObjectKind::Model, model) {
        return Ok(None);
    }
    let number = match &member.target {
        Target::Version(number) => Some(*number),
        Target::Alias(alias) => optional(registry::alias(context, caller, model, alias).await)?.flatten(),
    };
    let Some(number) = number else {
        return Ok(None);
    };
    optional(registry::version(context, caller, model, number).await)
}

pub(super) fn version_id(version: &ModelVersion) -> VersionId {
    VersionId {
        model: version.model.clone(),
        number: version.number,
    }
}

/// The columns with which a deployment serves a version.
pub(super) struct Columns {
    /// Those that requests supply.
    pub(super) request: Vec<String>,
    /// Those that the prediction log stores.
    pub(super) logged: Vec<String>,
}

impl Columns {
    /// `None` if they cannot be determined from this version alone.
    pub(super) fn of(
        catalog: &ControlState,
        record: &DeploymentRecord,
        version: &ModelVersion,
    ) -> Option<Self> {
        if record
            .spec
            .ensemble
            .as_ref()
            .is_some_and(|it| !it.members().is_empty())
        {
            return None;
        }
        let Some(service) = version.spec.pinned_service().or_else(|| record.pinned_service()) else {
            let request: Vec<String> = version.spec.signature.iter().map(|it| it.name.clone()).collect();
            let logged = request.clone();
            return Some(Self { request, logged });
        };
        let plan = ServicePlan::from_catalog(catalog, service).ok()?;
        let request: Vec<String> = plan.inputs().into_iter().map(str::to_owned).collect();
        let logged = request.iter().chain(&plan.names).cloned().collect();
        Some(Self { request, logged })
    }
}

/// The settings that other settings of the same definition disable.
fn check_declaration(spec: &Deployment) -> Vec<Ineffective> {
    let mut found = spec.rollout.as_ref().map(check_rollout).unwrap_or_default();
    if spec.log_sample.is_some() && !spec.log_predictions {
        let fix = "set `log_predictions: true`, or remove it";
        found.push(ineffective("log_sample", "no predictions are logged", fix));
    }
    if spec.log_retention_micros.is_some() && !spec.log_predictions {
        let fix = "set `log_predictions: true`, or remove it";
        found.push(ineffective("log_retention", "no predictions are logged", fix));
    }
    if let Some(scaling) = spec.scaling.filter(|scaling| scaling.min == scaling.max) {
        let problem = format!(
            "`min` and `max` are both {}, so the count never changes",
            scaling.max
        );
        found.push(ineffective(
            "replicas.target",
            problem,
            "raise `max`, or give `replicas` as a number",
        ));
    }
    found
}

fn check_rollout(plan: &Rollout) -> Vec<Ineffective> {
    let mut found = Vec::new();
    let defaults = Limits::try_from(v1::rollout::Limits::default());
    if !plan.limits.needs_labels() && defaults.is_ok_and(|it| it.labels_min != plan.limits.labels_min) {
        let fix = "add `limits.quality`, or remove it";
        found.push(ineffective(
            "rollout.limits.labels_min",
            "no limit uses labels",
            fix,
        ));
    }
    if !plan.limits.needs_labels() && plan.limits.days_min.is_some() {
        let fix = "add `limits.quality`, or remove it";
        found.push(ineffective(
            "rollout.limits.days_min",
            "no limit uses labels",
            fix,
        ));
    }
    if !plan.by.is_empty() && !plan.limits.needs_labels() && !plan.steps.iter().any(Step::is_split) {
        let fix = "add a step with a `share` between 0 and 1, or remove it";
        found.push(ineffective("rollout.by", "no step splits the traffic", fix));
    }
    found
}
