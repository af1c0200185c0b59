//! Divides a prediction log into the spans that are read and cached as a unit.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_features::prediction_log::fresh_layout;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::monitoring::prediction_log::LogChanges;
use covey_state::time_span::DAY;
use covey_state::{ClusterFeature, GroupId, Key, Record, Rejection, Timestamp};
use futures::future::try_join_all;

use super::settings::Plan;

/// The maximum number of distinct days of event time in a log.
const DAYS_MAX: usize = 50_000;

/// The windows that start on one day.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    /// The start of the first window.
    pub(super) start: Timestamp,
    /// The end of the last window.
    pub(super) end: Timestamp,
}

/// How far a log has changed. It is read before the log itself, so a cached result never claims a change that it lacks.
pub(super) struct LogState {
    /// The groups that have held a part of the log. The changes are `None` until the home group is at cluster version 3.
    pub(super) groups: BTreeMap<GroupId, Option<LogChanges>>,
    /// The sum of the log indexes of these groups' last erasures.
    pub(super) erased: u64,
}

/// The days that have had predictions or outcomes, as of a change.
struct Days {
    days: BTreeSet<Timestamp>,
    change: u64,
}

impl Span {
    /// The span whose windows contain `at`.
    fn containing(at: Timestamp, window_micros: i64) -> Self {
        let day = at.floor_to(window_micros).floor_to(DAY);
        let round_up = |at: Timestamp| at.plus_micros(window_micros - 1).floor_to(window_micros);
        Self {
            start: round_up(day),
            end: round_up(day.plus_micros(DAY)),
        }
    }

    pub(super) fn overlaps(self, from: Timestamp, until: Timestamp) -> bool {
        self.end > from && self.start < until
    }
}

/// Whether a label may have been recorded for a prediction with an event time in this period.
pub async fn may_have_labels(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    period: std::ops::Range<Timestamp>,
) -> Result<bool, Failure> {
    let state = LogState::read(context, caller, deployment).await?;
    Ok(state.may_have_labels(Span {
        // The day of the earliest possible time would begin before it.
        start: period.start.max(Timestamp::MIN.plus_micros(DAY)),
        end: period.end,
    }))
}

impl LogState {
    pub(super) async fn read(context: &Context, caller: &Caller, deployment: &str) -> Result<Self, Failure> {
        let mut keys = vec![Key::Clock];
        // Older nodes cannot decode this key.
        let is_supported = context
            .control
            .current()
            .version()
            .supports(ClusterFeature::LabelPolicies);
        if is_supported {
            keys.push(Key::LogChanges(deployment.to_owned()));
        }
        let layout = fresh_layout(context, caller, deployment).await?;
        let mut groups = layout.all();
        let mut reads = Vec::new();
        groups.retain(|group| is_supported || *group == layout.home());
        for group in &groups {
            reads.push(
                context
                    .groups
                    .get_many(caller, *group, keys.clone(), Consistency::Linearizable),
            );
        }
        let found = try_join_all(reads).await?;
        let mut state = Self {
            groups: BTreeMap::new(),
            erased: 0,
        };
        for (group, records) in groups.into_iter().zip(found) {
            let mut is_tracked = false;
            let mut erased = 0;
            let mut changes = None;
            for record in records.into_iter().flatten() {
                match record {
                    Record::Clock(clock) => {
                        (is_tracked, erased) = (
                            clock.version.supports(ClusterFeature::LabelPolicies),
                            clock.erased,
                        )
                    }
                    Record::LogChanges(stored) => changes = Some(stored),
                    _ => {}
                }
            }
            // Other groups have recorded their changes from the start.
            if changes.is_some() || group == layout.home() {
                let changes = (is_supported && is_tracked).then(|| changes.unwrap_or_default());
                state.groups.insert(group, changes);
                state.erased += erased;
            }
        }
        Ok(state)
    }

    /// Whether a label may have been recorded for a prediction in a span.
    pub(super) fn may_have_labels(&self, span: Span) -> bool {
        let has_labels = |changes: &LogChanges| changes.between(span.start, span.end).labels > 0;
        self.groups
            .values()
            .any(|changes| changes.as_ref().is_none_or(has_labels))
    }

    /// The spans that may have predictions, oldest first.
    pub(super) async fn spans(
        &self,
        context: &Context,
        caller: &Caller,
        plan: &Plan,
    ) -> Result<Vec<Span>, Failure> {
        let mut reads = Vec::new();
        for (group, changes) in &self.groups {
            reads.push(days(
                context,
                caller,
                plan.deployment.as_str(),
                *group,
                changes.as_ref(),
            ));
        }
        let found = try_join_all(reads).await?;
        let days: BTreeSet<Timestamp> = found.iter().flat_map(|found| &found.days).copied().collect();
        Ok(spans_of(&days, plan.window_micros))
    }
}

/// The days of one group, from the cache if possible.
async fn days(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    group: GroupId,
    changes: Option<&LogChanges>,
) -> Result<Arc<Days>, Failure> {
    let Some(changes) = changes else {
        let days = list_days(context, caller, deployment, group).await?;
        return Ok(Arc::new(Days { days, change: 0 }));
    };
    let key = format!("days/{group}/{deployment}");
    let change = changes.newest.any;
    let days = match context.results.get::<Days>(&key) {
        Some(cached) if cached.change >= change => return Ok(cached),
        // Every day that has changed since is still tracked individually.
        Some(cached) if cached.change >= changes.others.any && cached.days.len() <= DAYS_MAX => {
            cached.days.iter().chain(changes.days.keys()).copied().collect()
        }
        Some(_) | None => list_days(context, caller, deployment, group).await?,
    };
    let days = Arc::new(Days { days, change });
    // A stale replica may lack days that `change` includes.
    if caller.has_fallen_back() {
        return Ok(days);
    }
    context.results.insert(
        key,
        Arc::clone(&days),
        2 * size_of::<Timestamp>() * days.days.len(),
    );
    Ok(days)
}

fn spans_of(days: &BTreeSet<Timestamp>, window_micros: i64) -> Vec<Span> {
    let edges = days.iter().flat_map(|day| [*day, day.plus_micros(DAY - 1)]);
    let spans: BTreeSet<Span> = edges.map(|at| Span::containing(at, window_micros)).collect();
    spans.into_iter().collect()
}

/// Finds the days with predictions or outcomes, with one seek per day.
async fn list_days(
    context: &Context,
    caller: &Caller,
    deployment: &str,
    group: GroupId,
) -> Result<BTreeSet<Timestamp>, Failure> {
    let mut days = BTreeSet::new();
    let name = deployment.to_owned();
    let mut pending = vec![
        Key::Served(name.clone(), Timestamp::MIN, 0, 0),
        Key::Outcome(name, Timestamp::MIN, String::new()),
    ];
    while let Some(from) = pending.pop() {
        let consistency = Consistency::Linearizable;
        let mut found = context
            .groups
            .scan(caller, group, from, same_named, 1, consistency)
            .await?;
        let after = |at: Timestamp| at.floor_to(DAY).plus_micros(DAY);
        let (at, next) = match found.pop() {
            Some((Key::Served(name, at, ..), _)) => (at, Key::Served(name, after(at), 0, 0)),
            Some((Key::Outcome(name, at, _), _)) => (at, Key::Outcome(name, after(at), String::new())),
            _ => continue,
        };
        days.insert(at.floor_to(DAY));
        if days.len() > DAYS_MAX {
            let what = "days of event time in a prediction log".to_owned();
            let limit = DAYS_MAX as u64;
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
        if after(at) > at {
            pending.push(next);
        }
    }
    Ok(days)
}

#[cfg(test)]
mod tests {
    use covey_state::time_span::HOUR;

    use super::*;

    #[test]
    fn spans_consist_of_whole_windows_and_cover_each_day_once() {
        let days = [-1, 0, 1, 9].map(|day| Timestamp::from_micros(day * DAY));
        for window in [HOUR, 7 * HOUR, DAY, 36 * HOUR, 7 * DAY] {
            let spans = spans_of(&BTreeSet::from(days), window);
            assert!(spans.iter().all(
                |span| span.start.floor_to(window) == span.start && span.end.floor_to(window) == span.end
            ));
            for at in days
                .iter()
                .flat_map(|day| (0..24).map(|hour| day.plus_micros(hour * HOUR)))
            {
                let covering = spans.iter().filter(|span| (span.start..span.end).contains(&at));
                assert_eq!(covering.count(), 1, "{at:?} with windows of {window}us");
            }
        }
    }
}
