//! Examples from the prediction log of a deployment, which includes the features exactly as they were served.
//!
//! The log is read twice: first to count the examples, then as they are requested. If the training set has a label, only
//! predictions with a known label are examples.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::dataset::{DatasetSpec, Spine};
use covey_state::prediction_log::ServedRows;
use covey_state::registry::VersionId;
use covey_state::revision::ServiceRef;
use covey_state::{DataType, Key, Record, Timestamp, Value};

use super::examples::{ExampleColumn, Examples};
use super::{BuildInputs, with_step_deadline};
use crate::prediction_log::{LabelledRows, PredictionLogRange, Reader};
use crate::push::EVENT_TIME;

/// The unread examples.
pub(super) struct ServedSpine {
    caller: Caller,
    plan: Arc<ServicePlan>,
    reader: Reader,
    /// Rows that were read but not returned yet.
    buffered: Option<LabelledRows>,
    rows: usize,
    keys: Vec<ExampleColumn>,
    label: Option<ExampleColumn>,
    /// For each version in the log, the features that it computed with other definitions. They become null.
    redefined: BTreeMap<VersionId, BTreeSet<String>>,
}

impl ServedSpine {
    /// Opens the log and counts the examples at the fixed log index.
    pub(super) async fn open(
        ctx: &Context,
        caller: &Caller,
        spec: &DatasetSpec,
        fixed: &BuildInputs,
    ) -> Result<Self, Failure> {
        let Spine::Served {
            deployment,
            from,
            until,
        } = &spec.spine
        else {
            return Err(Failure::internal(
                "reading a spine",
                "the spine is not a deployment",
            ));
        };
        let group = ctx.groups.group_of_name(deployment);
        let range = PredictionLogRange {
            deployment: deployment.clone(),
            from: *from,
            until: *until,
            through: fixed.log_indexes.get(&group).copied().unwrap_or_default(),
        };
        let mut keys: Vec<ExampleColumn> = Vec::new();
        for key in fixed.plan.views.iter().flat_map(|plan| &plan.keys) {
            if !keys.iter().any(|known| known.name == key.name) {
                keys.push(ExampleColumn {
                    name: key.name.clone(),
                    data_type: key.data_type,
                });
            }
        }
        let label = spec.label.as_ref().map(|name| ExampleColumn {
            name: name.clone(),
            data_type: DataType::Float64,
        });
        let mut spine = Self {
            caller: caller.clone(),
            plan: Arc::clone(&fixed.plan),
            reader: Reader::new(range.clone()),
            buffered: None,
            rows: 0,
            keys,
            label,
            redefined: BTreeMap::new(),
        };
        while let Some(batch) = spine.read(ctx).await? {
            spine.rows += batch.rows.len();
            if fixed.revision.is_some()
                && let Entry::Vacant(entry) = spine.redefined.entry(batch.rows.version)
            {
                let service = ServiceRef::pinned(&spec.service, fixed.revision);
                let features = redefined(ctx, &with_step_deadline(caller), service, entry.key()).await?;
                entry.insert(features);
            }
        }
        spine.reader = Reader::new(range);
        Ok(spine)
    }

    /// A warning if logged values were discarded.
    pub(super) fn warning(&self) -> Option<String> {
        let is_redefined = |name: &&String| self.redefined.values().any(|features| features.contains(*name));
        let names: Vec<&str> = self
            .plan
            .names
            .iter()
            .filter(is_redefined)
            .map(String::as_str)
            .collect();
        (!names.is_empty()).then(|| {
            format!(
                "`{}` is null in examples that were served with another definition of it",
                names.join("`, `")
            )
        })
    }

    /// The total number of examples.
    pub(super) const fn rows(&self) -> usize {
        self.rows
    }

    /// Reads the next part of the log that contains examples.
    async fn read(&mut self, ctx: &Context) -> Result<Option<LabelledRows>, Failure> {
        loop {
            let caller = with_step_deadline(&self.caller);
            let Some(mut batch) = self.reader.next_labelled(ctx, &caller).await? else {
                return Ok(None);
            };
            if self.label.is_some() {
                let labelled: Vec<bool> = batch.labels.iter().map(Option::is_some).collect();
                batch.rows.retain_by_mask(&labelled);
                batch.labels.retain(Option::is_some);
            }
            if !batch.rows.is_empty() {
                return Ok(Some(batch));
            }
        }
    }

    /// The next examples with their features.
    pub(super) async fn next(&mut self, ctx: &Context, rows: usize) -> Result<Examples, Failure> {
        let read = match self.buffered.take() {
            Some(read) => Some(read),
            None => self.read(ctx).await?,
        };
        let Some(LabelledRows {
            rows: mut remaining,
            mut labels,
        }) = read
        else {
            let reason = "predictions expired while the log was being read: rebuild the training set";
            return Err(Failure::invalid("spine.served", reason));
        };
        let first = remaining.take_first(rows);
        let remaining_labels = labels.split_off(first.len());
        self.buffered = (!remaining.is_empty()).then_some(LabelledRows {
            rows: remaining,
            labels: remaining_labels,
        });
        self.examples(first, labels)
    }

    fn examples(&self, rows: ServedRows, labels: Vec<Option<f64>>) -> Result<Examples, Failure> {
        let mut names: Vec<String> = Vec::new();
        let mut columns: Vec<Vec<Value>> = Vec::new();
        for key in &self.keys {
            names.push(key.name.clone());
            columns.push(column(&rows, &key.name, key.data_type)?);
        }
        if let Some(label) = &self.label {
            names.push(label.name.clone());
            let label = |label: Option<f64>| label.map_or(Value::Null, Value::Float64);
            columns.push(labels.into_iter().map(label).collect());
        }
        let features = self.plan.names.iter().zip(&self.plan.data_types);
        let is_redefined = |name| {
            self.redefined
                .get(&rows.version)
                .is_some_and(|features| features.contains(name))
        };
        let features = features.map(|(name, data_type)| match is_redefined(name) {
            true => Ok(vec![Value::Null; rows.len()]),
            false => column(&rows, name, *data_type),
        });
        let features = features.collect::<Result<_, _>>()?;
        let at: Vec<Timestamp> = rows.at;
        Ok(Examples {
            table: TableRows::new("spine.served", names, columns)?,
            at,
            keys: self.keys.clone(),
            timestamp: EVENT_TIME.to_owned(),
            label: self.label.clone(),
            features: Some(features),
        })
    }
}

/// The values of a logged column; null where the serving version did not have the column. Inputs that came from the caller were
/// logged in the form in which the model reads them.
fn column(rows: &ServedRows, name: &str, data_type: DataType) -> Result<Vec<Value>, Failure> {
    let mut columns = rows.keys.iter().chain(&rows.features);
    let Some(column) = columns.find(|column| column.name == name) else {
        return Ok(vec![Value::Null; rows.len()]);
    };
    let converted = column.values.iter().map(|value| {
        value.as_type(data_type).ok_or_else(|| {
            let served = column.data_type;
            let reason = format!(
                "`{name}` was served as {served} but is now {data_type}, and {value} cannot be converted"
            );
            Failure::invalid("spine.served", reason)
        })
    });
    converted.collect()
}

/// The features that a version logged with a definition other than that of `service`.
async fn redefined(
    ctx: &Context,
    caller: &Caller,
    service: ServiceRef<'_>,
    version: &VersionId,
) -> Result<BTreeSet<String>, Failure> {
    let (group, key) = (
        ctx.groups.group_of_name(&version.model),
        Key::ModelVersion(version.model.clone(), version.number),
    );
    let (record, catalog) = (
        ctx.groups
            .get(caller, group, key, Consistency::Linearizable)
            .await?,
        ctx.control.current(),
    );
    let served: Vec<_> = match &record {
        Some(Record::ModelVersion(version)) if version.spec.service.is_some() => version
            .spec
            .pinned_service()
            .into_iter()
            .filter(|it| it.name == service.name)
            .collect(),
        // A deleted version, or one with its deployment's service, may have used any revision.
        _ => catalog
            .revisions_of(service.name)
            .map(|(number, _)| ServiceRef::pinned(service.name, Some(number)))
            .collect(),
    };
    let (wanted, mut features) = (catalog.definitions(service)?, BTreeSet::new());
    for served in served {
        let served = catalog.definitions(served)?;
        let changed = served.changed_features(&wanted);
        features.extend(
            served
                .features()
                .into_iter()
                .map(|it| it.name)
                .filter(|name| changed.contains(name)),
        );
    }
    Ok(features)
}
