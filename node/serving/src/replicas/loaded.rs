//! A loaded model version with its cost model and cache, shared by all local replicas of its deployment.
//!
//! Invariants: a version is read and warmed up on low-priority threads before it becomes visible. It owns all of its memory,
//! which is freed when it is dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use covey_ml::profile::ReferenceProfile;
use covey_registry::readers::Reader;
use covey_registry::registry;
use covey_registry::scorer::Scorer;
use covey_registry::verification::ExpectedOutputs;
use covey_runtime::caller::Caller;
use covey_runtime::context::{ComputePool, Context, Overdue};
use covey_runtime::error::Failure;
use covey_runtime::metrics::{Account, LoadedModelGuard, Metrics, ModelFault};
use covey_state::registry::{ModelVersion, VersionId};
use parking_lot::{Mutex, MutexGuard};

use crate::replicas::cache::Cache;
use crate::replicas::cost_model::CostModel;
use crate::replicas::sample::Sample;
use crate::replicas::warm_up;
use crate::request::column_access::ColumnAccess;
use crate::request::recommend::LastPlan;

/// A model version that can score.
#[derive(Debug)]
pub(crate) struct LoadedVersion {
    /// The identity of the version.
    pub(crate) id: VersionId,
    /// The version as registered.
    pub(crate) version: ModelVersion,
    /// The model itself.
    pub(crate) model: Scorer,
    /// How its outputs have changed since its registration, if they have.
    pub(crate) mismatch: Option<String>,
    /// Its reference profile. Without one, drift monitoring does not count its rows.
    pub(crate) profile: Option<ReferenceProfile>,
    /// The features whose values it receives.
    pub(crate) reader: Reader,
    /// The permission to read them from its own service.
    access: ColumnAccess,
    /// The permission to read them, and to select items, in a recommendation.
    pub(crate) ranking_access: ColumnAccess,
    pub(crate) ranking_plan: LastPlan,
    is_batchable: AtomicBool,
    /// The first rows that it scores, if they are needed for a deferred warm-up.
    pub(crate) sample: Sample,
    cost_model: Mutex<CostModel>,
    cache: Mutex<Cache>,
    /// Abandoned calls.
    overdue: Mutex<Vec<Overdue>>,
    /// The pool in which long calls are made.
    pub(crate) compute: ComputePool,
    /// The model's resource usage on this node.
    pub(crate) account: Arc<Account>,
    metrics: Arc<Metrics>,
    _loaded_guard: LoadedModelGuard,
}

impl LoadedVersion {
    /// The components in these row-major outputs, if the profile describes them instead of the inputs.
    pub(crate) fn monitored_outputs(&self, outputs: &[f64]) -> Option<covey_ml::Frame> {
        let vectors = &self.profile.as_ref()?.vectors;
        let is_profiled = vectors.contains(covey_state::registry::embedding::NAME);
        if is_profiled { self.model.text_embeddings(outputs) } else { None }
    }

    /// A version that was read but not warmed up yet.
    pub(crate) fn new(
        version: ModelVersion,
        model: Scorer,
        profile: Option<ReferenceProfile>,
        reader: Reader,
        (compute, metrics): (ComputePool, Arc<Metrics>),
    ) -> Self {
        let id = VersionId {
            model: version.model.clone(),
            number: version.number,
        };
        Self {
            account: metrics.usage.models.open(&id.model, id.number),
            id,
            version,
            model,
            mismatch: None,
            profile,
            reader,
            access: ColumnAccess::default(),
            ranking_access: ColumnAccess::default(),
            ranking_plan: LastPlan::default(),
            is_batchable: AtomicBool::new(false),
            sample: Sample::default(),
            cost_model: Mutex::default(),
            cache: Mutex::default(),
            overdue: Mutex::default(),
            compute,
            _loaded_guard: metrics.models.track_loaded(),
            metrics,
        }
    }

    /// The metrics of this node.
    #[cfg(test)]
    pub(crate) fn metrics(&self) -> &Metrics {
        &self.metrics
    }

    /// Authorizes and audits a request to this replica table entry that gives the version features of its own service.
    pub(crate) fn authorize(&self, context: &Context, caller: &Caller, entry: &str) -> Result<(), Failure> {
        let service = self.version.spec.pinned_service();
        self.access.check(context, caller, entry, |catalog| {
            self.reader.reads(catalog, service, &[])
        })
    }

    /// The version's name in messages.
    pub(crate) fn name(&self) -> String {
        name(&self.version)
    }

    /// Whether a row's prediction is independent of the other rows in its call. Batching and caching require this.
    pub(crate) fn is_batchable(&self) -> bool {
        self.is_batchable.load(Ordering::Relaxed)
    }

    /// The number of calls that it can run at the same time for one replica.
    pub(crate) fn concurrency(&self) -> usize {
        self.model.external().map_or(1, |it| it.description().workers())
    }

    /// Records the results of the warm-up.
    pub(crate) fn finish_warm_up(&self, is_batchable: bool, cost_model: CostModel) {
        *self.cost_model() = cost_model;
        self.is_batchable.store(is_batchable, Ordering::Relaxed);
        self.sample.close();
    }

    /// The measured cost of its calls.
    pub(crate) fn cost_model(&self) -> MutexGuard<'_, CostModel> {
        self.cost_model.lock()
    }

    /// Its cached predictions.
    pub(crate) fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock()
    }

    /// Records an abandoned call.
    pub(crate) fn abandon(&self, call: Overdue) {
        self.overdue.lock().push(call);
    }

    /// Whether an abandoned call is still running.
    pub(crate) fn is_stuck(&self) -> bool {
        let mut overdue = self.overdue.lock();
        overdue.retain(|call| !call.is_finished());
        !overdue.is_empty()
    }

    /// Records model faults.
    pub(crate) fn record_faults(&self, fault: ModelFault, count: u64) {
        let metrics = &self.metrics.models;
        metrics.record_faults(&self.id.model, self.id.number, fault, count);
    }
}

/// Loads a version, with files from this node or from any other one that has them.
pub(crate) async fn load(context: &Context, version: ModelVersion) -> Result<Arc<LoadedVersion>, Failure> {
    let registry::Loaded { scorer, mismatch } = registry::load(context, &version).await?;
    let profile = registry::profile(context, &version).await?;
    let verified_rows = match ExpectedOutputs::of(&version.spec)? {
        Some(expected) => Some(expected.read(context, &version.spec).await?.inputs),
        None => None,
    };
    let background = &context.background;
    let warming_up = format!("warming up {}", name(&version));
    let resources = (context.compute.clone(), Arc::clone(&context.metrics));
    let reader = Reader::of(context, &version).await?;
    let mut loaded = LoadedVersion::new(version, scorer, profile, reader, resources);
    if mismatch.is_some() {
        loaded.record_faults(ModelFault::Mismatch, 1);
    }
    loaded.mismatch = mismatch;
    let warmed_up = background.run(&warming_up, warm_up::TIMEOUT, move || {
        warm_up::run(&loaded, verified_rows.as_ref()).map(|()| loaded)
    });
    let loaded = warmed_up.await?;
    loaded
        .map(Arc::new)
        .map_err(|reason| Failure::internal(warming_up, reason))
}

fn name(version: &ModelVersion) -> String {
    format!("version {} of model `{}`", version.number, version.model)
}
