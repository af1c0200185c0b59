//! The gRPC service `covey.v1.Monitoring`: converts requests and replies for drift monitoring and pipelines.

mod pii;

use std::pin::Pin;
use std::sync::Arc;

use covey_auth::Visibility;
use covey_auth::work::ChangeAccess;
use covey_batch::export;
use covey_cluster::Consistency;
use covey_datasets::dataset;
use covey_http::admission::Guard;
use covey_ops::owners::Succession;
use covey_proto::metadata::with_warning;
use covey_proto::v1;
use covey_proto::v1::monitoring_server::Monitoring;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind, WorkKind};
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::pipeline::{Cause, Pipeline};
use covey_state::monitoring::monitor::Monitor;
use covey_state::{ClusterFeature, GroupId, Key, Record, Timestamp};
use covey_training::{custom_jobs, pipelines};
use futures::{Stream, TryStreamExt};
use tonic::{Request, Response, Status};

use self::pii::DriftMask;

/// The implementation of the service.
pub struct MonitoringApi {
    context: Context,
}

impl MonitoringApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// Converts a stored monitor. Clients can tell by the absence of `defaults` that the cluster does not store it.
    fn monitor_to_wire(&self, monitor: Monitor) -> v1::Monitor {
        let mut wire = v1::Monitor::from(monitor);
        if self
            .context
            .control
            .current()
            .version()
            .lacks(ClusterFeature::DriftDetails)
        {
            wire.defaults = None;
        }
        wire
    }

    /// Checks that the caller may take a monitor away from the deployment that it is stored with, if any.
    async fn authorize_replacement(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        name: &str,
    ) -> Result<(), Failure> {
        if visibility.allows(Action::Alter, &Object::all(ObjectKind::Deployment)) {
            return Ok(());
        }
        let groups = &self.context.groups;
        let key = Key::Monitor(name.to_owned());
        let stored = groups
            .get(caller, GroupId::CONTROL, key, Consistency::Linearizable)
            .await?;
        let Some(Record::Monitor(stored)) = stored else {
            return Ok(());
        };
        let allowed = visibility.require(
            Action::Alter,
            Object::named(ObjectKind::Deployment, &stored.deployment),
        );
        allowed.map_err(|failure| match failure {
            Failure::Denied { .. } => Failure::Denied {
                reason: format!(
                    "monitor `{name}` belongs to a deployment that you may not alter; choose another name"
                ),
            },
            other => other,
        })
    }

    /// The dataset of a replay, if it has one and the caller may read all its columns.
    async fn replayed_dataset(
        &self,
        caller: &Caller,
        request: &Request<v1::ReplayDriftRequest>,
    ) -> Result<Option<DatasetManifest>, Failure> {
        let name = &request.get_ref().dataset;
        let version = request.get_ref().dataset_version;
        if name.is_empty() {
            return Ok(None);
        }
        let manifest =
            dataset::manifest(&self.context, caller, name, (version > 0).then_some(version)).await?;
        let pii_policy = Guard::pii_policy(request.extensions());
        let hidden = pii_policy
            .hidden_in_dataset(&self.context, caller, &manifest)
            .await?;
        if !hidden.is_empty() {
            Guard::files(request.extensions())?.audit_denied_dataset(name);
            return Err(crate::training::hidden_dataset_error(name));
        }
        Ok(Some(manifest))
    }

    /// The deployments to flush for a request. An empty name stands for all that the caller may write.
    fn flushed(&self, visibility: &Visibility, name: String) -> Vec<String> {
        if !name.is_empty() || visibility.allows(Action::Write, &Object::all(ObjectKind::Deployment)) {
            return vec![name];
        }
        let is_writable = |name: &&String| {
            let deployment = Object::named(ObjectKind::Deployment, name.as_str());
            visibility.covers(ObjectKind::Deployment, name) && visibility.allows(Action::Write, &deployment)
        };
        let control = self.context.control.current();
        control.deployments.keys().filter(is_writable).cloned().collect()
    }
}

/// Assigns a pipeline's owner, authorizes it and stores it.
async fn store_pipeline(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    guard: Option<&Guard>,
    pii_policy: &covey_auth::PiiPolicy,
    mut pipeline: Pipeline,
) -> Result<Pipeline, Failure> {
    let catalog = context.groups.sync_catalog(caller).await?;
    context.assign_pipeline_owner(caller, &catalog, &mut pipeline);
    ChangeAccess::new(context, caller, visibility)
        .pipeline(&pipeline)
        .await?;
    if pipeline.run.is_some() {
        let guard = guard.ok_or_else(|| Failure::invalid("pipeline.run", "the caller is unknown"))?;
        custom_jobs::admit_pipeline(context, &guard.requester().principal, &mut pipeline)?;
    }
    crate::training::check_pipeline_weights(context, caller, &pipeline, pii_policy).await?;
    pipelines::apply(context, caller, pipeline).await
}

impl Monitoring for MonitoringApi {
    async fn apply_monitor(
        &self,
        request: Request<v1::ApplyMonitorRequest>,
    ) -> Result<Response<v1::Monitor>, Status> {
        let declared = request.get_ref().monitor.as_ref();
        declared
            .map_or(Ok(()), covey_drift::check_quality_settings)
            .map_err(Failure::from)?;
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let pii_policy = Guard::pii_policy(request.extensions());
        let monitor = Monitor::from(request.into_inner().monitor.unwrap_or_default());
        visibility.require_uses(&monitor)?;
        crate::quality::authorize_query(&self.context, &caller, &monitor, &pii_policy).await?;
        self.authorize_replacement(&caller, &visibility, &monitor.name)
            .await?;
        let monitor = covey_drift::apply_monitor(&self.context, &caller, monitor).await?;
        Ok(Response::new(self.monitor_to_wire(monitor)))
    }

    async fn list_monitors(
        &self,
        request: Request<v1::ListMonitorsRequest>,
    ) -> Result<Response<v1::ListMonitorsReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let monitors = covey_drift::monitors(&self.context)
            .into_iter()
            .filter(|monitor| visibility.lists(ObjectKind::Deployment, &monitor.deployment))
            .map(|monitor| self.monitor_to_wire(monitor))
            .collect();
        Ok(Response::new(v1::ListMonitorsReply { monitors }))
    }

    async fn list_drift(
        &self,
        request: Request<v1::ListDriftRequest>,
    ) -> Result<Response<v1::ListDriftReply>, Status> {
        let is_listed = listed_deployments(&request)?;
        let caller = Caller::of(&request).for_listing();
        let pii_policy = Guard::pii_policy(request.extensions());
        let request = request.into_inner();
        let mut mask = DriftMask::new(&self.context, &caller, &pii_policy);
        mask.check_filter(&request.deployment, &request.segment).await?;
        let mut reports = covey_drift::listed_reports(&self.context, &caller, &request, &is_listed).await?;
        mask.reports(&request.deployment, &mut reports).await?;
        Ok(Response::new(v1::ListDriftReply { reports }))
    }

    async fn list_alerts(
        &self,
        request: Request<v1::ListDriftRequest>,
    ) -> Result<Response<v1::ListAlertsReply>, Status> {
        let is_listed = listed_deployments(&request)?;
        let caller = Caller::of(&request).for_listing();
        let pii_policy = Guard::pii_policy(request.extensions());
        let request = request.into_inner();
        let mut mask = DriftMask::new(&self.context, &caller, &pii_policy);
        mask.check_filter(&request.deployment, &request.segment).await?;
        let mut alerts = covey_drift::alerts(&self.context, &caller, &request).await?;
        alerts.retain(|alert| is_listed(&alert.deployment));
        mask.alerts(&mut alerts).await?;
        Ok(Response::new(v1::ListAlertsReply { alerts }))
    }

    async fn get_drift_distribution(
        &self,
        request: Request<v1::GetDriftDistributionRequest>,
    ) -> Result<Response<v1::DriftDistribution>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let request = request.into_inner();
        let mut mask = DriftMask::new(&self.context, &caller, &pii_policy);
        mask.check_filter(&request.deployment, &request.segment).await?;
        let mut distribution = covey_drift::distribution(&self.context, &caller, &request).await?;
        mask.distribution(&request.deployment, &mut distribution).await?;
        Ok(Response::new(distribution))
    }

    async fn replay_drift(
        &self,
        request: Request<v1::ReplayDriftRequest>,
    ) -> Result<Response<v1::ReplayDriftReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let dataset = self.replayed_dataset(&caller, &request).await?;
        let request = request.into_inner();
        let mut reports = covey_drift::replay(&self.context, &caller, &request, dataset.as_ref()).await?;
        let deployment = request.monitor.unwrap_or_default().deployment;
        let mut mask = DriftMask::new(&self.context, &caller, &pii_policy);
        mask.replay(&deployment, &mut reports).await?;
        Ok(Response::new(v1::ReplayDriftReply { reports }))
    }

    async fn flush_drift(
        &self,
        request: Request<v1::FlushDriftRequest>,
    ) -> Result<Response<v1::FlushDriftReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let mut rows = 0;
        for deployment in self.flushed(&visibility, request.into_inner().deployment) {
            rows += covey_drift::flush_cluster(&self.context, &caller, &deployment).await?;
        }
        Ok(Response::new(v1::FlushDriftReply { rows }))
    }

    async fn record_labels(
        &self,
        request: Request<v1::RecordLabelsRequest>,
    ) -> Result<Response<v1::RecordLabelsReply>, Status> {
        let caller = Caller::of(&request);
        let request = request.into_inner();
        let id = parse_request_id(&request.request_id, &caller)?;
        let reply = covey_drift::record_labels(&self.context, &caller, request, id).await?;
        Ok(Response::new(reply))
    }

    async fn get_performance(
        &self,
        request: Request<v1::ListDriftRequest>,
    ) -> Result<Response<v1::GetPerformanceReply>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let reply =
            crate::quality::performance(&self.context, &caller, request.into_inner(), &pii_policy).await?;
        Ok(Response::new(reply))
    }

    type ExportPredictionsStream =
        Pin<Box<dyn Stream<Item = Result<v1::ExportPredictionsReply, Status>> + Send>>;

    async fn export_predictions(
        &self,
        request: Request<v1::ExportPredictionsRequest>,
    ) -> Result<Response<Self::ExportPredictionsStream>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let chunks = export::export(&self.context, caller, request.into_inner(), pii_policy).await?;
        Ok(Response::new(Box::pin(chunks.map_err(Status::from))))
    }

    async fn remove_monitor(
        &self,
        request: Request<v1::RemoveMonitorRequest>,
    ) -> Result<Response<v1::RemoveMonitorReply>, Status> {
        let caller = Caller::of(&request);
        let v1::RemoveMonitorRequest { deployment, name } = request.into_inner();
        covey_serving::remove_monitor(&self.context, &caller, &deployment, name).await?;
        Ok(Response::new(v1::RemoveMonitorReply {}))
    }

    async fn remove_pipeline(
        &self,
        request: Request<v1::RemovePipelineRequest>,
    ) -> Result<Response<v1::RemovePipelineReply>, Status> {
        let caller = Caller::of(&request);
        pipelines::remove(&self.context, &caller, request.into_inner().name).await?;
        Ok(Response::new(v1::RemovePipelineReply {}))
    }

    async fn apply_pipeline(
        &self,
        request: Request<v1::ApplyPipelineRequest>,
    ) -> Result<Response<v1::Pipeline>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let guard = request.extensions().get::<Arc<Guard>>().cloned();
        let pii_policy = Guard::pii_policy(request.extensions());
        let pipeline = request.into_inner().pipeline.unwrap_or_default();
        let pipeline = Pipeline::try_from(pipeline).map_err(Failure::from)?;
        let context = &self.context;
        let succession = Succession::new(context, &caller, &visibility, WorkKind::Pipeline, &pipeline.name);
        let store = || {
            store_pipeline(
                context,
                &caller,
                &visibility,
                guard.as_deref(),
                &pii_policy,
                pipeline.clone(),
            )
        };
        let (stored, warning) = succession.apply(store).await?;
        Ok(with_warning(stored.into(), warning))
    }

    async fn list_pipelines(
        &self,
        request: Request<v1::ListPipelinesRequest>,
    ) -> Result<Response<v1::ListPipelinesReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let mut pipelines = pipelines::list(&self.context);
        pipelines.retain(|pipeline| visibility.lists(ObjectKind::Pipeline, &pipeline.name));
        let owners = covey_ops::owners::of_pipelines(&self.context, &caller, &visibility, &pipelines).await;
        let pipelines = pipelines.into_iter().map(v1::Pipeline::from).collect();
        let cluster_version = self.context.control.current().version().get();
        Ok(Response::new(v1::ListPipelinesReply {
            pipelines,
            owners,
            cluster_version,
        }))
    }

    async fn start_pipeline(
        &self,
        request: Request<v1::StartPipelineRequest>,
    ) -> Result<Response<v1::PipelineRun>, Status> {
        let caller = Caller::of(&request);
        let v1::StartPipelineRequest {
            name,
            as_of_micros,
            reason,
            retest,
        } = request.into_inner();
        let requested = Some(as_of_micros)
            .filter(|micros| *micros != 0)
            .map(Timestamp::from_micros);
        let as_of = requested.unwrap_or_else(|| self.context.clock.now());
        let trigger = if reason.is_empty() { format!("started by {}", caller.by) } else { reason };
        let run = if retest {
            pipelines::start_retest(&self.context, &caller, &name, as_of, trigger).await?
        } else {
            pipelines::start(&self.context, &caller, &name, as_of, trigger, Cause::User).await?
        };
        Ok(Response::new(run.into()))
    }

    async fn list_pipeline_runs(
        &self,
        request: Request<v1::ListPipelineRunsRequest>,
    ) -> Result<Response<v1::ListPipelineRunsReply>, Status> {
        let caller = Caller::of(&request).for_listing();
        let visibility = Guard::visibility(request.extensions())?;
        let name = request.into_inner().pipeline;
        let mut runs = pipelines::runs(&self.context, &caller, &name).await?;
        runs.retain(|run| !name.is_empty() || visibility.lists(ObjectKind::Pipeline, &run.pipeline.name));
        let runs = runs.into_iter().map(v1::PipelineRun::from).collect();
        Ok(Response::new(v1::ListPipelineRunsReply { runs }))
    }
}

/// Selects the deployments whose reports or alerts a request lists. One that it names has been authorized.
fn listed_deployments(
    request: &Request<v1::ListDriftRequest>,
) -> Result<impl Fn(&str) -> bool + use<>, Failure> {
    let visibility = Guard::visibility(request.extensions())?;
    let is_named = !request.get_ref().deployment.is_empty();
    Ok(move |name: &str| is_named || visibility.lists(ObjectKind::Deployment, name))
}

/// The request id in the message, or the caller's if the message has none.
fn parse_request_id(bytes: &[u8], caller: &Caller) -> Result<u128, Failure> {
    if bytes.is_empty() {
        return Ok(caller.request_id);
    }
    let id = <[u8; 16]>::try_from(bytes);
    let id =
        id.map_err(|_| Failure::invalid("request_id", format!("expected 16 bytes, got {}", bytes.len())))?;
    Ok(caller.isolated_id(u128::from_be_bytes(id)))
}
