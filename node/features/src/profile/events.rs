//! Profiles a view's events, and features as of the time of each event: the values that a training set with this spine has.
//!
//! Invariant: a hidden column is never read, so it is neither a join key nor a request feature of a visible result.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_proto::v1;
use covey_proto::v1::column_profile::Bin;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{Schemas, ServicePlan};
use covey_state::catalog::{FeatureService, InstalledView, ViewSelection};
use covey_state::governance::lineage::Owner;
use covey_state::time_span::MINUTE;
use covey_state::{DataType, Timestamp, Value};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use tokio::time::Instant;

use super::sample::{Event, Sample};
use super::{BINS, describe};
use crate::consistency::Freshness;
use crate::group::READING;
use crate::online::{self, READ_ROWS_MAX};
use crate::scan::{Scan, ScanScope};
use crate::{plan, retention, schema};

/// The scan ends after this many events, or after a third of the request's time.
const SCANNED_EVENTS_MAX: u64 = 2_000_000;
/// The maximum number of sampled events times features.
const SAMPLED_VALUES_MAX: usize = 500_000;

/// Whether the caller may not read a column of an object.
pub type IsHidden<'a> = &'a (dyn Fn(Owner<'_>, &str) -> bool + Sync);

/// The result of a scan.
struct Events {
    /// The name and type of each column, and whether it is hidden.
    columns: Vec<(String, DataType, bool)>,
    sampled: Vec<Event>,
    newest: Vec<Event>,
}

/// Profiles the events of a view, with its aggregates or with the features of a service.
pub fn compute<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    request: &'a v1::ProfileEventsRequest,
    is_hidden: IsHidden<'a>,
) -> BoxFuture<'a, Result<v1::EventProfile, Failure>> {
    Box::pin(async move {
        let view = request.view.as_str();
        let has_service = !request.service.is_empty();
        let plan = if has_service {
            plan::current(ctx, caller, &request.service).await?
        } else {
            Arc::new(aggregates(schema::usable(ctx, caller, view).await?)?)
        };
        // Other columns are not read, and so not audited.
        let is_wanted = |column: &str| !has_service || plan.inputs().contains(&column);
        let is_masked = |column: &str| is_wanted(column) && is_hidden(Owner::View(view), column);
        let everything = (view, ScanScope::History, Timestamp::MIN..Timestamp::MAX);
        let mut scan = Scan::begin(ctx, caller, everything, is_masked).await?;
        scan.retain_columns(is_wanted);
        scan.mask_keys(|key| is_hidden(Owner::View(view), key));
        let mut columns = Vec::new();
        for (name, data_type) in scan.columns() {
            let masked = is_masked(&name);
            columns.push((name, data_type, masked));
        }
        let mut sample = Sample::new(READ_ROWS_MAX.min(SAMPLED_VALUES_MAX / plan.names.len().max(1)));
        let complete = fill(&mut sample, scan, Instant::now() + caller.remaining() / 3).await?;
        caller.reserve(&ctx.memory.requests, READING, 2 * sample.bytes as u64)?;
        let count = sample.events;
        let oldest = sample.oldest;
        let (sampled, newest) = sample.into_events();
        let events = Events {
            columns,
            sampled,
            newest,
        };
        let mut profile = v1::EventProfile {
            events: count,
            complete,
            sampled: events.sampled.len() as u64,
            oldest_micros: oldest.map(|at| at.micros()),
            newest_micros: events.newest.first().map(|(at, _)| at.micros()),
            columns: events.column_profiles(),
            features: Vec::new(),
        };
        let owner = if has_service { Owner::Service(&plan.service) } else { Owner::View(view) };
        let hidden: Vec<bool> = plan.names.iter().map(|name| is_hidden(owner, name)).collect();
        profile.features = features(ctx, caller, &plan, &hidden, events).await?;
        Ok(profile)
    })
}

/// A plan for the aggregates of a view, under their names in the view.
fn aggregates(view: Arc<InstalledView>) -> Result<ServicePlan, Failure> {
    let names = view
        .definition
        .feature_names()
        .split_off(view.definition.columns.len());
    if names.is_empty() {
        return Ok(ServicePlan::default());
    }
    let name = view.definition.name.clone();
    let service = FeatureService {
        name: name.clone(),
        views: vec![ViewSelection {
            view: name.clone(),
            features: names.clone(),
            ..ViewSelection::default()
        }],
        ..FeatureService::default()
    };
    let mut plan = ServicePlan::resolve(&service, &Schemas::from([(name, view)]))?;
    plan.names = names;
    Ok(plan)
}

/// Offers the events of a scan to a sample, and returns whether those were all.
async fn fill(sample: &mut Sample, scan: Scan, until: Instant) -> Result<bool, Failure> {
    let time_position = scan.view().join_keys.len();
    let mut tables = scan.tables().boxed();
    while let Some(table) = tables.next().await {
        if sample.events >= SCANNED_EVENTS_MAX || (sample.events > 0 && Instant::now() >= until) {
            return Ok(false);
        }
        let table = table?;
        for (row, time) in table[time_position].iter().enumerate() {
            if let Value::Timestamp(at) = time {
                sample.offer(*at, || table.iter().map(|column| column[row].clone()).collect());
            }
        }
    }
    Ok(true)
}

/// Profiles the features whose inputs the events have. `hidden` has an entry for each feature of the plan.
async fn features(
    ctx: &Context,
    caller: &Caller,
    plan: &ServicePlan,
    hidden: &[bool],
    mut events: Events,
) -> Result<Vec<v1::FeatureProfile>, Failure> {
    let computable = |rows: &TableRows| plan.without_missing(&[], rows).unwrap_or_else(|| plan.clone());
    let (all, visible) = events.inputs(plan)?;
    let unmasked = computable(&all);
    let readable = Arc::new(computable(&visible));
    // The margin covers the rows that expire during this request.
    let soon = ctx.clock.now().plus_micros(MINUTE);
    let since = retention::complete_since(&readable, soon).map(|(at, _)| at).max();
    events.sampled.retain(|(at, _)| Some(*at) >= since);
    events.newest.retain(|(at, _)| Some(*at) >= since);
    let (_, inputs) = events.inputs(plan)?;
    let sampled = read(ctx, caller, &readable, (&inputs, 0), &events.sampled).await?;
    let newest = read(
        ctx,
        caller,
        &readable,
        (&inputs, events.sampled.len()),
        &events.newest,
    )
    .await?;
    let mut profiles = Vec::new();
    for ((name, data_type), is_hidden) in plan.names.iter().zip(&plan.data_types).zip(hidden) {
        let position = readable.names.iter().position(|known| known == name);
        if let Some(position) = position
            && !is_hidden
        {
            profiles.push(summarize(name, *data_type, &sampled[position], &newest[position]));
        } else if unmasked.names.contains(name) {
            profiles.push(masked(name, *data_type));
        }
    }
    Ok(profiles)
}

/// The columns of a plan as of each event. The events' rows in `inputs` begin at `first`.
async fn read(
    ctx: &Context,
    caller: &Caller,
    plan: &Arc<ServicePlan>,
    (inputs, first): (&TableRows, usize),
    events: &[Event],
) -> Result<Vec<Vec<Value>>, Failure> {
    if events.is_empty() || inputs.is_empty() || plan.names.is_empty() {
        return Ok(vec![Vec::new(); plan.names.len()]);
    }
    let positions: Vec<usize> = (first..first + events.len()).collect();
    let rows = inputs.select(&positions);
    let times: Vec<Timestamp> = events.iter().map(|(at, _)| *at).collect();
    let found = online::read_planned(ctx, caller, Arc::clone(plan), (&rows, times, Freshness::Local)).await?;
    Ok(found.features.into_parts().1)
}

impl Events {
    fn column_profiles(&self) -> Vec<v1::FeatureProfile> {
        let mut profiles = Vec::new();
        for (position, (name, data_type, is_hidden)) in self.columns.iter().enumerate() {
            let column = |events: &[Event]| -> Vec<Value> {
                events
                    .iter()
                    .map(|(_, values)| values[position].clone())
                    .collect()
            };
            profiles.push(if *is_hidden {
                masked(name, *data_type)
            } else {
                summarize(name, *data_type, &column(&self.sampled), &column(&self.newest))
            });
        }
        profiles
    }

    /// The inputs of a plan that the events have in a suitable type, with and without the hidden ones. The rows are the sampled
    /// events, followed by the newest.
    fn inputs(&self, plan: &ServicePlan) -> Result<(TableRows, TableRows), Failure> {
        let mut all = Vec::new();
        let mut visible = Vec::new();
        for (name, data_type) in plan.typed_inputs() {
            let Some(position) = self.columns.iter().position(|column| column.0 == name) else {
                continue;
            };
            let events = self.sampled.iter().chain(&self.newest);
            let converted = events.map(|(_, values)| values[position].provided_as(data_type).ok());
            let Some(column) = converted.collect::<Option<Vec<Value>>>() else {
                continue;
            };
            if !self.columns[position].2 {
                visible.push((name.to_owned(), column.clone()));
            }
            all.push((name.to_owned(), column));
        }
        let table = |named: Vec<(String, Vec<Value>)>| {
            let (names, columns) = named.into_iter().unzip();
            TableRows::new("view", names, columns)
        };
        Ok((table(all)?, table(visible)?))
    }
}

fn masked(name: &str, data_type: DataType) -> v1::FeatureProfile {
    v1::FeatureProfile {
        distribution: Some(v1::ColumnProfile {
            column: name.to_owned(),
            masked: true,
            ..v1::ColumnProfile::default()
        }),
        data_type: v1::DataType::from(data_type).into(),
        ..v1::FeatureProfile::default()
    }
}

fn summarize(name: &str, data_type: DataType, sampled: &[Value], newest: &[Value]) -> v1::FeatureProfile {
    let weighted: Vec<(&Value, u64)> = sampled.iter().map(|value| (value, 1)).collect();
    let mut distribution = describe(name, data_type, &weighted);
    let mut numbers: Vec<f64> = Vec::new();
    if data_type.is_number() {
        numbers.extend(sampled.iter().filter_map(Value::as_number));
    }
    numbers.sort_by(f64::total_cmp);
    let runs: Vec<&[f64]> = numbers.chunk_by(|one, next| one >= next).collect();
    if (1..=BINS).contains(&runs.len()) {
        let bins = runs.iter().map(|run| Bin {
            from: run[0],
            to: run[0],
            rows: run.len() as u64,
        });
        distribution.bins = bins.collect();
    }
    let present = sampled.iter().filter(|value| !value.is_null());
    let is_countable = !distribution.bins.is_empty() || !distribution.frequent.is_empty();
    let count = numbers.len();
    #[allow(clippy::cast_precision_loss, reason = "a sample is small")]
    let mean: f64 = numbers.iter().map(|number| number / count as f64).sum();
    v1::FeatureProfile {
        distribution: Some(distribution),
        data_type: v1::DataType::from(data_type).into(),
        distinct: is_countable.then(|| present.map(Value::to_string).collect::<BTreeSet<_>>().len() as u64),
        mean: (count > 0).then_some(mean),
        median: (count > 0).then(|| f64::midpoint(numbers[(count - 1) / 2], numbers[count / 2])),
        newest: newest.iter().cloned().map(v1::Value::from).collect(),
    }
}
