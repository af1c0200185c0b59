//! Links a run to datasets and models.

use std::collections::BTreeMap;

use covey_state::key::Key;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_label, check_limit, ensure};
use covey_state::record::Record;
use covey_state::registry::tracking::{
    BATCH_MAX, DATASET_TEXT_BYTES_MAX, DatasetInput, LINKS_MAX, Links, RunPart, TITLE_CHARS_MAX,
};

use crate::draft::PlanError;
use crate::registry::tracking::edit::RunEditor;
use crate::registry::tracking::log::check_total;
use crate::registry::tracking::{check_length, check_line, check_tag};

impl RunEditor<'_, '_> {
    /// Adds links, leaving existing ones unchanged.
    pub(super) fn link(&mut self, links: &Links) -> Result<(), PlanError> {
        let count = links.datasets.len() + links.read.len() + links.written.len();
        check_limit(count, BATCH_MAX, "datasets and models in one request")?;
        let mut requested: BTreeMap<RunPart, Record> = BTreeMap::new();
        for dataset in &links.datasets {
            check_dataset(dataset)?;
            let part = RunPart::Dataset(dataset.name.clone(), dataset.digest.clone());
            requested.insert(part, dataset.clone().into());
        }
        for model in &links.read {
            check_label("read", model)?;
            requested.insert(RunPart::ModelInput(model.clone()), Record::Marker);
        }
        for (model, step) in &links.written {
            check_label("written", model)?;
            requested.insert(RunPart::ModelOutput(model.clone()), (*step).into());
        }
        let keys: Vec<Key> = requested.keys().map(|part| self.key(part.clone())).collect();
        let existing = self.draft.view().get_many(&keys)?;
        let new = requested
            .into_iter()
            .zip(existing)
            .filter(|(_, existing)| existing.is_none());
        for ((part, record), _) in new {
            self.run.counts.links += 1;
            self.put(part, None, record);
        }
        Ok(check_total(
            self.run.counts.links,
            LINKS_MAX,
            "datasets and models of a run",
        )?)
    }
}

fn check_dataset(dataset: &DatasetInput) -> Result<(), Rejection> {
    check_line("datasets.name", &dataset.name, TITLE_CHARS_MAX)?;
    check_label("datasets.digest", &dataset.digest)?;
    check_label("datasets.source_type", &dataset.source_type)?;
    for (field, text) in [
        ("datasets.source", &dataset.source),
        ("datasets.schema", &dataset.schema),
        ("datasets.profile", &dataset.profile),
    ] {
        ensure(text.len() <= DATASET_TEXT_BYTES_MAX, field, || {
            format!(
                "{} bytes are more than the {DATASET_TEXT_BYTES_MAX} that are kept",
                text.len()
            )
        })?;
    }
    check_limit(dataset.tags.len(), BATCH_MAX, "tags of a dataset")?;
    dataset.tags.iter().try_for_each(|(name, text)| {
        check_length("datasets.tags", name, TITLE_CHARS_MAX)?;
        check_tag(name, text)
    })
}
