//! The coordinator of a job: an actor that advances the job by one step for each message, until the job ends or another node
//! takes it over.

use covey_ml::search::Search;
use covey_ml::training::TrainingSpec;
use covey_ml::training::task::Partial;
use covey_ml::training::trainer::Trainer;
use covey_registry::registry::reference;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::job::Job;
use covey_state::{ClusterFeature, Command};
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};

use crate::jobs::checkpoint::DecodedCheckpoint;
use crate::jobs::claim::Claim;
use crate::jobs::finish::TrainingMetadata;
use crate::jobs::{checkpoint, finish, progress, reporting, settings, tuning};
use crate::quality::evaluate;
use crate::training_data::{columns, time_split};
use crate::workers::order::WorkerTask;
use crate::workers::{fan_out, fitting, growth, worker};

use futures::future::{BoxFuture, try_join};

struct Coordinator;

/// Kills the actor if the runner is stopped.
struct KillOnDrop(ActorRef<AdvanceJob>);

/// The message that advances the job.
struct AdvanceJob;

/// A claimed job with its dataset and the state of its trainer.
struct ClaimedJob {
    claim: Claim,
    dataset: DatasetManifest,
    /// The hyperparameter search, finished or in progress.
    search: Option<Search>,
    /// The length of the checkpoint's search section, once the search is finished.
    search_bytes: usize,
    trainer: Trainer,
}

/// Continues a training after its last committed step.
pub(crate) fn train(claim: Claim) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let caller = Caller::internal("training coordinator");
        let prepared = ClaimedJob::prepare(&claim.context, &caller, &claim.job).await;
        let (dataset, search, search_bytes, trainer) = match prepared {
            Ok(prepared) => prepared,
            // Its submission fails with this error, and is repeated with another version.
            Err(error) if covey_datasets::dataset::is_lost_to_erasure(&error) => {
                if let Err(error) = crate::cancel(&claim.context, &caller, &claim.job.id).await {
                    tracing::warn!(job = claim.job.id, %error, "job without a training set not cancelled");
                }
                return;
            }
            Err(error) => return claim.handle_error(&error).await,
        };
        let id = claim.job.id.clone();
        let epoch = claim.job.epoch;
        let step = claim.job.step;
        tracing::info!(job = id, epoch, step, "coordinating training");
        let claimed = ClaimedJob {
            claim,
            dataset,
            search,
            search_bytes,
            trainer,
        };
        match Actor::spawn(None, Coordinator, claimed).await {
            Ok((actor, stopped)) => {
                let _actor = KillOnDrop(actor);
                // An error means that the actor has panicked. The runner resumes the job.
                drop(stopped.await);
            }
            Err(error) => tracing::warn!(job = id, %error, "training coordinator not started"),
        }
    })
}

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        self.0.kill();
    }
}

impl Actor for Coordinator {
    type Msg = AdvanceJob;
    type State = ClaimedJob;
    type Arguments = ClaimedJob;

    async fn pre_start(
        &self,
        myself: ActorRef<AdvanceJob>,
        claimed: ClaimedJob,
    ) -> Result<ClaimedJob, ActorProcessingErr> {
        cast!(myself, AdvanceJob)?;
        Ok(claimed)
    }

    async fn handle(
        &self,
        myself: ActorRef<AdvanceJob>,
        _: AdvanceJob,
        claimed: &mut ClaimedJob,
    ) -> Result<(), ActorProcessingErr> {
        match claimed.step().await {
            Ok(true) => cast!(myself, AdvanceJob)?,
            Ok(false) => myself.stop(None),
            Err(error) => {
                claimed.claim.handle_error(&error).await;
                myself.stop(None);
            }
        }
        Ok(())
    }
}

impl ClaimedJob {
    async fn prepare(
        context: &Context,
        caller: &Caller,
        job: &Job,
    ) -> Result<(DatasetManifest, Option<Search>, usize, Trainer), Failure> {
        let dataset = covey_datasets::dataset::of_training(context, caller, job).await?;
        let DecodedCheckpoint {
            search,
            search_bytes,
            trainer,
        } = checkpoint::read(&job.checkpoint)?;
        let trainer = match trainer {
            Some(trainer) => trainer,
            None => {
                let trainer = Self::new_trainer(context, job, &dataset)?;
                time_split::with_time_split(context, &job.spec, &dataset, trainer).await?
            }
        };
        Ok((dataset, search, search_bytes, trainer))
    }

    fn new_trainer(context: &Context, job: &Job, dataset: &DatasetManifest) -> Result<Trainer, Failure> {
        let algorithm = settings::algorithm(&job.spec, context.control.current().version())?;
        let partitions = if algorithm.is_distributed() { dataset.partitions.len() } else { 1 };
        let features = columns::features(&context.control.current(), dataset, &job.spec)
            .map_err(|failure| context.control.adjust_not_found(failure))?;
        let label = if algorithm.output().is_supervised() {
            dataset.spec.label.clone()
        } else {
            None
        };
        let spec = TrainingSpec {
            algorithm: algorithm.with_sampling(settings::sampling(dataset)),
            features,
            label,
            // The weights of negative sampling apply anyway, and must not apply twice.
            weight: crate::weight_column(&job.spec)
                .filter(|name| dataset.weight_column() != Some(name.as_str())),
        };
        Trainer::new(spec, partitions).map_err(|error| Failure::invalid("job", error.to_string()))
    }

    /// Runs the next trial, or adopts the best one. Returns false if this node should stop working on the job.
    async fn search(&mut self) -> Result<bool, Failure> {
        let Some(search_spec) = self.claim.job.spec.search.clone() else {
            return Ok(true);
        };
        let watched = self.claim.clone();
        let Some(search) = &mut self.search else {
            let spec = &self.claim.job.spec;
            let started = tuning::begin(
                &self.claim.context,
                spec,
                &search_spec,
                &self.dataset,
                &self.trainer,
            )
            .await?;
            self.claim
                .advance(checkpoint::encode_search(&started)?, 0.0)
                .await?;
            self.search = Some(started);
            return Ok(true);
        };
        if let Some(next) = search.next() {
            let spec = self.trainer.spec();
            let outcome = tokio::select! {
                outcome = tuning::attempt(&watched, &self.dataset, &*search, next, spec) => outcome?,
                () = watched.revoked() => {
                    tracing::info!(job = watched.job.id, "search stopped on this node");
                    return Ok(false);
                }
            };
            let loss = outcome.curve.last().copied().unwrap_or_default();
            self.claim
                .extend(checkpoint::encode_outcome(outcome.clone())?, loss)
                .await?;
            search.record(outcome);
            return Ok(true);
        }
        let spec = &self.claim.job.spec;
        let best = tuning::best(spec, search, &self.trainer)?;
        self.trainer = time_split::with_time_split(&self.claim.context, spec, &self.dataset, best).await?;
        let version = self.claim.context.control.current().version();
        let end_marker = checkpoint::encode_search_end()?;
        self.search_bytes = self.claim.job.checkpoint.len() + end_marker.len();
        let trainer = checkpoint::write(&self.trainer, version)?;
        self.claim.extend([end_marker, trainer].concat(), 0.0).await?;
        Ok(true)
    }

    /// Advances the job by one step: sends a task to the workers, adds up their partial sums, and commits the result. Returns
    /// false if the job is done.
    async fn step(&mut self) -> Result<bool, Failure> {
        self.claim.authorize().await?;
        if self.claim.job.spec.search.is_some() && self.search_bytes == 0 {
            return self.search().await;
        }
        if self.trainer.tree_training().is_some() {
            return self.grow().await;
        }
        let Some(task) = self.trainer.next_task() else {
            self.finish().await?;
            return Ok(false);
        };
        let whole = !self.trainer.spec().algorithm.is_distributed();
        let order = WorkerTask {
            dataset: self.dataset.clone(),
            whole,
            task,
        };
        let Claim { context, job, .. } = &self.claim;
        let progress = progress::for_task(&order.task, self.dataset.rows);
        let _progress = progress.map(|progress| context.jobs.begin(&job.id, progress));
        let work = async {
            let partials = fan_out::gather(context, &job.id, job.epoch, &order).await?;
            self.fit_sample(partials).await
        };
        let partials = tokio::select! {
            partials = work => partials?,
            () = self.claim.revoked() => {
                tracing::info!(job = job.id, "training stopped on this node");
                return Ok(false);
            }
        };
        let mut trainer = self.trainer.clone();
        let advanced = context
            .compute
            .run(move || trainer.advance(partials).map(|progress| (trainer, progress)))
            .await;
        let (trainer, progress) =
            advanced.map_err(|error| Failure::invalid("training data", error.to_string()))?;
        let version = context.control.current().version();
        // A string label column is detected only when it is read.
        settings::check_cluster(&trainer.spec().algorithm, version)
            .map_err(|failure| Failure::invalid("label", failure.to_string()))?;
        let checkpoint = checkpoint::write(&trainer, version)?;
        let loss = progress.objective.unwrap_or(0.0);
        self.claim
            .advance_after(self.search_bytes, checkpoint, loss)
            .await?;
        self.trainer = trainer;
        Ok(true)
    }

    /// Replaces a sample for a library by the library's fit, which runs in a separate process. Other partials are unchanged.
    async fn fit_sample(&self, partials: Vec<Partial>) -> Result<Vec<Partial>, Failure> {
        let Some(input) = self
            .trainer
            .sample_fit_input(&partials)
            .map_err(worker::training_error)?
        else {
            return Ok(partials);
        };
        drop(partials);
        let Claim { context, job, .. } = &self.claim;
        let guard = context
            .jobs
            .wait_for_slot(&job.id, input.design.rows() as u64)
            .await;
        guard.set_stage(input.algorithm.info().progress, 0, 0);
        let fit = fitting::run(&context.compute, input, |_| {}).await?;
        Ok(vec![Partial::Local(fit)])
    }

    /// Grows the trees of the job. Returns false if this node should stop working on it.
    async fn grow(&mut self) -> Result<bool, Failure> {
        let watched = self.claim.clone();
        let trainer = tokio::select! {
            trainer = growth::grow(&mut self.claim, &self.dataset, self.trainer.clone()) => trainer?,
            () = watched.revoked() => {
                tracing::info!(job = watched.job.id, "training stopped on this node");
                return Ok(false);
            }
        };
        let version = self.claim.context.control.current().version();
        self.claim
            .advance_after(self.search_bytes, checkpoint::write(&trainer, version)?, 0.0)
            .await?;
        self.trainer = trainer;
        Ok(true)
    }

    async fn finish(&self) -> Result<(), Failure> {
        let Some(trained) = self.trainer.trained() else {
            return Ok(());
        };
        let Claim { context, job, .. } = &self.claim;
        let caller =
            Caller::internal(&job.submitted_by).on_behalf_of(&job.submitted_by, format!("job {}", job.id));
        let classes = columns::classes(context, &self.dataset, &trained.artifact).await?;
        let search = self.search.as_ref();
        let model = (&self.trainer, trained);
        let mut report = tokio::select! {
            report = reporting::report(&self.claim, &self.dataset, model, search, &classes) => report?,
            () = self.claim.revoked() => return Ok(()),
        };
        let spec = self.trainer.spec();
        let both = try_join(evaluate::holdout_metrics(context, &self.dataset, model), async {
            let cache = worker::row_cache(context, &self.dataset, spec).await;
            reference::complete(
                context,
                &self.dataset,
                spec,
                &trained.artifact,
                trained.profile.clone(),
                cache,
            )
            .await
        });
        let ((holdout, holdout_scores), profile) = tokio::select! {
            both = both => both?,
            () = self.claim.revoked() => return Ok(()),
        };
        let estimates = context
            .control
            .current()
            .version()
            .supports(ClusterFeature::EstimatedQuality);
        if let Some(report) = report.as_mut()
            && estimates
        {
            report.training_period = evaluate::span(context, &self.dataset).await?;
            report.holdout_scores = holdout_scores;
        }
        let metadata = TrainingMetadata {
            holdout,
            search,
            report,
            classes,
            profile,
        };
        let owner = self.claim.authorize().await?;
        let caller = caller.owned_by(owner.as_ref());
        let lineage = (job, &self.dataset);
        let (version, metrics) = finish::register(context, &caller, lineage, trained, metadata).await?;
        let finish = Command::FinishJob {
            id: job.id.clone(),
            epoch: job.epoch,
            version: version.number,
            metrics,
            output: Vec::new(),
        };
        self.claim.propose(finish).await?;
        tracing::info!(
            job = job.id,
            model = version.model,
            version = version.number,
            "training done"
        );
        Ok(())
    }
}
