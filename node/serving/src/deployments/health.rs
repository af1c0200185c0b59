//! What a deployment accepts and whether it can serve, for clients and `covey doctor`.

use std::collections::BTreeSet;

use covey_features::{online, retention};
use covey_proto::convert::type_parameters;
use covey_proto::v1;
use covey_proto::v1::deployment_signature::Input;
use covey_registry::{readers, registry};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::registry::ModelVersion;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::{DataType, Rejection};
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

use crate::replicas::default_service;
use crate::request::pinned::resolve;
use crate::request::{adapt, ensemble};
use crate::{REPORT_TIMEOUT, fetch_reports, with_replicas};

/// The inputs of the version that serves a deployment.
pub(crate) async fn signature(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    replicas: &[v1::Replica],
) -> Result<v1::DeploymentSignature, Failure> {
    let version = serving_version(context, caller, record, replicas).await?;
    let inputs = accepted_inputs(context, &version)?;
    let mut candidate_inputs = Vec::new();
    let candidate = record
        .progress
        .as_ref()
        .and_then(|it| it.current.as_ref())
        .map(|it| it.version);
    let mut others: BTreeSet<u64> = replicas
        .iter()
        .filter(|it| it.model == version.model)
        .map(|it| it.version)
        .chain(candidate)
        .collect();
    others.retain(|number| ![0, version.number].contains(number));
    let service = default_service::of(&context.control.current(), record);
    for number in others {
        let other = registry::version(context, caller, &version.model, number).await;
        for input in other
            .and_then(|other| default_service::bind(&context.control.current(), service.as_ref(), other))
            .and_then(|other| accepted_inputs(context, &other))
            .unwrap_or_default()
        {
            if inputs
                .iter()
                .chain(&candidate_inputs)
                .all(|known| known.name != input.name)
            {
                candidate_inputs.push(input);
            }
        }
    }
    let tensors = version.spec.typed.iter().flat_map(|it| &it.tensors);
    let columns = version.spec.columns().iter().filter(|it| !it.shape.is_empty());
    Ok(v1::DeploymentSignature {
        input_tensors: tensors.cloned().map(Into::into).collect(),
        output_tensors: columns
            .map(|it| v1::TensorShape {
                name: it.name.clone(),
                shape: it.shape.clone(),
            })
            .collect(),
        version: version.number,
        raw: version.spec.service.is_none(),
        inputs,
        candidate_inputs,
    })
}

/// Checks that the data for a version's features exists as of now.
pub(crate) async fn check_features(
    context: &Context,
    caller: &Caller,
    version: &ModelVersion,
) -> Result<(), Failure> {
    let Some(service) = version.spec.pinned_service() else {
        return Ok(());
    };
    let plan = online::plan(
        context,
        caller,
        service,
        (Some(&version.spec.signature), &TableRows::default()),
    )
    .await?;
    let now = context.clock.now();
    retention::check(
        &plan,
        &online::resolve_read_times(context, vec![now], 1)?,
        0..1,
        now,
    )
    .map_err(|failure| {
        Failure::Rejected(Rejection::WrongState {
            kind: "model version".to_owned(),
            name: format!("{}@{}", version.model, version.number),
            state: "missing history".to_owned(),
            hint: failure.to_string(),
        })
    })
}

/// Sets the reason of each deployment that lacks a grant or a share. Replicas, rollouts and scaling do not depend on it.
pub fn add_blocked_reasons<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployments: &'a mut [v1::Deployment],
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let deadline = caller.deadline.min(Instant::now() + REPORT_TIMEOUT);
        let caller = caller.clone().allowing_stale().with_deadline(deadline);
        let mut checks = Vec::with_capacity(deployments.len());
        for deployment in deployments {
            checks.push(add_blocked_reason(context, &caller, deployment));
        }
        join_all(checks).await;
    })
}

async fn add_blocked_reason(context: &Context, caller: &Caller, deployment: &mut v1::Deployment) {
    let catalog = context.control.current();
    let Some(record) = deployment
        .spec
        .as_ref()
        .and_then(|it| catalog.deployments.get(&it.name))
    else {
        return;
    };
    let check = async {
        readers::check_shares(context, caller, record).await?;
        readers::check_deployment(context, caller, record).await
    };
    if let Ok(Err(Failure::Denied { reason })) = timeout_at(caller.deadline, check).await {
        deployment.blocked_reason = reason;
    }
}

/// A finding for each deployment that cannot serve, or does not serve its target version.
pub async fn findings(context: &Context, caller: &Caller) -> Vec<v1::Finding> {
    let records: Vec<_> = context.control.current().deployments.values().cloned().collect();
    let reports = fetch_reports(context, caller, &records).await;
    let mut found = Vec::new();
    // Unavailable groups have their own findings and must not delay them.
    let caller = &caller
        .clone()
        .with_deadline(caller.deadline.min(Instant::now() + 2 * REPORT_TIMEOUT));
    for record in records {
        found.extend(unchecked_columns(context, caller, &record).await);
        let name = &record.spec.name;
        let replicas = with_replicas(record.clone(), &reports).replicas;
        let inputs = async {
            readers::check_searches(&context.control.current(), &record)?;
            check_features(
                context,
                caller,
                &serving_version(context, caller, &record, &replicas).await?,
            )
            .await
        };
        let failure = inputs.await.err().filter(|failure| !failure.is_transient());
        let warnings = replicas
            .iter()
            .filter(|it| it.state == "ready")
            .map(|it| &it.warning);
        let error = replicas
            .iter()
            .map(|it| &it.error)
            .chain(warnings)
            .find(|it| !it.is_empty());
        let is_ready = replicas.iter().any(|replica| replica.state == "ready");
        let is_unreachable =
            !replicas.is_empty() && replicas.iter().all(|replica| replica.state == "unreachable");
        let held = record
            .progress
            .as_ref()
            .and_then(|it| Some((it.stable, it.rolled_back?, it.history.last()?)));
        let (severity, what) = match (failure, error, held) {
            (Some(failure), ..) => (v1::Severity::Critical, format!("it cannot serve: {failure}")),
            (None, Some(error), _) if !is_ready => {
                (v1::Severity::Critical, format!("it cannot serve: {error}"))
            }
            _ if is_unreachable => (
                v1::Severity::Critical,
                "it cannot serve: no replica is reachable".to_owned(),
            ),
            (None, Some(error), _) => (v1::Severity::Warning, format!("a replica reports: {error}")),
            (None, None, Some((stable, target, last))) => (
                v1::Severity::Notice,
                format!(
                    "version {stable} serves, because version {target} was rolled back: {}",
                    last.reason
                ),
            ),
            (None, None, None) => continue,
        };
        found.push(v1::Finding {
            severity: severity.into(),
            topic: "deployment".to_owned(),
            subject: name.clone(),
            what,
            next: format!("see `covey deploy show {name}`"),
        });
    }
    found
}

/// A notice for a deployment that receives PII columns only because it has no owner.
async fn unchecked_columns(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
) -> Option<v1::Finding> {
    if record.owner.is_some() {
        return None;
    }
    let catalog = context.control.current();
    let reads = readers::ungranted_reads(context, caller, &catalog, record)
        .await
        .ok()?;
    let mut columns: Vec<String> = reads.iter().map(|read| read.object().to_string()).collect();
    columns.dedup();
    (!columns.is_empty()).then(|| v1::Finding {
        severity: v1::Severity::Notice.into(),
        topic: "deployment".to_owned(),
        subject: record.spec.name.clone(),
        what: format!(
            "it uses personal data without an owner or a grant: {}",
            columns.join(", ")
        ),
        next: "run `covey owner transfer`, or `covey feature grant`".to_owned(),
    })
}

/// The version that serves or is loading; if that fails, the one that replicas keep. That of an ensemble has all members' inputs.
async fn serving_version(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    replicas: &[v1::Replica],
) -> Result<ModelVersion, Failure> {
    let spec = record.effective_spec();
    let number = match replicas
        .iter()
        .find(|it| it.version > 0 && it.model == spec.model && !it.error.is_empty())
    {
        Some(replica) => replica.version,
        None => resolve(context, caller, &spec.primary()).await?.number,
    };
    let version = registry::version(context, caller, &spec.model, number).await?;
    ensemble::public_version(context, caller, record, version).await
}

fn accepted_inputs(context: &Context, version: &ModelVersion) -> Result<Vec<Input>, Failure> {
    let input = |name: &str, data_type: DataType, join_key| Input {
        name: name.to_owned(),
        data_type: v1::DataType::from(data_type).into(),
        element: type_parameters(data_type).0,
        dimension: type_parameters(data_type).1,
        join_key,
    };
    let Some(service) = version.spec.pinned_service() else {
        return Ok(adapt::typed_inputs(&version.spec)
            .iter()
            .map(|(name, data_type)| input(name, *data_type, false))
            .collect());
    };
    let plan = ServicePlan::from_catalog(&context.control.current(), service)?;
    let is_key = |name: &str| {
        plan.views
            .iter()
            .flat_map(|view| &view.keys)
            .any(|key| key.name == name)
    };
    Ok(plan
        .typed_inputs()
        .into_iter()
        .map(|(name, data_type)| input(name, data_type, is_key(name)))
        .collect())
}
