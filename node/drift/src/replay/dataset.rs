//! Scores a training set with a deployment's model, and counts its rows as if they had been served.

use std::ops::Range;
use std::sync::Arc;

use covey_ml::Frame;
use covey_ml::training::growing::PartitionSpan;
use covey_registry::registry::{self, reference};
use covey_registry::scorer::Scorer;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::service_plan::ServicePlan;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::monitoring::monitor::Monitor;
use covey_state::registry::{VersionId, component};
use covey_state::serving::deployment::Target;
use covey_state::{ClusterVersion, Timestamp};

use super::{WINDOWS_MAX, too_long};
use crate::evaluation::monitor_for_version;
use crate::references::{ProfiledVersion, References};
use crate::row_keys::frame_keys;
use crate::windows::WindowMap;
use crate::{LoggedColumns, ScoredBatch, Tally};

/// The rows per model call.
const BATCH_ROWS: usize = 2_048;
/// The maximum number of counters in all windows and their segments.
const COUNTERS_MAX: usize = 1 << 24;

/// The state of a pass over a training set.
struct Counter {
    profiled: Arc<ProfiledVersion>,
    model: Scorer,
    plan: Option<ServicePlan>,
    monitor: Monitor,
    time_column: String,
    period: Range<Timestamp>,
    windows: WindowMap,
}

/// The windows of a training set that start in a period.
pub(super) async fn count(
    context: &Context,
    caller: &Caller,
    references: &References,
    monitor: &Monitor,
    dataset: &DatasetManifest,
    period: Range<Timestamp>,
) -> Result<WindowMap, Failure> {
    let id = deployed_version(context, caller, &monitor.deployment).await?;
    let Some(profiled) = references.version(context, caller, &id).await? else {
        let reason = format!("{id} has no reference profile; import it with reference rows");
        return Err(Failure::invalid("deployment", reason));
    };
    let spec = &profiled.version.spec;
    for input in &spec.signature {
        let column = input.feature();
        if !dataset.columns.iter().any(|it| it == column) {
            let reason = format!(
                "`{}@{}` has no column `{column}`, which {id} reads",
                dataset.spec.name, dataset.version
            );
            return Err(Failure::invalid("dataset", reason));
        }
    }
    let plan = match spec.pinned_service() {
        Some(service) => Some(ServicePlan::from_catalog(&context.control.current(), service)?),
        None => None,
    };
    let counter = Counter {
        model: registry::load(context, &profiled.version).await?.scorer,
        profiled: Arc::clone(&profiled),
        plan,
        time_column: dataset.spec.time_column().to_owned(),
        monitor: monitor_for_version(context, monitor, &profiled),
        period,
        windows: WindowMap::new(),
    };
    let vectors = component::vectors_of(&spec.signature);
    let counter = reference::read(context, dataset, vectors, usize::MAX, counter, Counter::add).await?;
    Ok(counter.windows)
}

async fn deployed_version(
    context: &Context,
    caller: &Caller,
    deployment: &str,
) -> Result<VersionId, Failure> {
    let catalog = context.control.current();
    let Some(record) = catalog.deployments.get(deployment) else {
        return Err(context.control.missing("deployment", deployment));
    };
    let member = record.spec.primary();
    let number = match &member.target {
        Target::Version(number) => *number,
        Target::Alias(alias) => {
            let found = registry::alias(context, caller, &member.model, alias).await?;
            found.ok_or_else(|| Failure::not_found("alias", format!("{}@{alias}", member.model)))?
        }
    };
    Ok(VersionId {
        model: member.model,
        number,
    })
}

impl Counter {
    fn add(&mut self, part: &Frame, _: &PartitionSpan) -> Result<(), Failure> {
        let tally = Tally::default();
        let length = self.monitor.window_micros;
        let is_selected = |at: Timestamp| self.period.contains(&at.floor_to(length));
        let mask: Vec<bool> = event_times(part, &self.time_column)?
            .into_iter()
            .map(is_selected)
            .collect();
        let part = part.filter(&mask).map_err(invalid)?;
        for first in (0..part.rows()).step_by(BATCH_ROWS) {
            let batch = part.slice(first..part.rows().min(first + BATCH_ROWS));
            self.count_batch(&batch.map_err(invalid)?, &tally)?;
            if tally.take_lost() > 0 {
                return Err(too_long());
            }
        }
        while let Some(delta) = tally.take(ClusterVersion::V4) {
            for ((version, start, counts), details) in delta.windows.into_iter().zip(delta.details) {
                let window = self.windows.entry((start, version)).or_default();
                window.counts.merge(&counts);
                window.details.get_or_insert_default().merge(&details);
            }
        }
        let details = self.windows.values().filter_map(|window| window.details.as_ref());
        let parts: usize = details.map(|details| 1 + details.segments.len()).sum();
        if self.windows.len() > WINDOWS_MAX
            || parts * self.profiled.profile.reference.counters() > COUNTERS_MAX
        {
            return Err(too_long());
        }
        Ok(())
    }

    fn count_batch(&self, rows: &Frame, tally: &Tally) -> Result<(), Failure> {
        let signature = self.profiled.version.spec.signature.iter();
        let columns = signature.filter_map(|input| rows.column(&input.name).cloned());
        let inputs = self
            .model
            .as_read(Frame::new(columns.collect()).map_err(invalid)?);
        let scores = self.model.predict(&inputs)?;
        let inputs = self.model.text_embeddings(&scores.outputs).unwrap_or(inputs);
        // A tally would drop the rows of a column with the wrong type.
        self.profiled
            .profile
            .describes(&inputs.slice(0..0).map_err(invalid)?)
            .map_err(invalid)?;
        let has_result: Vec<bool> = (0..rows.rows())
            .map(|row| self.model.has_prediction(&scores, row))
            .collect();
        let batch = ScoredBatch {
            version: &self.profiled.id,
            profile: Some(&*self.profiled.profile),
            inputs: &inputs,
            predictions: &scores.predictions,
            has_result: &has_result,
            at: &event_times(rows, &self.time_column)?,
            keys: &frame_keys(self.plan.as_ref(), rows),
            ids: &[],
            columns: &LoggedColumns::default(),
            window_micros: self.monitor.window_micros,
        };
        tally.count(&batch, &self.monitor.segments);
        Ok(())
    }
}

fn event_times(rows: &Frame, column: &str) -> Result<Vec<Timestamp>, Failure> {
    let times = rows.floats(column).map_err(invalid)?;
    Ok(times
        .iter()
        .map(|micros| Timestamp::from_micros(*micros as i64))
        .collect())
}

fn invalid(error: covey_ml::Error) -> Failure {
    Failure::invalid("dataset", error.to_string())
}
