//! Examples from the prediction log of a deployment, which includes the features exactly as they were served.
//!
//! The log is read twice: first to count the examples, then as they are requested. If the training set has a label, only
//! mature predictions with a label are examples: before maturity, the labels that arrive first would be overrepresented.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::RecordBatch;
use covey_cluster::Consistency;
use covey_features::prediction_log::{LabelledRows, PredictionLogRange, Reader, SAMPLED_LOG_WARNING, layout};
use covey_features::push::EVENT_TIME;
use covey_files::arrow_array;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::revision::ServiceRef;
use covey_state::example_hash::ExampleHash;
use covey_state::jobs::dataset::{DatasetPart, NegativeSampling, Spine, SpinePosition};
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::registry::VersionId;
use covey_state::serving::labels::{ClassIndex, EffectiveLabel, LabelRule};
use covey_state::serving::retrieval::{POSITION_COLUMN, REQUEST_ID_COLUMN};
use covey_state::{DataType, Key, Record, Value};

use super::examples::{Census, ExampleColumn, ExampleSchema, ends, not_binary};
use super::inputs::Build;
use super::with_step_deadline;

/// The usual minimum number of examples between marks.
const MARK_SPACING: u64 = 256;

/// The unread examples.
pub(super) struct ServedSpine {
    pub(super) schema: ExampleSchema,
    plan: Arc<ServicePlan>,
    reader: Reader,
    /// Rows that were read but not returned yet.
    buffered: Option<LabelledRows>,
    rule: LabelRule,
    /// The predictions read so far that are not examples because they are not mature.
    immature: usize,
    /// For each version in the log, the features that it computed with other definitions. They become null.
    redefined: BTreeMap<VersionId, BTreeSet<String>>,
}

impl ServedSpine {
    /// Opens a part of the log.
    pub(super) fn open(build: Build<'_>, part: &DatasetPart) -> Result<Self, Failure> {
        let Build {
            ctx, spec, inputs, ..
        } = build;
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
        let groups = layout(ctx, deployment).all().into_iter();
        let rule = inputs.pinned.labels.clone().unwrap_or(LabelRule::NONE);
        let range = PredictionLogRange {
            deployment: deployment.clone(),
            from: *from,
            until: *until,
            through: groups.map(|group| (group, build.log_index(group))).collect(),
            rule: rule.clone(),
        };
        let mut columns: Vec<ExampleColumn> = Vec::new();
        for key in inputs.plan.request_keys() {
            if !columns.iter().any(|known| known.name == key.name) {
                columns.push(ExampleColumn {
                    name: key.name.clone(),
                    data_type: key.data_type,
                });
            }
        }
        if part.has_impressions {
            add_impression_columns(&mut columns);
        }
        let keys = columns.iter().map(|key| key.name.clone()).collect();
        columns.extend(spec.label.iter().map(|name| ExampleColumn {
            name: name.clone(),
            data_type: if part.has_class_names { DataType::String } else { DataType::Float64 },
        }));
        let [start, end] = ends(part).map(|bound| match bound {
            Some(SpinePosition::Served(day, index, ordinal)) => Some((*day, *index, *ordinal)),
            _ => None,
        });
        Ok(Self {
            schema: ExampleSchema {
                columns,
                keys,
                timestamp: EVENT_TIME.to_owned(),
                label: spec.label.clone(),
                has_features: true,
            },
            plan: Arc::clone(&inputs.plan),
            reader: Reader::new(range).between(start, end),
            buffered: None,
            rule,
            immature: 0,
            redefined: BTreeMap::new(),
        })
    }

    /// Reads the whole log to count the examples and to determine the label's type.
    pub(super) async fn census(&mut self, build: Build<'_>) -> Result<Census, Failure> {
        let (mut census, spacing) = (Census::default(), build.mark_spacing(MARK_SPACING));
        let mut shares: Option<(f64, f64)> = None;
        while let Some(batch) = self.read(build).await? {
            for row in 0..batch.rows.len() {
                let share = batch.rows.sample_share(row).unwrap_or(1.0);
                let (lowest, highest) = shares.unwrap_or((share, share));
                shares = Some((lowest.min(share), highest.max(share)));
            }
            let (day, index, ordinal) = self.reader.position();
            census.add(
                SpinePosition::Served(day, index, ordinal),
                batch.rows.len(),
                spacing,
            );
            census.has_impressions |= has_impressions(&batch.rows);
            census.has_class_names |= batch.labels.iter().flatten().any(|label| label.class.is_some());
        }
        if census.rows == 0 && self.immature > 0 {
            let reason = format!(
                "it yields no example, because {} predictions are not mature yet: choose an earlier time range",
                self.immature
            );
            return Err(Failure::invalid("spine.served", reason));
        }
        let warnings = [self.redefinition_warning(), self.maturity_warning()];
        let warnings: Vec<String> = warnings.into_iter().flatten().collect();
        census
            .warnings
            .extend((!warnings.is_empty()).then(|| warnings.join("; ")));
        census.warnings.extend(shares.and_then(sample_warning));
        Ok(census)
    }

    fn maturity_warning(&self) -> Option<String> {
        (self.immature > 0).then(|| {
            format!(
                "{} predictions are left out because they are not mature yet",
                self.immature
            )
        })
    }

    fn redefinition_warning(&self) -> Option<String> {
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

    /// Reads the next record of the log that contains examples, and determines the features that its version has redefined.
    async fn read(&mut self, build: Build<'_>) -> Result<Option<LabelledRows>, Failure> {
        let Build {
            ctx, spec, inputs, ..
        } = build;
        loop {
            let caller = with_step_deadline(build.caller);
            let Some(mut batch) = self.reader.next_labelled(ctx, &caller).await? else {
                return Ok(None);
            };
            if let Some(name) = &spec.label {
                for (label, at) in batch.labels.iter_mut().zip(&batch.rows.at) {
                    if !self.rule.is_mature(*at) {
                        *label = None;
                        self.immature += 1;
                    }
                }
                if let Some(sampling) = spec.sampling {
                    sample(&mut batch, sampling, name)?;
                }
                let labelled: Vec<bool> = batch.labels.iter().map(Option::is_some).collect();
                batch.rows.retain_by_mask(&labelled);
                batch.labels.retain(Option::is_some);
            }
            if batch.rows.is_empty() {
                continue;
            }
            if let revision @ Some(_) = inputs.pinned.service_revision
                && let Entry::Vacant(entry) = self.redefined.entry(batch.rows.version.clone())
            {
                let service = ServiceRef::pinned(&spec.service, revision);
                let features = redefined(ctx, &caller, service, entry.key()).await?;
                entry.insert(features);
            }
            return Ok(Some(batch));
        }
    }

    /// The next examples with their features; `None` at the end.
    pub(super) async fn next(
        &mut self,
        build: Build<'_>,
        rows: usize,
    ) -> Result<Option<RecordBatch>, Failure> {
        let read = match self.buffered.take() {
            Some(read) => Some(read),
            None => self.read(build).await?,
        };
        let Some(LabelledRows {
            rows: mut remaining,
            mut labels,
            expires_at,
        }) = read
        else {
            return Ok(None);
        };
        let first = remaining.take_first(rows);
        let remaining_labels = labels.split_off(first.len());
        self.buffered = (!remaining.is_empty()).then_some(LabelledRows {
            rows: remaining,
            labels: remaining_labels,
            expires_at,
        });
        self.examples(&first, labels).map(Some)
    }

    fn examples(
        &self,
        rows: &ServedRows,
        labels: Vec<Option<EffectiveLabel>>,
    ) -> Result<RecordBatch, Failure> {
        let (keys, label) = self.schema.columns.split_at(self.schema.keys.len());
        let mut columns: Vec<Vec<Value>> = Vec::new();
        for key in keys {
            columns.push(column(rows, &key.name, key.data_type)?);
        }
        if let Some(label) = label.first() {
            let number =
                |label: Option<EffectiveLabel>| label.map_or(Value::Null, |it| Value::Float64(it.number));
            columns.push(match label.data_type {
                DataType::String => class_names(rows, labels, self.reader.classes(&rows.version))?,
                _ => labels.into_iter().map(number).collect(),
            });
        }
        let (redefined, mut features) = (self.redefined.get(&rows.version), Vec::new());
        for (name, data_type) in self.plan.names.iter().zip(&self.plan.data_types) {
            let values = if redefined.is_some_and(|names| names.contains(name)) {
                vec![Value::Null; rows.len()]
            } else {
                column(rows, name, *data_type)?
            };
            features.push(arrow_array(name, *data_type, &values)?);
        }
        self.schema.batch(&rows.at, &columns, features)
    }
}

/// Reports that examples were sampled, given the lowest and highest `log_sample` among them.
fn sample_warning((lowest, highest): (f64, f64)) -> Option<String> {
    (lowest < 1.0).then(|| if lowest < highest {
format!(
            "{SAMPLED_LOG_WARNING}: `log_sample` varied from {lowest} to {highest}, so periods with a larger share are \
             overrepresented"
        )
} else {
format!("{SAMPLED_LOG_WARNING}: `log_sample` was {lowest}")
})
}

/// Whether the rows are the results of recommendations.
fn has_impressions(rows: &ServedRows) -> bool {
    let mut columns = rows.keys.iter().chain(&rows.features);
    columns.any(|column| column.name == REQUEST_ID_COLUMN)
        && rows.keys.iter().any(|key| key.name == POSITION_COLUMN)
}

/// Adds the columns that group impressions by request, and order them within it.
fn add_impression_columns(columns: &mut Vec<ExampleColumn>) {
    for (name, data_type) in [
        (REQUEST_ID_COLUMN, DataType::String),
        (POSITION_COLUMN, DataType::Int64),
    ] {
        if !columns.iter().any(|known| known.name == name) {
            let name = name.to_owned();
            columns.push(ExampleColumn { name, data_type });
        }
    }
}

/// Removes the labels of the negative examples that are not kept. An example is identified by its prediction ID.
fn sample(batch: &mut LabelledRows, sampling: NegativeSampling, name: &str) -> Result<(), Failure> {
    for (slot, id) in batch.labels.iter_mut().zip(&batch.rows.ids) {
        let Some(label) = slot.as_ref() else { continue };
        let value = label
            .class
            .clone()
            .map_or(Value::Float64(label.number), Value::String);
        let kept = sampling.keeps(ExampleHash::default().with_text(id), &value);
        if !kept.ok_or_else(|| not_binary(name, &value))? {
            *slot = None;
        }
    }
    Ok(())
}

/// The labels as class names. A numeric label is named after the class that it stands for in the version's `classes`.
fn class_names(
    rows: &ServedRows,
    labels: Vec<Option<EffectiveLabel>>,
    classes: &[String],
) -> Result<Vec<Value>, Failure> {
    let index = ClassIndex::new(classes);
    let name = |(label, id): (Option<EffectiveLabel>, &String)| {
        let Some(EffectiveLabel { number, class, .. }) = label else {
            return Ok(Value::Null);
        };
        let name = class.or_else(|| classes.get(index.get(number)?).cloned());
        name.map(Value::String).ok_or_else(|| {
            let reason = format!(
                "other labels are class names, but {number}, the label of `{id}`, is not a class of version {}: correct \
                 the label, or choose another time range",
                rows.version
            );
            Failure::invalid("spine.served", reason)
        })
    };
    labels.into_iter().zip(&rows.ids).map(name).collect()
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
