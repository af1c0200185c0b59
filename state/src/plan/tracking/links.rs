//! Links a run to datasets and models.

use std::collections::BTreeMap;

use crate::key::Key;
use crate::plan::draft::Stop;
use crate::plan::field::{check_label, ensure, within};
use crate::plan::tracking::edit::Edit;
use crate::plan::tracking::log::within_total;
use crate::plan::tracking::{check_length, check_line, check_tag};
use crate::record::Record;
use crate::rejection::Rejection;
use crate::tracking::{
    BATCH_MAX, DATASET_TEXT_BYTES_MAX, DatasetInput, LINKS_MAX, Links, RunPart, TITLE_CHARS_MAX,
};

impl Edit<'_, '_> {
    /// Adds links, leaving existing ones unchanged.
    pub(super) fn link(&mut self, links: &Links) -> Result<(), Stop> {
        let count = links.datasets.len() + links.read.len() + links.written.len();
        within(count, BATCH_MAX, "datasets and models in one request")?;
        let mut wanted: BTreeMap<RunPart, Record> = BTreeMap::new();
        for dataset in &links.datasets {
            check_dataset(dataset)?;
            let part = RunPart::Dataset(dataset.name.clone(), dataset.digest.clone());
            wanted.insert(part, dataset.clone().into());
        }
        for model in &links.read {
            check_label("read", model)?;
            wanted.insert(RunPart::ModelInput(model.clone()), Record::Marker);
        }
        for (model, step) in &links.written {
            check_label("written", model)?;
            wanted.insert(RunPart::ModelOutput(model.clone()), (*step).into());
        }
        let keys: Vec<Key> = wanted.keys().map(|part| self.key(part.clone())).collect();
        let known = self.draft.view().get_many(&keys)?;
        let new = wanted.into_iter().zip(known).filter(|(_, known)| known.is_none());
        for ((part, record), _) in new {
            self.run.counts.links += 1;
            self.put(part, None, record);
        }
        Ok(within_total(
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
    within(dataset.tags.len(), BATCH_MAX, "tags of a dataset")?;
    dataset.tags.iter().try_for_each(|(name, text)| {
        check_length("datasets.tags", name, TITLE_CHARS_MAX)?;
        check_tag(name, text)
    })
}
