//! The entities that a call which records events has touched. Its receipt stores their digests, by which an erasure finds it.

use covey_features::group::key_text;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Value;
use covey_state::entity::JoinKey;
use covey_state::serving::receipt::key_digest;

use crate::request::query::PredictQuery;

/// The entities whose features were read, also under an alias or through a chained lookup. Empty unless the query records events.
pub(crate) fn read_by(query: &PredictQuery, plan: Option<&ServicePlan>, features: &TableRows) -> Vec<u64> {
    let (Some(plan), Some(_)) = (plan, query.record()) else {
        return Vec::new();
    };
    let mut found = Vec::new();
    for read in &plan.views {
        found.extend(digests(
            &read.view.definition.entity,
            &read.keys,
            &[&query.rows, features],
        ));
    }
    found.sort_unstable();
    found.dedup();
    found
}

/// The entities of the views that receive these events.
pub(crate) fn written_by(catalog: &ControlState, destination: &str, events: &TableRows) -> Vec<u64> {
    let mut found = Vec::new();
    for view in catalog.views_fed_by(destination) {
        found.extend(digests(&view.definition.entity, &view.join_keys, &[events]));
    }
    found
}

/// The digest of each event's stream and ID, if the query records events in a stored stream.
pub(crate) fn events(context: &Context, query: &PredictQuery) -> Option<Vec<u64>> {
    let name = query.record()?;
    let catalog = context.control.current();
    let stream = catalog
        .views
        .get(name)
        .filter(|it| it.definition.stores_stream())?;
    let found = digests(name, &stream.join_keys, &[&query.rows]);
    (found.len() == query.rows.len()).then_some(found)
}

/// One digest for each row that has all these join keys. The tables have the same rows.
fn digests(entity: &str, keys: &[JoinKey], tables: &[&TableRows]) -> Vec<u64> {
    let mut columns = Vec::new();
    for key in keys {
        let Some(values) = tables.iter().find_map(|table| column(table, &key.name)) else {
            return Vec::new();
        };
        columns.push(values);
    }
    let digest = |row: usize| {
        let key: Option<Vec<String>> = columns.iter().map(|values| key_text(values.get(row)?)).collect();
        Some(key_digest(entity, &key?))
    };
    let rows = columns.first().map_or(0, |values| values.len());
    (0..rows).filter_map(digest).collect()
}

/// The column with this name, in any case.
fn column<'a>(table: &'a TableRows, name: &str) -> Option<&'a [Value]> {
    table.column(name).or_else(|| {
        let position = table
            .names()
            .iter()
            .position(|it| it.trim().to_lowercase() == name.trim().to_lowercase())?;
        Some(table.columns()[position].as_slice())
    })
}
