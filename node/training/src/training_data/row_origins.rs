//! The entities and event times of a dataset's rows, by which confidence bounds are clustered. Pure.

use std::hash::{DefaultHasher, Hash, Hasher};

use covey_ml::dependence::NO_ENTITY;
use covey_ml::{ColumnValues, Frame};
use covey_runtime::control::ControlState;
use covey_runtime::service_plan::ServicePlan;
use covey_state::ClusterFeature;
use covey_state::jobs::dataset::{DatasetManifest, DatasetSpec, Spine};
use covey_state::serving::comparison::entity_columns;

/// The origins of the rows that were added so far. The default collects nothing.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct RowOrigins {
    key_columns: Vec<String>,
    time_column: Option<String>,
    /// One hash per row and key column, in row-major order.
    pub(crate) entities: Vec<u64>,
    pub(crate) times: Vec<i64>,
}

impl RowOrigins {
    /// Collects the time, and those join keys of the feature service and the spine view that the dataset has.
    pub(crate) fn of(catalog: &ControlState, dataset: &DatasetManifest) -> Self {
        let plan = ServicePlan::from_catalog(catalog, dataset.pinned_service()).ok();
        let spine = dataset.spec.spine.view().and_then(|view| catalog.views.get(view));
        let keys = plan.iter().flat_map(|plan| plan.request_keys());
        let keys = keys.chain(spine.into_iter().flat_map(|view| &view.join_keys));
        let names = keys.map(|key| key.name.clone());
        Self {
            key_columns: entity_columns(names.filter(|name| dataset.columns.contains(name))),
            time_column: Some(dataset.spec.time_column().to_owned()),
            ..Self::default()
        }
    }

    /// The memory per row: each column with its cluster numbers, and scratch space for sorting and capping.
    pub(crate) fn row_bytes(&self) -> u64 {
        if self.time_column.is_some() {
            20 * (self.key_columns.len() as u64 + 3)
        } else {
            0
        }
    }

    /// Keeps the rows that `mask` selects.
    pub(crate) fn retain(&mut self, mask: &[bool]) {
        retain_rows(&mut self.entities, mask);
        retain_rows(&mut self.times, mask);
    }

    pub(crate) fn add(&mut self, frame: &Frame) {
        let times = self.time_column.as_ref().and_then(|name| frame.floats(name).ok());
        self.times
            .extend(times.unwrap_or_default().iter().map(|time| *time as i64));
        let columns: Vec<_> = self
            .key_columns
            .iter()
            .filter_map(|name| frame.column(name))
            .collect();
        for row in 0..frame.rows() {
            self.entities
                .extend(columns.iter().map(|column| match &column.values {
                    ColumnValues::Float(numbers) if numbers[row].is_nan() => NO_ENTITY,
                    ColumnValues::Float(numbers) => hash(numbers[row].to_bits()),
                    ColumnValues::Text(strings) => strings.at(row).map_or(NO_ENTITY, hash),
                }));
        }
    }
}

/// Keeps the rows that `mask` selects, in row-major values of any width.
pub(crate) fn retain_rows<T>(values: &mut Vec<T>, mask: &[bool]) {
    let width = values.len() / mask.len().max(1);
    let mut selected = mask
        .iter()
        .flat_map(|is_kept| std::iter::repeat_n(*is_kept, width));
    values.retain(|_| selected.next().unwrap_or(false));
}

/// Makes a set with the spine and service of `like` keep the service's join keys. A view spine only brings its own, which may be an
/// event ID.
pub(crate) fn keep_join_keys(spec: &mut DatasetSpec, catalog: &ControlState, like: &DatasetManifest) {
    if matches!(spec.spine, Spine::View { .. })
        && catalog.version().supports(ClusterFeature::Fingerprints)
        && let Ok(plan) = ServicePlan::from_catalog(catalog, like.pinned_service())
    {
        let keys = entity_columns(plan.request_keys().map(|key| key.name.clone()));
        spec.keep
            .extend(keys.into_iter().filter(|name| !like.columns.contains(name)));
    }
}

fn hash(key: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    hasher.finish()
}
