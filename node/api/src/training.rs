//! The gRPC service `covey.v1.Training`: converts requests and replies for jobs.

use std::sync::Arc;
use std::time::Duration;

use covey_auth::PiiPolicy;
use covey_auth::work::reads_column;
use covey_datasets::dataset;
use covey_http::admission::{ErrorFilter, Guard};
use covey_http::masking::{self, HiddenInJob};
use covey_ops::owners::Succession;
use covey_proto::v1;
use covey_proto::v1::training_server::Training;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::{project_of, qualify};
use covey_state::access::{Action, Object, ObjectKind, WorkKind};
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::jobs::job::{Job, JobSpec};
use covey_state::jobs::pipeline::Pipeline;
use covey_training::{WEIGHT_PARAMETERS, custom_jobs};
use futures::stream::BoxStream;
use tonic::{Request, Response, Status};

/// How often the state of a watched job is read.
const WATCH_INTERVAL: Duration = Duration::from_millis(200);

/// Job progress is fetched from the nodes once per this many polls.
const POLLS_PER_PROGRESS: u32 = 5;

/// The implementation of the service.
pub struct TrainingApi {
    context: Context,
}

impl TrainingApi {
    /// The service of a running node.
    pub fn new(context: Context) -> Self {
        Self { context }
    }

    /// Whether a job outputs rows of a training set with columns that are hidden from the caller.
    async fn outputs_hidden_columns(
        &self,
        caller: &Caller,
        spec: &JobSpec,
        pii_policy: &PiiPolicy,
    ) -> Result<bool, Failure> {
        if pii_policy.is_unrestricted() || spec.batch.is_none() || spec.dataset.is_empty() {
            return Ok(false);
        }
        let version = Some(spec.dataset_version).filter(|version| *version > 0);
        let manifest = dataset::manifest(&self.context, caller, &spec.dataset, version).await?;
        let hidden = pii_policy
            .hidden_in_dataset(&self.context, caller, &manifest)
            .await?;
        Ok(!hidden.is_empty())
    }

    /// A hidden column that a new training job would read. Its model and metrics would reveal the values.
    async fn hidden_input(
        &self,
        caller: &Caller,
        id: &str,
        spec: &JobSpec,
        pii_policy: &PiiPolicy,
    ) -> Result<Option<String>, Failure> {
        if !spec.is_training() || spec.dataset.is_empty() || !pii_policy.can_hide() {
            return Ok(None);
        }
        // A repeated submission reads nothing.
        if covey_training::job(&self.context, caller, id).await.is_ok() {
            return Ok(None);
        }
        let version = Some(spec.dataset_version).filter(|version| *version > 0);
        let mut manifest = dataset::manifest(&self.context, caller, &spec.dataset, version).await?;
        manifest.columns.retain(|column| reads_column(spec, column));
        let hidden = pii_policy
            .hidden_in_dataset(&self.context, caller, &manifest)
            .await?;
        Ok(hidden.into_iter().next())
    }

    /// The warnings about the features that a submitted job trains on.
    async fn warnings(&self, caller: &Caller, spec: &JobSpec) -> Vec<String> {
        if !spec.is_training() {
            return Vec::new();
        }
        match dataset::manifest(&self.context, caller, &spec.dataset, Some(spec.dataset_version)).await {
            Ok(manifest) => {
                let mut warnings =
                    dataset::null_features::warnings(&self.context, &manifest, &spec.exclude).await;
                warnings.extend(dataset::staleness::definition_warning(&self.context, &manifest));
                warnings.extend(dataset::source_history::warnings(&self.context, &manifest).await);
                warnings.extend(covey_training::free_text_warnings(&self.context, &manifest, spec).await);
                warnings
            }
            // A finished job can be submitted again after its training set was erased.
            Err(_) => Vec::new(),
        }
    }

    /// The job as the caller may see it.
    async fn masked_job(
        &self,
        caller: &Caller,
        job: Job,
        pii_policy: &PiiPolicy,
        errors: &ErrorFilter,
    ) -> Result<v1::Job, Failure> {
        let hidden = self.hidden_in(caller, &job, pii_policy).await?;
        Ok(mask(job.into(), hidden, errors))
    }

    /// Whether the files of a batch prediction hold hidden values. Their hashes would let the caller test guesses.
    async fn has_hidden_files(
        &self,
        caller: &Caller,
        job: &Job,
        pii_policy: &PiiPolicy,
    ) -> Result<bool, Failure> {
        let Some(batch) = &job.spec.batch else {
            return Ok(false);
        };
        let hidden = pii_policy
            .hidden_in_batch(&self.context, caller, job, batch)
            .await?;
        Ok(!hidden.is_empty() || self.outputs_hidden_columns(caller, &job.spec, pii_policy).await?)
    }

    async fn hidden_in(
        &self,
        caller: &Caller,
        job: &Job,
        pii_policy: &PiiPolicy,
    ) -> Result<HiddenInJob, Failure> {
        if pii_policy.hides_label(&self.context, caller, &job.spec).await? {
            return Ok(HiddenInJob::Label);
        }
        match self.has_hidden_files(caller, job, pii_policy).await {
            // The training set was removed or erased, so its columns are unknown.
            Err(Failure::NotFound { .. } | Failure::Rejected(_)) | Ok(true) => Ok(HiddenInJob::Files),
            Ok(false) => Ok(HiddenInJob::Nothing),
            Err(failure) => Err(failure),
        }
    }
}

/// Removes from a job the PII and the names that the caller may not see.
fn mask(job: v1::Job, hidden: HiddenInJob, errors: &ErrorFilter) -> v1::Job {
    let mut job = masking::job(job, hidden);
    errors.apply(&mut job.reason);
    job
}

/// Adds a warning if the job's alias move has changed the meaning of a deployment's `prediction`.
async fn add_alias_warning(context: &Context, caller: &Caller, job: &mut v1::Job) {
    if job.state() == v1::JobState::Succeeded
        && let Some(spec) = &job.spec
        && spec.batch.is_none()
        && !spec.alias.is_empty()
    {
        let found =
            registry::moved_alias_warning(context, caller, &spec.model, &spec.alias, job.version).await;
        job.warnings.extend(found);
    }
}

impl Training for TrainingApi {
    async fn submit_job(&self, request: Request<v1::SubmitJobRequest>) -> Result<Response<v1::Job>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let guard = request.extensions().get::<Arc<Guard>>().cloned();
        let files = Guard::files(request.extensions())?;
        let errors = ErrorFilter::of(request.extensions());
        let owner = request
            .get_ref()
            .spec
            .as_ref()
            .map_or("", |spec| match &spec.batch {
                Some(batch) => batch.deployment.as_str(),
                None => spec.model.as_str(),
            });
        let id = job_id(&request, &request.get_ref().id, owner)?;
        let spec = request.into_inner().spec.unwrap_or_default();
        let to_view = spec.batch.as_ref().map(|batch| batch.to_view.clone());
        let to_view = to_view.filter(|view| !view.is_empty());
        let spec = JobSpec::try_from(spec).map_err(Failure::from)?;
        visibility.require_uses(&spec)?;
        if self.outputs_hidden_columns(&caller, &spec, &pii_policy).await? {
            files.audit_denied_dataset(&spec.dataset);
            return Err(hidden_dataset_error(&spec.dataset).into());
        }
        if let Some(column) = self.hidden_input(&caller, &id, &spec, &pii_policy).await? {
            files.audit_denied_dataset(&spec.dataset);
            let reason = format!(
                "column `{column}` has personal data that you may not see; exclude it, or build a masked version of the training set \
                 with `covey dataset rebuild`"
            );
            return Err(Failure::Denied { reason }.into());
        }
        if let Some(batch) = &spec.batch {
            files.check_inputs(&batch.file).await?;
        }
        let job = if spec.run.is_some() {
            let guard = guard.ok_or_else(|| Failure::invalid("spec.run", "the caller is unknown"))?;
            custom_jobs::submit(&self.context, &caller, &guard.requester().principal, &id, spec).await?
        } else if spec.batch.is_some() {
            covey_batch::submit(&self.context, &caller, &id, spec, to_view.as_deref(), &pii_policy).await?
        } else {
            covey_training::submit(&self.context, &caller, &id, spec).await?
        };
        visibility.audit_reads(&job.spec);
        let mut warnings = self.warnings(&caller, &job.spec).await;
        let succession = Succession::new(&self.context, &caller, &visibility, WorkKind::Job, &id);
        warnings.extend(succession.after_apply(job.owner.as_ref()).await?);
        // A repeated submission returns the existing job with its results.
        let visible = self.masked_job(&caller, job, &pii_policy, &errors).await?;
        Ok(Response::new(v1::Job { warnings, ..visible }))
    }

    async fn submit_replay(
        &self,
        request: Request<v1::SubmitReplayRequest>,
    ) -> Result<Response<v1::Job>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let errors = ErrorFilter::of(request.extensions());
        let id = job_id(&request, &request.get_ref().id, &request.get_ref().deployment)?;
        let access = (&visibility, &pii_policy);
        let job = crate::replay::submit(&self.context, &caller, access, &id, request.into_inner()).await?;
        Ok(Response::new(
            self.masked_job(&caller, job, &pii_policy, &errors).await?,
        ))
    }

    async fn get_replay(
        &self,
        request: Request<v1::GetReplayRequest>,
    ) -> Result<Response<v1::GetReplayReply>, Status> {
        let visibility = Guard::visibility(request.extensions())?;
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let access = (&visibility, &pii_policy);
        let reply = crate::replay::read(&self.context, &caller, access, request.into_inner()).await?;
        Ok(Response::new(reply))
    }

    async fn get_job(&self, request: Request<v1::GetJobRequest>) -> Result<Response<v1::Job>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let errors = ErrorFilter::of(request.extensions());
        let job = covey_training::job(&self.context, &caller, &request.into_inner().id).await?;
        let progress = covey_training::progress(&self.context, &job).await;
        let mut visible = self.masked_job(&caller, job, &pii_policy, &errors).await?;
        add_alias_warning(&self.context, &caller, &mut visible).await;
        Ok(Response::new(v1::Job { progress, ..visible }))
    }

    type WatchJobStream = BoxStream<'static, Result<v1::Job, Status>>;

    async fn watch_job(
        &self,
        request: Request<v1::GetJobRequest>,
    ) -> Result<Response<Self::WatchJobStream>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let errors = ErrorFilter::of(request.extensions());
        let id = request.into_inner().id;
        let first = covey_training::job(&self.context, &Caller::internal("watch"), &id).await?;
        let hidden = self.hidden_in(&caller, &first, &pii_policy).await?;
        let watch = Watch {
            context: self.context.clone(),
            id,
            next: Some(first),
            last: None,
            polls: 0,
        };
        let updates = futures::stream::unfold((watch, errors), move |(mut watch, errors)| async move {
            let job = watch.next_update().await?;
            let mut job = job.map(|job| mask(job, hidden, &errors));
            if let Ok(job) = &mut job {
                add_alias_warning(&watch.context, &Caller::internal("watch"), job).await;
            }
            Some((job.map_err(Status::from), (watch, errors)))
        });
        Ok(Response::new(Box::pin(updates)))
    }

    async fn list_jobs(
        &self,
        request: Request<v1::ListJobsRequest>,
    ) -> Result<Response<v1::ListJobsReply>, Status> {
        let caller = Caller::of(&request).for_listing();
        let pii_policy = Guard::pii_policy(request.extensions());
        let mut jobs = Vec::new();
        let include_builds = request.get_ref().include_builds;
        let visibility = Guard::visibility(request.extensions())?;
        let errors = ErrorFilter::of(request.extensions());
        let mut all = covey_training::jobs(&self.context, &caller).await?;
        all.retain(|job| visibility.lists(ObjectKind::Job, &job.id));
        for job in all
            .into_iter()
            .filter(|job| include_builds || job.spec.build.is_none())
        {
            let progress = if include_builds && job.spec.has_parts() {
                covey_training::progress(&self.context, &job).await
            } else {
                None
            };
            let visible = without_chunks(self.masked_job(&caller, job, &pii_policy, &errors).await?);
            jobs.push(v1::Job { progress, ..visible });
        }
        Ok(Response::new(v1::ListJobsReply { jobs }))
    }

    async fn cancel_job(&self, request: Request<v1::GetJobRequest>) -> Result<Response<v1::Job>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let errors = ErrorFilter::of(request.extensions());
        let job = covey_training::cancel(&self.context, &caller, &request.into_inner().id).await?;
        if job.spec.run.is_some() && job.epoch > 0 {
            // The job's node also revokes them, unless it has died.
            custom_jobs::revoke_tokens(&self.context, &job).await?;
        }
        Ok(Response::new(
            self.masked_job(&caller, job, &pii_policy, &errors).await?,
        ))
    }

    async fn get_job_log(&self, request: Request<v1::GetJobRequest>) -> Result<Response<v1::JobLog>, Status> {
        let job = covey_training::job(&self.context, &Caller::of(&request), &request.get_ref().id).await?;
        if job.spec.run.is_none() {
            let reason = format!("job `{}` is not a custom job, so it has no log", job.id);
            return Err(Failure::invalid("id", reason).into());
        }
        let text = String::from_utf8_lossy(&job.checkpoint).into_owned();
        Ok(Response::new(v1::JobLog { text }))
    }

    async fn evaluate(
        &self,
        request: Request<v1::EvaluateRequest>,
    ) -> Result<Response<v1::Evaluation>, Status> {
        let caller = Caller::of(&request);
        let pii_policy = Guard::pii_policy(request.extensions());
        let files = Guard::files(request.extensions())?;
        let request = request.into_inner();
        if request.dataset.is_empty() {
            return Err(Failure::invalid("dataset", "must not be empty").into());
        }
        let version = Some(request.dataset_version).filter(|version| *version > 0);
        let manifest = dataset::manifest(&self.context, &caller, &request.dataset, version).await?;
        // The caller chooses the model, which could reveal its inputs through the metrics.
        let hidden = pii_policy
            .hidden_in_dataset(&self.context, &caller, &manifest)
            .await?;
        if !hidden.is_empty() {
            files.audit_denied_dataset(&request.dataset);
            return Err(hidden_dataset_error(&request.dataset).into());
        }
        let context = &self.context;
        let evaluation = covey_training::evaluate_dataset(context, &caller, &request, &manifest).await?;
        let model = registry::version(context, &caller, &evaluation.model, evaluation.version).await?;
        let hidden = pii_policy.hidden_in_model(context, &caller, &model).await?;
        Ok(Response::new(masking::evaluation(evaluation, &hidden)))
    }
}

/// Rejects a pipeline whose sample weights are hidden from the caller, because weights cannot be masked.
pub(crate) async fn check_pipeline_weights(
    context: &Context,
    caller: &Caller,
    pipeline: &Pipeline,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    for name in WEIGHT_PARAMETERS {
        let Some(column) = pipeline.text_parameters.get(name) else {
            continue;
        };
        let versions = dataset::list(context, caller, &pipeline.dataset).await?;
        let is_hidden = match versions.last() {
            Some(newest) => {
                // Each run builds a version with the definitions of its time.
                let provenance = pii_policy
                    .dataset_provenance(context, caller, &newest.spec, newest.service_revision)
                    .await?;
                pii_policy.hides(
                    Owner::Dataset(&newest.spec, &provenance.with_all_revisions()),
                    column,
                )
            }
            None => pii_policy.hides(Owner::Response(&Provenance::unknown()), column),
        };
        if is_hidden {
            let reason = format!("{name} `{column}` has personal data that you may not see");
            return Err(Failure::Denied { reason });
        }
    }
    Ok(())
}

/// The ID of a submitted job. If the request has none, it is derived from the request ID, so that a retry finds the same job. For a
/// role that is limited to some names, it then starts with `owner`, the name of the job's model or deployment.
fn job_id<T>(request: &Request<T>, id: &str, owner: &str) -> Result<String, Failure> {
    if !id.is_empty() {
        return Ok(id.to_owned());
    }
    let visibility = Guard::visibility(request.extensions())?;
    let generated = format!("job-{:032x}", Caller::of(request).request_id);
    let candidates = match owner {
        "" => vec![qualify(visibility.scope().project(), &generated)],
        owner => vec![
            qualify(project_of(owner), &generated),
            format!("{owner}-{generated}"),
        ],
    };
    let is_allowed =
        |id: &&String| visibility.allows(Action::Write, &Object::named(ObjectKind::Job, id.as_str()));
    let id = candidates.iter().find(is_allowed).unwrap_or(&candidates[0]);
    visibility.require(Action::Write, Object::named(ObjectKind::Job, id))?;
    Ok(id.clone())
}

pub(crate) fn hidden_dataset_error(dataset: &str) -> Failure {
    let reason =
        format!("training set `{dataset}` has personal data that you may not see; build one yourself");
    Failure::Denied { reason }
}

/// Strips a job's chunk lists, which can have thousands of entries, and the contents of its script files.
fn without_chunks(mut job: v1::Job) -> v1::Job {
    if let Some(program) = job.spec.as_mut().and_then(|spec| spec.run.as_mut()) {
        program.files.values_mut().for_each(String::clear);
    }
    let batch = job.spec.as_mut().and_then(|spec| spec.batch.as_mut());
    let files = batch.into_iter().flat_map(|batch| &mut batch.file);
    files.chain(&mut job.output).for_each(|file| file.chunks.clear());
    job.parts.clear();
    job
}

/// The state of a stream that watches a job.
struct Watch {
    context: Context,
    id: String,
    next: Option<Job>,
    /// The last state that was sent.
    last: Option<(Job, Option<v1::JobProgress>)>,
    polls: u32,
}

impl Watch {
    /// Waits for a change of the job or of its progress. Returns `None` after the final state was sent.
    async fn next_update(&mut self) -> Option<Result<v1::Job, Failure>> {
        if let Some(first) = self.next.take() {
            return Some(Ok(self.emit(first, None)));
        }
        let mut ticks = tokio::time::interval(WATCH_INTERVAL);
        while let Some((last, last_progress)) = &self.last
            && !last.state.is_final()
        {
            ticks.tick().await;
            self.polls += 1;
            match covey_training::job(&self.context, &Caller::internal("watch"), &self.id).await {
                Ok(job) => {
                    let mut progress = last_progress.clone();
                    if self.polls.is_multiple_of(POLLS_PER_PROGRESS) {
                        progress = covey_training::progress(&self.context, &job).await;
                    }
                    if job != *last || progress != *last_progress {
                        return Some(Ok(self.emit(job, progress)));
                    }
                }
                Err(Failure::Unavailable { .. } | Failure::DeadlineExceeded { .. }) => {}
                Err(error) => {
                    self.last = None;
                    return Some(Err(error));
                }
            }
        }
        None
    }

    fn emit(&mut self, job: Job, progress: Option<v1::JobProgress>) -> v1::Job {
        let progress = if job.state.is_final() { None } else { progress };
        self.last = Some((job.clone(), progress.clone()));
        v1::Job {
            progress,
            ..job.into()
        }
    }
}
