//! Reduces the join keys of rows to the hash buckets in which repeated entities are counted.
//!
//! Invariant: a key has the same bucket in a request and in a training set, unless it is an integer beyond 2^53.

use covey_ml::drift::entities::{KEYS_MAX, RowKeys, integer_bucket, string_bucket};
use covey_ml::frame::{ColumnValues, Frame};
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::Value;

/// The keys of each row of a request; empty if it has none.
pub fn row_keys(plan: Option<&ServicePlan>, rows: &TableRows) -> Vec<RowKeys> {
    let mut keys: Vec<RowKeys> = Vec::new();
    for (position, name) in key_names(plan).into_iter().enumerate() {
        let Some(values) = name.and_then(|name| rows.column(name)) else {
            continue;
        };
        keys.resize(values.len(), [None; KEYS_MAX]);
        for (row, value) in keys.iter_mut().zip(values) {
            row[position] = match value {
                Value::String(key) => Some(string_bucket(key)),
                Value::Int64(key) => Some(integer_bucket(*key)),
                other => other.as_input().and_then(number_bucket),
            };
        }
    }
    keys
}

/// The keys of each row of a training set.
pub(super) fn frame_keys(plan: Option<&ServicePlan>, rows: &Frame) -> Vec<RowKeys> {
    let mut keys: Vec<RowKeys> = vec![[None; KEYS_MAX]; rows.rows()];
    for (position, name) in key_names(plan).into_iter().enumerate() {
        let buckets: Vec<Option<u8>> = match name.and_then(|name| rows.column(name)).map(|it| &it.values) {
            Some(ColumnValues::Float(values)) => values.iter().copied().map(number_bucket).collect(),
            Some(ColumnValues::Text(values)) => values.iter().map(|key| key.map(string_bucket)).collect(),
            None => continue,
        };
        for (row, bucket) in keys.iter_mut().zip(buckets) {
            row[position] = bucket;
        }
    }
    keys
}

fn number_bucket(key: f64) -> Option<u8> {
    key.is_finite().then(|| integer_bucket(key as i64))
}

/// The first distinct join keys of a service's requests.
fn key_names(plan: Option<&ServicePlan>) -> [Option<&str>; KEYS_MAX] {
    let mut names: [Option<&str>; KEYS_MAX] = [None; KEYS_MAX];
    let Some(plan) = plan else { return names };
    for key in plan.request_keys() {
        let name = Some(key.name.as_str());
        if let Some(slot) = names.iter_mut().find(|slot| slot.is_none() || **slot == name) {
            *slot = name;
        }
    }
    names
}
