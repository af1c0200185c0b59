//! Applies the PII policy to stored objects: training sets, model versions, prediction logs and batch predictions.
//!
//! The result is computed from the stored lineage and the current catalog on every request. It therefore covers objects stored by any
//! release, and columns that were marked `pii` after training.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::lineage;
use covey_state::governance::lineage::{Owner, Provenance};
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::jobs::job::{BatchPrediction, Job, JobSpec};
use covey_state::jobs::pipeline::PredictInput;
use covey_state::jobs::replay::ID_COLUMN;
use covey_state::registry::{ModelVersion, VersionId, component};
use futures::future::BoxFuture;

use super::PiiPolicy;

/// The columns that a model was trained on and that the caller may not read.
#[derive(Debug, Default)]
pub struct HiddenInModel {
    /// Inputs. The model's files hold their categories, ranges and split thresholds.
    pub inputs: Vec<String>,
    /// The label. Its values are the model's class names.
    pub label: Option<String>,
    /// What the other columns in its reports are traced by.
    pub provenance: Provenance,
}

/// The parts of a replay that the caller may not read.
#[derive(Debug, Default)]
pub struct HiddenInReplay {
    /// The features that its decisions or costs derive from, and its label. Any of them hides the whole result.
    pub inputs: Vec<String>,
    /// The keys and features that it only shows, and its ID column.
    pub shown: Vec<String>,
}

impl HiddenInReplay {
    /// Denies a replay with a hidden input.
    pub fn check(&self) -> Result<(), Failure> {
        let Some(input) = self.inputs.first() else {
            return Ok(());
        };
        let reason = format!("the replay reads `{input}`, which has personal data that you may not see");
        Err(Failure::Denied { reason })
    }
}

impl HiddenInModel {
    /// The inputs, followed by the label.
    pub fn into_columns(self) -> Vec<String> {
        self.inputs.into_iter().chain(self.label).collect()
    }
}

impl PiiPolicy {
    /// The provenance of a deployment's prediction log; see [`lineage::of_log`]. Empty if nothing can be hidden.
    pub fn log_provenance<'a>(
        &'a self,
        context: &'a Context,
        caller: &'a Caller,
        deployment: &'a str,
        logged: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Arc<Provenance>, Failure>> {
        Box::pin(async move {
            if !self.can_hide() {
                return Ok(Arc::default());
            }
            let Some(cache) = self.log_cache() else {
                return Ok(Arc::default());
            };
            let key = (deployment.to_owned(), logged.map(str::to_owned));
            if let Some(known) = cache.get(&key) {
                return Ok(known);
            }
            let provenance = Arc::new(lineage::of_log(context, caller, deployment, logged).await?);
            cache.insert(key, Arc::clone(&provenance));
            Ok(provenance)
        })
    }

    /// The provenance of a training set, as far as it can hide anything.
    pub fn dataset_provenance<'a>(
        &'a self,
        context: &'a Context,
        caller: &'a Caller,
        spec: &'a DatasetSpec,
        service_revision: Option<u64>,
    ) -> BoxFuture<'a, Result<Provenance, Failure>> {
        Box::pin(async move {
            let mut provenance = Provenance::of_dataset(spec, service_revision);
            if let Spine::Served { deployment, .. } = &spec.spine {
                let log = self.log_provenance(context, caller, deployment, None).await?;
                provenance.merge(Arc::unwrap_or_clone(log));
            }
            Ok(provenance)
        })
    }

    /// The hidden columns that have values in a training set.
    pub async fn hidden_in_dataset(
        &self,
        context: &Context,
        caller: &Caller,
        manifest: &DatasetManifest,
    ) -> Result<Vec<String>, Failure> {
        if !self.can_hide() {
            return Ok(Vec::new());
        }
        let spec = &manifest.spec;
        let revision = manifest.service_revision;
        let provenance = self.dataset_provenance(context, caller, spec, revision).await?;
        let owner = Owner::Dataset(spec, &provenance);
        let is_hidden = |column: &&String| !is_masked(&manifest.masked, column) && self.hides(owner, column);
        Ok(manifest.columns.iter().filter(is_hidden).cloned().collect())
    }

    /// The hidden request features in the uploaded spine of a training set.
    pub(super) fn hidden_in_spine(&self, spec: &DatasetSpec, service_revision: Option<u64>) -> Vec<String> {
        let provenance = Provenance::of_dataset(spec, service_revision);
        let mut names = self.request_features(&provenance);
        names.retain(|name| self.hides_request(&spec.service, name));
        names
    }

    /// The hidden columns whose values a model version was trained on. Imported models have none.
    pub async fn hidden_in_model(
        &self,
        context: &Context,
        caller: &Caller,
        version: &ModelVersion,
    ) -> Result<HiddenInModel, Failure> {
        if !self.can_hide() {
            return Ok(HiddenInModel::default());
        }
        let mut spec = version.spec.clone();
        lineage::complete(context, caller, &mut spec).await?;
        let provenance = Provenance::of_version(&version.model, &spec);
        let training = spec.lineage.training.as_deref();
        let masked = training.map(|it| it.masked.as_slice()).unwrap_or_default();
        let is_trained = spec.lineage.dataset.is_some();
        let inputs = spec.signature.iter().map(|input| &input.name);
        let inputs: Vec<String> = inputs
            .filter(|input| is_trained && !is_masked(masked, input))
            .filter(|input| self.hides(Owner::Stored(&provenance), input))
            .cloned()
            .collect();
        Ok(HiddenInModel {
            inputs,
            label: self.hidden_label(&provenance),
            provenance,
        })
    }

    /// Like [`Self::hidden_in_model`], for a version's drift and quality results. `deployment` is empty if it is not known.
    pub async fn hidden_in_results(
        &self,
        context: &Context,
        caller: &Caller,
        deployment: &str,
        version: &ModelVersion,
    ) -> Result<HiddenInModel, Failure> {
        let mut hidden = self.hidden_in_model(context, caller, version).await?;
        let log = match deployment {
            "" => Provenance::unknown(),
            name => Arc::unwrap_or_clone(self.log_provenance(context, caller, name, None).await?),
        };
        hidden.label = hidden.label.or_else(|| self.hidden_label(&log));
        hidden.provenance.merge(log);
        Ok(hidden)
    }

    /// Whether a column is hidden in the reports of a version. `in_model` is `None` for a deleted version, which hides all of them.
    pub fn hides_input(&self, in_model: Option<&HiddenInModel>, column: &str) -> bool {
        let is_column = |input: &String| input == column || component::feature(input) == column;
        in_model.is_none_or(|model| {
            model.inputs.iter().any(is_column) || self.hides(Owner::Stored(&model.provenance), column)
        })
    }

    /// The hidden inputs whose example values are in a version's verification rows or imported drift reference.
    pub fn hidden_in_examples(&self, version: &ModelVersion) -> Vec<String> {
        if version.spec.example_files().is_empty() {
            return Vec::new();
        }
        self.hidden_inputs(version)
    }

    /// The hidden features whose real values an imported version receives. The caller's training data may have lacked them.
    pub fn hidden_in_import(&self, version: &ModelVersion) -> Vec<String> {
        let training = version.spec.lineage.training.as_deref();
        let masked = training.map(|it| it.masked.as_slice()).unwrap_or_default();
        let inputs = self.hidden_inputs(version);
        let served = inputs.iter().filter(|input| !is_masked(masked, input));
        let features: BTreeSet<&str> = served.map(|input| component::feature(input)).collect();
        features.into_iter().map(str::to_owned).collect()
    }

    fn hidden_inputs(&self, version: &ModelVersion) -> Vec<String> {
        let spec = &version.spec;
        if !self.can_hide() {
            return Vec::new();
        }
        let mut provenance = Provenance::of_version(&version.model, spec);
        // The examples of a request feature may come from any of its views.
        provenance
            .spines
            .extend(spec.lineage.view_versions.keys().cloned());
        let inputs = spec.signature.iter().map(|input| &input.name);
        inputs
            .filter(|input| self.hides(Owner::Stored(&provenance), input))
            .cloned()
            .collect()
    }

    /// Whether the label of a training job is hidden.
    pub async fn hides_label(
        &self,
        context: &Context,
        caller: &Caller,
        job: &JobSpec,
    ) -> Result<bool, Failure> {
        if self.is_unrestricted() || !job.is_training() {
            return Ok(false);
        }
        let Some(manifest) =
            lineage::stored_manifest(context, caller, &job.dataset, job.dataset_version).await?
        else {
            // The label of a deleted dataset is unknown.
            return Ok(true);
        };
        let spec = &manifest.spec;
        let revision = manifest.service_revision;
        let provenance = self.dataset_provenance(context, caller, spec, revision).await?;
        Ok(self.hidden_label(&provenance).is_some())
    }

    /// The hidden parts of a replay; none for another job.
    pub async fn hidden_in_replay(
        &self,
        context: &Context,
        caller: &Caller,
        job: &JobSpec,
    ) -> Result<HiddenInReplay, Failure> {
        let (Some(batch), Some(replay), true) = (&job.batch, job.replay(), self.can_hide()) else {
            return Ok(HiddenInReplay::default());
        };
        let provenance = lineage::of_replay(context, caller, job).await?;
        let catalog = context.control.current().with_proposal(replay);
        let owner = Owner::Stored(&provenance);
        let is_hidden = |name: &&String| self.hides_any(&catalog.lineage().pii_sources(owner, name));
        let mut hidden = HiddenInReplay {
            inputs: batch.sources.iter().filter(is_hidden).cloned().collect(),
            shown: replay.shown.iter().filter(is_hidden).cloned().collect(),
        };
        hidden.inputs.extend(self.hidden_label(&provenance));
        if self.hides_event_ids(&provenance) {
            hidden.shown.push(ID_COLUMN.to_owned());
        }
        Ok(hidden)
    }

    /// The hidden features that the files of a batch prediction hold, or that its outputs derive from. Those of a training set that
    /// it has scored are not included.
    pub async fn hidden_in_batch(
        &self,
        context: &Context,
        caller: &Caller,
        job: &Job,
        batch: &BatchPrediction,
    ) -> Result<Vec<String>, Failure> {
        if batch.replay.is_some() {
            let hidden = self.hidden_in_replay(context, caller, &job.spec).await?;
            return Ok([hidden.inputs, hidden.shown].concat());
        }
        let is_upload = batch.input.is_none() && job.spec.dataset.is_empty();
        let has_foreign_requests = is_upload && job.submitted_by.as_str() != &*caller.by;
        if !self.can_hide() || (batch.sources.is_empty() && !has_foreign_requests) {
            return Ok(Vec::new());
        }
        let primary = VersionId {
            model: job.spec.model.clone(),
            number: batch.version,
        };
        let pinned = (batch.service.as_ref(), batch.pinned_deployment.as_deref());
        let provenance = lineage::of_batch(context, caller, &primary, pinned).await?;
        // A pipeline lists the columns of its input as `VIEW__COLUMN`, with the view's stored name.
        let is_hidden_input = |source: &str| match &batch.input {
            Some(PredictInput::Entities(view)) => source
                .strip_prefix(view.as_str())
                .and_then(|rest| rest.strip_prefix("__"))
                .is_some_and(|column| self.hides_in_view(view, column)),
            Some(PredictInput::Grid(_) | PredictInput::Replay(_)) | None => false,
        };
        let is_hidden = |it: &&String| is_hidden_input(it) || self.hides(Owner::Response(&provenance), it);
        let mut hidden: BTreeSet<String> = batch.sources.iter().filter(is_hidden).cloned().collect();
        if has_foreign_requests {
            let requests = self.request_features(&provenance).into_iter();
            hidden.extend(requests.filter(|name| self.hides(Owner::Stored(&provenance), name)));
        }
        Ok(hidden.into_iter().collect())
    }
}

/// Whether a column, or the vector that it is a component of, was left empty.
fn is_masked(masked: &[String], column: &str) -> bool {
    masked.iter().any(|name| name == component::feature(column))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_readers_do_not_see_an_input_that_is_pii_by_lineage() {
        let policy = PiiPolicy::for_unknown_readers(Arc::default());
        let in_model = HiddenInModel {
            inputs: vec!["country".to_owned()],
            ..HiddenInModel::default()
        };
        assert!(!policy.is_unrestricted());
        assert!(policy.hides_input(Some(&in_model), "country"));
        assert!(!policy.hides_input(Some(&in_model), "channel"));
        assert!(policy.hides_input(None, "channel"));
    }
}
