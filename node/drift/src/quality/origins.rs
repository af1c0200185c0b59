//! The entities and event times of logged predictions, by which confidence intervals are clustered.

use std::collections::BTreeMap;

use covey_runtime::context::Context;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Timestamp;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::registry::{VersionId, VersionSpec};
use covey_state::serving::comparison::{ENTITY_COLUMNS_MAX, entity_columns};

/// When and for which entities a prediction was made.
#[derive(Debug, Clone, Copy)]
pub(super) struct Origin {
    at: Timestamp,
    /// A hash of each join key, or 0 without a value.
    entities: [u32; ENTITY_COLUMNS_MAX],
}

/// Finds the join keys in the log, which stores a key among the features if it is also one.
#[derive(Default)]
pub(super) struct EntityColumns {
    /// The join keys of each version's feature service.
    declared: BTreeMap<VersionId, Vec<String>>,
}

impl Origin {
    pub(super) fn new(at: Timestamp, keys: impl Iterator<Item = u32>) -> Self {
        let mut entities = [0; ENTITY_COLUMNS_MAX];
        for (entity, key) in entities.iter_mut().zip(keys) {
            *entity = key;
        }
        Self { at, entities }
    }

    /// The entities in row-major order, up to the last key with a value, and the times. Both are empty if an origin is unknown.
    pub(super) fn columns(origins: impl Iterator<Item = Option<Self>> + Clone) -> (Vec<u64>, Vec<i64>) {
        let last_key = |origin: Option<Self>| origin?.entities.iter().rposition(|key| *key != 0);
        let width = origins
            .clone()
            .filter_map(last_key)
            .max()
            .map_or(0, |last| last + 1);
        let mut entities = Vec::new();
        let mut times = Vec::new();
        for origin in origins {
            let Some(origin) = origin else {
                return (Vec::new(), Vec::new());
            };
            entities.extend(origin.entities[..width].iter().copied().map(u64::from));
            times.push(origin.at.micros());
        }
        (entities, times)
    }
}

impl EntityColumns {
    /// The names of the columns that identify the entities of these predictions. `spec` is their version, unless it was deleted.
    pub(super) fn of(
        &mut self,
        context: &Context,
        spec: Option<&VersionSpec>,
        rows: &ServedRows,
    ) -> Vec<String> {
        let version = &rows.version;
        if !self.declared.contains_key(version) {
            let keys = spec.and_then(|spec| join_keys(context, spec));
            self.declared.insert(version.clone(), keys.unwrap_or_default());
        }
        let logged = rows.keys.iter().map(|column| &column.name);
        entity_columns(self.declared[version].iter().chain(logged).cloned())
    }
}

fn join_keys(context: &Context, version: &VersionSpec) -> Option<Vec<String>> {
    let plan = ServicePlan::from_catalog(&context.control.current(), version.pinned_service()?).ok()?;
    Some(plan.request_keys().map(|key| key.name.clone()).collect())
}
