//! The gRPC service `covey.v1.Tracking`: converts requests and replies for experiments and runs.

use std::collections::BTreeMap;

use covey_auth::Visibility;
use covey_http::admission::Guard;
use covey_proto::convert::tracking::run_status;
use covey_proto::v1;
use covey_proto::v1::tracking_server::Tracking;
use covey_run_search::{Lifecycle, Search, filter};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::Artifact;
use covey_state::registry::tracking::{
    Batch, Experiment, ExperimentChange, Point, RunContent, RunKind, RunSpec, RunUpdate,
};
use covey_state::{Key, Timestamp};
use covey_tracking::PAGE_POINTS_MAX;
use tonic::{Request, Response, Status};

/// The default number of runs per page.
const PAGE_RUNS: usize = 100;

/// The implementation of the service.
pub struct TrackingApi {
    context: Context,
}

impl TrackingApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// Loads a run as its API message.
    async fn run_response(&self, caller: &Caller, id: &str) -> Result<Response<v1::Run>, Failure> {
        let run = covey_tracking::run(&self.context, caller, id).await?;
        let experiment = covey_tracking::experiment(&self.context, caller, run.run.experiment).await?;
        Ok(Response::new(in_experiment(run, experiment.name)))
    }

    /// Authorizes an action on a run by the run's experiment. One that the request names has been authorized, and must be the run's.
    async fn authorize_run(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        action: Action,
        run: &str,
        experiment: &str,
    ) -> Result<(), Failure> {
        if experiment.is_empty() && visibility.allows(action, &Object::all(ObjectKind::Experiment)) {
            return Ok(());
        }
        let id = covey_tracking::run(&self.context, caller, run)
            .await?
            .run
            .experiment;
        let stored = covey_tracking::experiment(&self.context, caller, id).await?.name;
        if stored == experiment {
            return Ok(());
        }
        if !experiment.is_empty() || !visibility.describes(ObjectKind::Experiment, &stored) {
            return Err(Failure::not_found("run", run));
        }
        visibility.require(action, Object::named(ObjectKind::Experiment, stored))
    }

    /// The experiment of a new run. A project's default experiment is created on first use.
    async fn experiment_for_run(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        name: &str,
    ) -> Result<Experiment, Failure> {
        let default = caller.scope().resolve_label(Experiment::DEFAULT_NAME);
        let name = if name.is_empty() { &*default } else { name };
        visibility.require(Action::Write, Object::named(ObjectKind::Experiment, name))?;
        if name == &*default {
            covey_tracking::ensure_experiment(&self.context, caller, name).await
        } else {
            covey_tracking::experiment_named(&self.context, caller, name).await
        }
    }

    /// The experiments with these names, or else all that the request covers and may read.
    async fn experiments(
        &self,
        caller: &Caller,
        visibility: &Visibility,
        names: &[String],
    ) -> Result<Vec<Experiment>, Failure> {
        let mut stored = covey_tracking::experiments(&self.context, caller).await?;
        for name in names {
            if !stored.iter().any(|experiment| experiment.name == *name) {
                return Err(Failure::not_found("experiment", name));
            }
        }
        let is_readable = |name: &str| {
            let experiment = Object::named(ObjectKind::Experiment, name);
            visibility.covers(ObjectKind::Experiment, name) && visibility.allows(Action::Read, &experiment)
        };
        stored.retain(|it| names.contains(&it.name) || names.is_empty() && is_readable(&it.name));
        Ok(stored)
    }
}

fn in_experiment(run: RunContent, experiment: String) -> v1::Run {
    v1::Run {
        experiment,
        ..run.into()
    }
}

/// Builds a batch from request fields.
fn batch(
    params: BTreeMap<String, String>,
    tags: BTreeMap<String, String>,
    points: Vec<v1::MetricPoint>,
) -> Batch {
    Batch {
        params: params.into_iter().collect(),
        tags: tags.into_iter().collect(),
        points: points.into_iter().map(Point::from).collect(),
    }
}

fn parse_change(change: Option<v1::change_experiment_request::Change>) -> Result<ExperimentChange, Failure> {
    use v1::change_experiment_request::Change;
    match change {
        Some(Change::Rename(name)) => Ok(ExperimentChange::Rename(name)),
        Some(Change::SetTag(v1::TextPair { name, text })) => Ok(ExperimentChange::SetTag(name, Some(text))),
        Some(Change::RemoveTag(name)) => Ok(ExperimentChange::SetTag(name, None)),
        Some(Change::Deleted(true)) => Ok(ExperimentChange::Delete),
        Some(Change::Deleted(false)) => Ok(ExperimentChange::Restore),
        None => Err(Failure::invalid("change", "no change is specified")),
    }
}

fn parse_search(request: &v1::SearchRunsRequest, experiments: &[Experiment]) -> Result<Search, Failure> {
    Ok(Search {
        kind: RunKind::Run,
        experiments: experiments.iter().map(|experiment| experiment.id).collect(),
        conditions: filter::parse_run_filter(&request.filter)
            .map_err(|reason| Failure::invalid("filter", reason))?,
        order: filter::parse_run_order(&request.order_by)
            .map_err(|reason| Failure::invalid("order_by", reason))?,
        lifecycle: if request.deleted { Lifecycle::Deleted } else { Lifecycle::Active },
    })
}

/// The page size. A limit of 0 selects the default.
fn page_size(limit: u32, default: usize) -> usize {
    match limit {
        0 => default,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    }
}

impl Tracking for TrackingApi {
    async fn list_experiments(
        &self,
        request: Request<v1::ListExperimentsRequest>,
    ) -> Result<Response<v1::ListExperimentsReply>, Status> {
        let mut experiments = covey_tracking::experiments(&self.context, &Caller::of(&request)).await?;
        let visibility = Guard::visibility(request.extensions())?;
        experiments.retain(|experiment| visibility.lists(ObjectKind::Experiment, &experiment.name));
        let with_deleted = request.into_inner().deleted;
        experiments.retain(|experiment| with_deleted || experiment.deleted_at.is_none());
        let experiments = experiments.into_iter().map(v1::Experiment::from).collect();
        Ok(Response::new(v1::ListExperimentsReply { experiments }))
    }

    async fn create_experiment(
        &self,
        request: Request<v1::CreateExperimentRequest>,
    ) -> Result<Response<v1::Experiment>, Status> {
        let caller = Caller::of(&request);
        let v1::CreateExperimentRequest { name, tags } = request.into_inner();
        let metadata = covey_tracking::ExperimentOptions {
            tags,
            artifact_location: None,
        };
        let experiment = covey_tracking::create_experiment(&self.context, &caller, &name, metadata).await?;
        Ok(Response::new(experiment.into()))
    }

    async fn change_experiment(
        &self,
        request: Request<v1::ChangeExperimentRequest>,
    ) -> Result<Response<v1::Experiment>, Status> {
        let caller = Caller::of(&request);
        let v1::ChangeExperimentRequest { name, change } = request.into_inner();
        let change = parse_change(change)?;
        let id = covey_tracking::experiment_named(&self.context, &caller, &name)
            .await?
            .id;
        covey_tracking::change_experiment(&self.context, &caller, id, change).await?;
        let experiment = covey_tracking::experiment(&self.context, &caller, id).await?;
        Ok(Response::new(experiment.into()))
    }

    async fn create_run(&self, request: Request<v1::CreateRunRequest>) -> Result<Response<v1::Run>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        let id = covey_tracking::new_id(&caller, RunKind::Run);
        let experiment = self
            .experiment_for_run(&caller, &visibility, &request.experiment)
            .await?;
        let name = if request.name.is_empty() { format!("run-{}", &id[..8]) } else { request.name };
        let spec = RunSpec {
            name,
            experiment: experiment.id,
            user: caller.by.to_string(),
            logged: batch(request.params, request.tags, Vec::new()),
            ..RunSpec::new(id)
        };
        let run = covey_tracking::create_run(&self.context, &caller, spec).await?;
        Ok(Response::new(in_experiment(run, experiment.name)))
    }

    async fn get_run(&self, request: Request<v1::GetRunRequest>) -> Result<Response<v1::Run>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let v1::GetRunRequest { run, experiment } = request.into_inner();
        self.authorize_run(&caller, &visibility, Action::Read, &run, &experiment)
            .await?;
        Ok(self.run_response(&caller, &run).await?)
    }

    async fn change_run(&self, request: Request<v1::ChangeRunRequest>) -> Result<Response<v1::Run>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        let context = &self.context;
        let run = &request.run;
        self.authorize_run(&caller, &visibility, Action::Write, run, &request.experiment)
            .await?;
        if request.deleted == Some(false) {
            covey_tracking::restore_run(context, &caller, run).await?;
        }
        let status = run_status(request.status).map_err(Failure::from)?;
        let ends = status
            .is_some_and(|status| status.is_final())
            .then(|| context.clock.now());
        let update = RunUpdate {
            status,
            ended_at: request.ended_at_micros.map(Timestamp::from_micros).or(ends),
            name: (!request.name.is_empty()).then_some(request.name),
        };
        if update != RunUpdate::default() {
            covey_tracking::update_run(context, &caller, run, update).await?;
        }
        for tag in &request.remove_tags {
            covey_tracking::remove_tag(context, &caller, run, tag).await?;
        }
        if request.deleted == Some(true) {
            covey_tracking::delete_run(context, &caller, run).await?;
        }
        Ok(self.run_response(&caller, run).await?)
    }

    async fn log_batch(
        &self,
        request: Request<v1::LogBatchRequest>,
    ) -> Result<Response<v1::LogBatchReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        self.authorize_run(
            &caller,
            &visibility,
            Action::Write,
            &request.run,
            &request.experiment,
        )
        .await?;
        let batch = batch(request.params, request.tags, request.points);
        covey_tracking::log(&self.context, &caller, &request.run, batch).await?;
        Ok(Response::new(v1::LogBatchReply {}))
    }

    async fn search_runs(
        &self,
        request: Request<v1::SearchRunsRequest>,
    ) -> Result<Response<v1::SearchRunsReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        let experiments = self
            .experiments(&caller, &visibility, &request.experiments)
            .await?;
        let search = parse_search(&request, &experiments)?;
        let page = (page_size(request.limit, PAGE_RUNS), request.page_token.as_str());
        let page = covey_tracking::search(&self.context, &caller, &search, page).await?;
        let names: BTreeMap<u64, String> = experiments
            .into_iter()
            .map(|stored| (stored.id, stored.name))
            .collect();
        let run = |run: RunContent| {
            let name = names.get(&run.run.experiment).cloned();
            in_experiment(run, name.unwrap_or_default())
        };
        Ok(Response::new(v1::SearchRunsReply {
            runs: page.items.into_iter().map(run).collect(),
            next_page_token: page.next.unwrap_or_default(),
        }))
    }

    async fn get_metric_history(
        &self,
        request: Request<v1::GetMetricHistoryRequest>,
    ) -> Result<Response<v1::GetMetricHistoryReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        self.authorize_run(
            &caller,
            &visibility,
            Action::Read,
            &request.run,
            &request.experiment,
        )
        .await?;
        let page = (
            page_size(request.limit, PAGE_POINTS_MAX),
            request.page_token.as_str(),
        );
        let page =
            covey_tracking::history(&self.context, &caller, (&request.run, &request.metric), page).await?;
        Ok(Response::new(v1::GetMetricHistoryReply {
            points: page.items.into_iter().map(v1::MetricPoint::from).collect(),
            next_page_token: page.next.unwrap_or_default(),
        }))
    }

    async fn list_run_files(
        &self,
        request: Request<v1::ListRunFilesRequest>,
    ) -> Result<Response<v1::ListRunFilesReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let request = request.into_inner();
        self.authorize_run(
            &caller,
            &visibility,
            Action::Read,
            &request.run,
            &request.experiment,
        )
        .await?;
        let entries = covey_tracking::files(&self.context, &caller, &request.run, &request.folder).await?;
        let entries = entries.into_iter().map(v1::RunFileEntry::from).collect();
        Ok(Response::new(v1::ListRunFilesReply { entries }))
    }

    async fn put_run_file(
        &self,
        request: Request<v1::PutRunFileRequest>,
    ) -> Result<Response<v1::PutRunFileReply>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let files = Guard::files(request.extensions())?;
        let request = request.into_inner();
        self.authorize_run(
            &caller,
            &visibility,
            Action::Write,
            &request.run,
            &request.experiment,
        )
        .await?;
        let content = Artifact::try_from(request.content.unwrap_or_default()).map_err(Failure::from)?;
        files.check_inputs(std::slice::from_ref(&content)).await?;
        covey_tracking::put_file(&self.context, &caller, &request.run, &request.path, content).await?;
        Ok(Response::new(v1::PutRunFileReply {}))
    }

    async fn get_run_file(
        &self,
        request: Request<v1::GetRunFileRequest>,
    ) -> Result<Response<v1::Artifact>, Status> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let files = Guard::files(request.extensions())?;
        let request = request.into_inner();
        self.authorize_run(
            &caller,
            &visibility,
            Action::Read,
            &request.run,
            &request.experiment,
        )
        .await?;
        let file = covey_tracking::file(&self.context, &caller, &request.run, &request.path).await?;
        files.expect_download(&Key::RunFile(request.run, request.path), &file.content);
        Ok(Response::new(file.content.into()))
    }
}
