//! Examples from the prediction log of a deployment, which includes the features exactly as they were served.
//!
//! The log is read twice: first to count the examples, then as they are requested. If the training set has a label, only
//! predictions with a known label are examples.

use std::sync::Arc;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::ServicePlan;
use covey_state::dataset::{DatasetSpec, Spine};
use covey_state::prediction_log::ServedRows;
use covey_state::{DataType, Timestamp, Value};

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
        };
        while let Some(batch) = spine.read(ctx).await? {
            spine.rows += batch.rows.len();
        }
        spine.reader = Reader::new(range);
        Ok(spine)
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
        let features = features.map(|(name, data_type)| column(&rows, name, *data_type));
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
