//! Examples from the prediction log of a deployment, which includes the features exactly as they were served.
//!
//! The log is read twice: first to count the examples, then as they are requested. If the training set has a label, only
//! mature predictions with a label are examples: before maturity, the labels that arrive first would be overrepresented.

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
use covey_state::labels::{ClassIndex, EffectiveLabel, LabelRule};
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
    /// The label column. It has class names if any example's label was given as one.
    label: Option<ExampleColumn>,
    rule: LabelRule,
    /// The predictions read so far that are not examples because they are not mature.
    immature: usize,
    warnings: Vec<String>,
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
        let rule = fixed.labels.clone().unwrap_or(LabelRule::NONE);
        let range = PredictionLogRange {
            deployment: deployment.clone(),
            from: *from,
            until: *until,
            through: fixed.log_indexes.get(&group).copied().unwrap_or_default(),
            rule: rule.clone(),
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
            reader: Reader::new(range),
            buffered: None,
            rows: 0,
            keys,
            label,
            rule,
            immature: 0,
            warnings: Vec::new(),
            redefined: BTreeMap::new(),
        };
        let service = ServiceRef::pinned(&spec.service, fixed.revision);
        spine.count(ctx, fixed.revision.and(Some(service))).await?;
        Ok(spine)
    }

    /// Reads the log once to count the examples and to determine the label's type and the redefined features.
    async fn count(&mut self, ctx: &Context, service: Option<ServiceRef<'_>>) -> Result<(), Failure> {
        while let Some(batch) = self.read(ctx).await? {
            self.rows += batch.rows.len();
            let has_names = batch.labels.iter().flatten().any(|label| label.class.is_some());
            if let Some(label) = self.label.as_mut().filter(|_| has_names) {
                label.data_type = DataType::String;
            }
            if let Some(service) = service
                && let Entry::Vacant(entry) = self.redefined.entry(batch.rows.version)
            {
                let features =
                    redefined(ctx, &with_step_deadline(&self.caller), service, entry.key()).await?;
                entry.insert(features);
            }
        }
        if self.rows == 0 && self.immature > 0 {
            let reason = format!(
                "it yields no example, because {} predictions are not mature yet: choose an earlier time range",
                self.immature
            );
            return Err(Failure::invalid("spine.served", reason));
        }
        self.warnings = [self.redefinition_warning(), self.maturity_warning()]
            .into_iter()
            .flatten()
            .collect();
        self.reader.rewind();
        Ok(())
    }

    /// A warning if logged values or predictions were discarded.
    pub(super) fn warning(&self) -> Option<String> {
        (!self.warnings.is_empty()).then(|| self.warnings.join("; "))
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
                for (label, at) in batch.labels.iter_mut().zip(&batch.rows.at) {
                    if !self.rule.is_mature(*at) {
                        *label = None;
                        self.immature += 1;
                    }
                }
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
            expires_at,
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
            expires_at,
        });
        self.examples(first, labels)
    }

    fn examples(&self, rows: ServedRows, labels: Vec<Option<EffectiveLabel>>) -> Result<Examples, Failure> {
        let mut names: Vec<String> = Vec::new();
        let mut columns: Vec<Vec<Value>> = Vec::new();
        for key in &self.keys {
            names.push(key.name.clone());
            columns.push(column(&rows, &key.name, key.data_type)?);
        }
        if let Some(label) = &self.label {
            names.push(label.name.clone());
            let number =
                |label: Option<EffectiveLabel>| label.map_or(Value::Null, |it| Value::Float64(it.number));
            columns.push(match label.data_type {
                DataType::String => class_names(&rows, labels, self.reader.classes(&rows.version))?,
                _ => labels.into_iter().map(number).collect(),
            });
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
