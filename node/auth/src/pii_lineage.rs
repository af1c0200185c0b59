//! Traces PII columns into the training sets and models that are derived from them.
//!
//! The result is computed from the stored lineage and the current catalog on every request. It therefore covers objects stored by any
//! release, and columns that were marked `pii` after training.

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Key;
use covey_state::dataset::{DatasetManifest, Spine};
use covey_state::job::JobSpec;
use covey_state::registry::{VersionSpec, component};

use super::PiiPolicy;

/// The columns that a model was trained on and that the caller may not read.
#[derive(Debug, Default)]
pub struct HiddenInModel {
    /// Inputs. The model's files hold their categories, ranges and split thresholds.
    pub inputs: Vec<String>,
    /// The label. Its values are the model's class names.
    pub label: Option<String>,
}

impl HiddenInModel {
    /// The inputs, followed by the label.
    pub fn into_columns(self) -> Vec<String> {
        self.inputs.into_iter().chain(self.label).collect()
    }
}

impl PiiPolicy {
    /// Whether a column of a training set is hidden. It is either a feature or a column of the spine view.
    pub fn hides_column(&self, spine_view: Option<&str>, column: &str) -> bool {
        let is_hidden_in = |view| {
            let mut origins = self.origins(column).into_iter();
            self.hides_in_view(view, column) || origins.any(|origin| self.hides_in_view(view, &origin))
        };
        self.hides(column) || spine_view.is_some_and(is_hidden_in)
    }

    /// The hidden columns that have values in a training set.
    pub fn hidden_in_dataset(&self, manifest: &DatasetManifest) -> Vec<String> {
        let columns = manifest.columns.iter();
        columns
            .filter(|column| self.hides_values(manifest, column))
            .cloned()
            .collect()
    }

    /// The hidden columns whose values a model version was trained on. Imported models have none.
    pub async fn hidden_in_model(
        &self,
        context: &Context,
        caller: &Caller,
        spec: &VersionSpec,
    ) -> Result<HiddenInModel, Failure> {
        let Some((name, version)) = spec.lineage.dataset.as_ref().filter(|_| !self.is_unrestricted()) else {
            return Ok(HiddenInModel::default());
        };
        let manifest = stored_manifest(context, caller, name, *version).await?;
        let is_hidden = |column: &&String| match &manifest {
            Some(manifest) => self.hides_values(manifest, column),
            // The version was copied from another cluster.
            None => self.hides_in_lineage(spec, column),
        };
        let inputs = spec.signature.iter().map(|input| &input.name);
        let label = manifest
            .as_ref()
            .and_then(|manifest| manifest.spec.label.as_ref());
        Ok(HiddenInModel {
            inputs: inputs.filter(is_hidden).cloned().collect(),
            label: label.filter(is_hidden).cloned(),
        })
    }

    /// Whether an input is hidden in the drift results of a version. `in_model` is `None` for a deleted version, whose lineage is
    /// unknown.
    pub fn hides_input(&self, in_model: Option<&HiddenInModel>, column: &str) -> bool {
        let is_column = |input: &String| input == column || component::feature(input) == column;
        let is_input = |model: &HiddenInModel| model.inputs.iter().any(is_column);
        in_model.is_none_or(is_input) || self.hides(column)
    }

    /// The hidden inputs whose example values are in a version's verification rows.
    pub fn hidden_in_verification(&self, spec: &VersionSpec) -> Vec<String> {
        let inputs = spec.signature.iter().map(|input| &input.name);
        inputs
            .filter(|input| spec.verification.is_some() && self.hides_in_lineage(spec, input))
            .cloned()
            .collect()
    }

    /// Whether an input of a version without a local training set is hidden. Any of its views may have been the spine.
    fn hides_in_lineage(&self, spec: &VersionSpec, input: &str) -> bool {
        let mut views = spec.lineage.view_versions.keys();
        self.hides(input) || views.any(|view| self.hides_column(Some(view), input))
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
        let manifest = stored_manifest(context, caller, &job.dataset, job.dataset_version).await?;
        // The label of a deleted dataset is unknown.
        Ok(manifest.is_none_or(|manifest| {
            let label = manifest.spec.label.as_ref();
            label.is_some_and(|label| self.hides_values(&manifest, label))
        }))
    }

    fn hides_values(&self, manifest: &DatasetManifest, column: &str) -> bool {
        let is_empty = manifest
            .masked
            .iter()
            .any(|masked| masked == component::feature(column));
        !is_empty && self.hides_column(spine_view(&manifest.spec.spine), column)
    }
}

/// The view whose rows are the examples of a training set, if they come from one.
pub fn spine_view(spine: &Spine) -> Option<&str> {
    spine.view()
}

/// The manifest of a training set, even if its file was erased.
pub(super) async fn stored_manifest(
    context: &Context,
    caller: &Caller,
    name: &str,
    version: u64,
) -> Result<Option<DatasetManifest>, Failure> {
    let group = context.groups.group_of_name(name);
    // The columns and the spine of a version never change, so a local read is enough if it finds the version.
    for consistency in [Consistency::Local, Consistency::Linearizable] {
        let key = Key::Dataset(name.to_owned(), version);
        if let Some(record) = context.groups.get(caller, group, key, consistency).await? {
            return Ok(DatasetManifest::try_from(record).ok());
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[test]
    fn unknown_readers_do_not_see_an_input_that_is_pii_by_lineage() {
        let policy = PiiPolicy::for_unknown_readers(Arc::default());
        let in_model = HiddenInModel {
            inputs: vec!["country".to_owned()],
            label: None,
        };
        assert!(!policy.is_unrestricted());
        assert!(policy.hides_input(Some(&in_model), "country"));
        assert!(!policy.hides_input(Some(&in_model), "channel"));
        assert!(policy.hides_input(None, "channel"));
    }
}
