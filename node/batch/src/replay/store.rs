//! Reads stored features for a replay, including those of the views that it proposes.
//!
//! A new aggregate of a stored view is computed from its rows, because no tile has it. Any other proposed view is read from a
//! [temporary](super::temporary) one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_features::lookup::{ReadTimes, Times};
use covey_features::{completeness, future, retention, snapshot};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_runtime::service_plan::{FeatureSource, ServicePlan, ViewPlan};
use covey_state::access::project::local_name;
use covey_state::catalog::InstalledView;
use covey_state::jobs::replay::{ProposedView, Replay};
use covey_state::registry::SignatureField;
use covey_state::rows::read::Cutoff;
use covey_state::value::FeatureKind;
use covey_state::{Timestamp, Value};

use super::features::Gaps;
use super::proposal::has_rows_for;
use super::temporary;

/// The feature store, for one step of a job.
pub(super) struct Store<'a> {
    pub(super) context: &'a Context,
    pub(super) caller: &'a Caller,
    pub(super) job: &'a str,
    pub(super) replay: &'a Replay,
}

impl Store<'_> {
    /// The features of some of a plan's views, by their positions. `times` has the event time of each row, and the time before which
    /// rows are known. A row for whose time a view lacks rows gets a gap and nulls.
    pub(super) async fn read(
        &self,
        plan: &ServicePlan,
        views: &[&ViewPlan],
        table: &TableRows,
        times: &[(Timestamp, Timestamp)],
        gaps: &mut Gaps,
    ) -> Result<BTreeMap<usize, Vec<Value>>, Failure> {
        let at: Vec<Timestamp> = times.iter().map(|(at, _)| *at).collect();
        for view in views.iter().filter(|it| !self.has_rows(plan, it, &at)) {
            let name = local_name(&view.view.definition.name);
            let is_readable = self.row_check(plan, view);
            for row in (0..at.len()).filter(|row| !is_readable(at[*row])) {
                gaps.add(row, || {
                    format!("the rows of view `{name}` for their time have expired, or are in the future")
                });
            }
        }
        let positions = views.iter().flat_map(|it| it.first..it.first + it.sources.len());
        let mut found: BTreeMap<_, _> = positions.map(|it| (it, vec![Value::Null; table.len()])).collect();
        let rows = gaps.remaining();
        if rows.is_empty() {
            return Ok(found);
        }
        let readable = views
            .iter()
            .map(|it| self.readable(it))
            .collect::<Result<_, _>>()?;
        let plan = Arc::new(only(plan, readable));
        let roots: BTreeSet<_> = plan.views.iter().flat_map(|it| it.view.span.roots()).collect();
        let pin = || snapshot::pin(self.context, self.caller, roots.clone());
        let indexes =
            completeness::when_complete(self.context, self.caller, &completeness::views_of(&plan), pin)
                .await?;
        let times = Times::Arrivals(rows.iter().map(|row| times[*row]).collect());
        let read = snapshot::read(
            self.context,
            self.caller,
            &plan,
            &indexes,
            table.select(&rows),
            times,
        )
        .await?;
        for (position, values) in read.into_iter().enumerate() {
            if let Some(column) = found.get_mut(&position) {
                rows.iter()
                    .zip(values)
                    .for_each(|(row, value)| column[*row] = value);
            }
        }
        Ok(found)
    }

    /// Whether a view has the rows that its features need at all these times.
    pub(super) fn has_rows(&self, plan: &ServicePlan, view: &ViewPlan, at: &[Timestamp]) -> bool {
        let ends = [at.iter().min(), at.iter().max()];
        ends.into_iter()
            .flatten()
            .copied()
            .all(self.row_check(plan, view))
    }

    /// The name of a view's stream, or its own, unless its events have a column with their arrival.
    pub(super) fn undated(&self, read: &ViewPlan) -> Option<String> {
        let catalog = self.context.control.current();
        let view = &read.view.definition;
        let stream = view.stream.as_ref().and_then(|name| catalog.views.get(name));
        let roles = stream.and_then(|it| catalog.event_roles(it));
        if roles.is_some_and(|it| it.arrived.is_some()) {
            return None;
        }
        Some(local_name(stream.map_or(&view.name, |it| &it.definition.name)).to_owned())
    }

    /// Whether a feature reads a column that becomes known after its event.
    pub(super) fn is_late(&self, read: &ViewPlan, source: FeatureSource) -> bool {
        let catalog = self.context.control.current();
        let view = read.view.stored();
        let stream = view.stream.as_ref().and_then(|name| catalog.views.get(name));
        let Some(roles) = stream.and_then(|it| catalog.event_roles(it)) else {
            return false;
        };
        let mut columns: Vec<&String> = read.view.join_keys.iter().map(|it| &it.name).collect();
        match source {
            FeatureSource::Column(position) => columns.push(&view.columns[position].name),
            FeatureSource::Aggregate(position) => {
                let aggregate = &view.aggregates[position];
                columns.push(&aggregate.column);
                columns.extend(aggregate.conditions.iter().map(|it| &it.column));
            }
            FeatureSource::EventTime => {}
        }
        let reads = |late: &String| {
            columns
                .iter()
                .any(|it| *it == late || view.computes_from(it, late))
        };
        roles.late.keys().any(reads)
    }

    /// Rejects the values that were read so far if a view has got other aggregates, whose tiles could be mistaken for the proposed ones.
    pub(super) async fn check_unchanged(&self) -> Result<(), Failure> {
        let catalog = self.context.groups.fresh_catalog(self.caller).await?;
        let deployment = &self.replay.baseline.name;
        if !catalog.deployments.contains_key(deployment) {
            return Err(Failure::not_found("deployment", deployment));
        }
        for (name, how) in &self.replay.proposed_views {
            let (ProposedView::Extended(version), Some(proposed)) = (how, self.proposed(name)) else {
                continue;
            };
            let is_same = |it: &InstalledView| it.schema_version == *version || is_same_schema(it, proposed);
            if !catalog.views.get(name).is_some_and(is_same) {
                let reason = format!(
                    "view `{name}` was changed while its proposed aggregates were read; repeat the replay"
                );
                return Err(Failure::invalid("replay", reason));
            }
        }
        Ok(())
    }

    fn proposed(&self, view: &str) -> Option<&InstalledView> {
        self.replay.rules.as_ref()?.views.get(view)
    }

    /// Decides for an event time whether a view has the rows that its features need.
    fn row_check(&self, plan: &ServicePlan, view: &ViewPlan) -> impl Fn(Timestamp) -> bool + use<> {
        let plan = only(plan, vec![self.readable(view).unwrap_or_else(|_| view.clone())]);
        let field = |name: &String| SignatureField {
            name: name.clone(),
            kind: FeatureKind::Numeric,
        };
        let features: Vec<_> = plan.names[view.first..][..view.sources.len()]
            .iter()
            .map(field)
            .collect();
        let now = self.context.clock.now();
        move |at| {
            let times = ReadTimes {
                times: Times::One(at),
                cutoff: Cutoff::Before,
            };
            retention::check(&plan, &times, 0..1, now).is_ok()
                && future::check(&plan, &features, &times, 0..1, now).is_ok()
        }
    }

    /// The same read from the temporary view, if it needs one.
    fn readable(&self, read: &ViewPlan) -> Result<ViewPlan, Failure> {
        let name = &read.view.definition.name;
        let is_proposed = self
            .proposed(name)
            .is_some_and(|it| is_same_schema(it, &read.view));
        if !is_proposed || !self.replay.is_temporary(name) {
            return Ok(read.clone());
        }
        let catalog = self.context.control.current();
        let stored_name = temporary::name_of(self.job, name);
        let stored = catalog.views.get(&stored_name);
        let mut stored = stored
            .ok_or_else(|| Failure::not_found("view", &stored_name))?
            .clone();
        stored.definition.ttl_micros = read.view.definition.ttl_micros;
        let source = |source: &FeatureSource| match *source {
            FeatureSource::Column(position) => {
                let column = &read.view.stored().columns[position].name;
                stored.stored().column_position(column).map(FeatureSource::Column)
            }
            FeatureSource::Aggregate(position) => {
                let declared = position.checked_sub(read.view.aggregate_position(0))?;
                Some(FeatureSource::Aggregate(stored.aggregate_position(declared)))
            }
            FeatureSource::EventTime => Some(*source),
        };
        let sources = read.sources.iter().map(source).collect::<Option<_>>();
        Ok(ViewPlan {
            sources: sources
                .ok_or_else(|| Failure::internal("reading a temporary view", "it lacks a feature"))?,
            view: Arc::new(stored),
            ..read.clone()
        })
    }
}

fn is_same_schema(one: &InstalledView, other: &InstalledView) -> bool {
    has_rows_for(one, other) && one.stored().aggregates == other.stored().aggregates
}

/// A plan with the same positions that reads only these views, and computes nothing.
fn only(plan: &ServicePlan, views: Vec<ViewPlan>) -> ServicePlan {
    let features = plan.names.len() - plan.computed.len();
    ServicePlan {
        service: Arc::clone(&plan.service),
        names: plan.names[..features].to_vec(),
        data_types: plan.data_types[..features].to_vec(),
        views,
        request: plan.request.clone(),
        ..ServicePlan::default()
    }
}
