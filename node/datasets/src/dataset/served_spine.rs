//! Examples from the prediction log of a deployment, which includes the features exactly as they were served. Those that it
//! lacks, or has with another definition, are null or computed again.
//!
//! The log is read twice: first to count the examples, then as they are requested. If the training set has a label, only
//! mature predictions with a label are examples: before maturity, the labels that arrive first would be overrepresented.

pub(super) mod origins;
mod recompute;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use arrow_array::RecordBatch;
use covey_features::prediction_log::{
    LabelledRows, PredictionLogRange, Reader, SAMPLED_LOG_WARNING, UNLOGGED_WARNING, layout,
};
use covey_features::push::EVENT_TIME;
use covey_files::arrow_array;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::example_hash::ExampleHash;
use covey_state::jobs::dataset::{DatasetPart, NegativeSampling, Spine, SpinePosition};
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::serving::labels::{ClassIndex, EffectiveLabel, LabelRule};
use covey_state::serving::retrieval::{POSITION_COLUMN, REQUEST_ID_COLUMN};
use covey_state::{ClusterFeature, DataType, Timestamp, Value};

use super::examples::{Census, ExampleColumn, ExampleSchema, ends, not_binary};
use super::inputs::Build;
use super::with_step_deadline;

use self::origins::{Matcher, Origin};
use self::recompute::{Examples, Gap, Recomputer};

/// The usual minimum number of examples between marks.
const MARK_SPACING: u64 = 256;
/// The maximum number of examples whose missing features are computed together.
const COMPUTED_ROWS_MAX: usize = 2_048;

/// The unread examples.
pub(super) struct ServedSpine {
    pub(super) schema: ExampleSchema,
    plan: Arc<ServicePlan>,
    reader: Reader,
    /// Rows that were read but not returned yet.
    buffered: Option<(LabelledRows, Vec<Origin>)>,
    rule: LabelRule,
    /// The predictions read so far that are not examples because they are not mature.
    immature: usize,
    matcher: Matcher,
    recomputer: Recomputer,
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
            reader: Reader::new(range).with_fingerprints().between(start, end),
            buffered: None,
            rule,
            immature: 0,
            matcher: Matcher::new(deployment, &inputs.plan),
            recomputer: Recomputer::new(&inputs.plan),
        })
    }

    /// Reads the whole log to count the examples and to determine the label's type.
    pub(super) async fn census(&mut self, build: Build<'_>) -> Result<Census, Failure> {
        let mut census = Census::default();
        let spacing = build.mark_spacing(MARK_SPACING);
        let mut shares: Option<(f64, f64)> = None;
        let mut gaps: BTreeMap<Gap, BTreeSet<usize>> = BTreeMap::new();
        while let Some((batch, origins)) = self.read(build).await? {
            // Whether a view has rows for a time changes only at the ends of its history.
            for at in [batch.rows.at.iter().min(), batch.rows.at.iter().max()]
                .into_iter()
                .flatten()
            {
                let found = self
                    .recomputer
                    .gaps(build, &batch.rows, &origins, *at)
                    .into_iter();
                for (gap, position) in found
                    .zip(0..)
                    .filter_map(|(gap, position)| Some((gap?, position)))
                {
                    gaps.entry(gap).or_default().insert(position);
                }
            }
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
        let unlogged = gaps.remove_entry(&Gap::Unlogged);
        let warnings = gaps.into_iter().map(|it| self.gap_warning(build, it));
        let warnings: Vec<String> = warnings.chain(self.maturity_warning()).collect();
        if !warnings.is_empty() {
            census.warnings.push(warnings.join("; "));
        }
        census
            .warnings
            .extend(unlogged.map(|it| self.gap_warning(build, it)));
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

    /// Says why the features at these positions are null.
    fn gap_warning(&self, build: Build<'_>, (gap, positions): (Gap, BTreeSet<usize>)) -> String {
        let names: Vec<&str> = positions.iter().map(|it| self.plan.names[*it].as_str()).collect();
        let verb = if names.len() == 1 { "is" } else { "are" };
        let can_recompute =
            !build.spec.recompute && build.inputs.pinned.follows(ClusterFeature::Fingerprints);
        let names = names.join("`, `");
        let hint = if can_recompute {
            " (set `recompute` in the spine to compute the values)"
        } else {
            ""
        };
        match gap {
            Gap::Redefined => {
                format!("`{names}` {verb} null in examples that were served with another definition{hint}")
            }
            Gap::Unlogged => {
                format!(
                    "{UNLOGGED_WARNING}: `{names}` {verb} null in examples that did not log a value{hint}"
                )
            }
            Gap::Input => format!(
                "`{names}` {verb} null in examples whose request lacked a join key or request feature, or that have a masked input"
            ),
            Gap::Rows => format!(
                "`{names}` {verb} null in examples for whose time the view's rows have expired, or are in the future"
            ),
        }
    }

    /// Reads the next record of the log that contains examples, with the origin of each feature.
    async fn read(&mut self, build: Build<'_>) -> Result<Option<(LabelledRows, Vec<Origin>)>, Failure> {
        let Build { ctx, spec, .. } = build;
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
            let origins = self.matcher.origins(build, &caller, &batch.rows).await?;
            return Ok(Some((batch, origins)));
        }
    }

    /// The next examples with their features; `None` at the end.
    pub(super) async fn next(
        &mut self,
        build: Build<'_>,
        rows: usize,
    ) -> Result<Option<RecordBatch>, Failure> {
        let rows = if build.spec.recompute { rows.min(COMPUTED_ROWS_MAX) } else { rows };
        let mut examples = Examples {
            features: vec![Vec::new(); self.plan.names.len()],
            ..Examples::default()
        };
        let mut labels = Vec::new();
        // Records can be small, so several are computed together.
        while examples.times.is_empty() || build.spec.recompute && examples.times.len() < rows {
            let read = match self.buffered.take() {
                Some(read) => Some(read),
                None => self.read(build).await?,
            };
            let Some((mut record, origins)) = read else { break };
            let first = record.rows.take_first(rows - examples.times.len());
            labels.extend(self.labels(&first, record.labels.drain(..first.len()).collect())?);
            self.add(build, &first, &origins, &mut examples)?;
            self.buffered = (!record.rows.is_empty()).then_some((record, origins));
        }
        if examples.times.is_empty() {
            return Ok(None);
        }
        let at: Vec<Timestamp> = examples.times.iter().map(|(at, _)| *at).collect();
        let mut columns: Vec<Vec<Value>> = self
            .schema
            .keys
            .iter()
            .map(|key| examples.keys[key].clone())
            .collect();
        columns.push(labels);
        let features = self.recomputer.complete(build, examples).await?;
        let typed = self.plan.names.iter().zip(&self.plan.data_types).zip(features);
        let features = typed.map(|((name, data_type), values)| arrow_array(name, *data_type, &values));
        self.schema
            .batch(&at, &columns, features.collect::<Result<_, _>>()?)
            .map(Some)
    }

    /// The values of the label column; none in a set without labels.
    fn labels(&self, rows: &ServedRows, labels: Vec<Option<EffectiveLabel>>) -> Result<Vec<Value>, Failure> {
        let number =
            |label: Option<EffectiveLabel>| label.map_or(Value::Null, |it| Value::Float64(it.number));
        match self
            .schema
            .columns
            .get(self.schema.keys.len())
            .map(|label| label.data_type)
        {
            None => Ok(Vec::new()),
            Some(DataType::String) => class_names(rows, labels, self.reader.classes(&rows.version)),
            Some(_) => Ok(labels.into_iter().map(number).collect()),
        }
    }

    /// Adds the times, join keys and logged features of some predictions.
    fn add(
        &self,
        build: Build<'_>,
        rows: &ServedRows,
        origins: &[Origin],
        examples: &mut Examples,
    ) -> Result<(), Failure> {
        for key in &self.schema.columns[..self.schema.keys.len()] {
            let values = column(rows, &key.name, key.data_type)?;
            examples.keys.entry(key.name.clone()).or_default().extend(values);
        }
        let mut unlogged = Vec::new();
        for (position, (origin, values)) in origins.iter().zip(&mut examples.features).enumerate() {
            match origin {
                Origin::Logged(name) => values.extend(
                    column(rows, name, self.plan.data_types[position])?
                        .into_iter()
                        .map(Some),
                ),
                Origin::Redefined | Origin::Absent if build.spec.recompute => unlogged.push(position),
                Origin::Redefined | Origin::Absent => {
                    values.resize(values.len() + rows.len(), Some(Value::Null))
                }
            }
        }
        for (row, at) in rows.at.iter().enumerate() {
            examples.times.push((*at, rows.arrival(row).unwrap_or(*at)));
            if !unlogged.is_empty() {
                let gaps = self.recomputer.gaps(build, rows, origins, *at);
                for position in &unlogged {
                    examples.features[*position].push(gaps[*position].map(|_| Value::Null));
                }
            }
        }
        Ok(())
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
