//! Deletes the expired events of stored streams. Runs on the leader of each group.
//!
//! Compactions drop expired history, but keep each entity's current row. In a stream, that would be one row for every event.
//! In its views, the current row of an idle entity would keep the values of an event that no erasure can find any more.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::entity::EntityKey;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::StreamCommand;
use covey_state::{ClusterFeature, GroupId, Key, Record, Timestamp, Value, ViewId};

use futures::future::join_all;

use crate::groups::propose;
use crate::{Error, Groups, Scan, stored};

/// How often a node checks for groups that are due, such as those that it has begun to lead.
pub const INTERVAL: Duration = Duration::from_secs(5);
/// A group is scanned this many times within the shortest retention, at intervals from [`SCAN_MICROS_MIN`] to [`SCAN_MICROS_MAX`].
const SCANS_PER_RETENTION: i64 = 4;
const SCAN_MICROS_MIN: i64 = 60 * covey_state::time_span::SECOND;
const SCAN_MICROS_MAX: i64 = 6 * covey_state::time_span::HOUR;

/// A node scans its groups at once. They share the rows of one command, but each reads at least this many at a time.
const PAGE_ROWS_MIN: usize = 128;

/// What expires in a view.
#[derive(Clone, Copy)]
struct Cutoff {
    /// The time of the stream's oldest retained event.
    oldest: Timestamp,
    /// Whether its rows only lose their values.
    is_derived: bool,
}

/// The progress of one node.
#[derive(Default)]
pub struct Expiry {
    /// The time of each group's last complete scan.
    scanned: BTreeMap<GroupId, Timestamp>,
}

impl Cutoff {
    /// Whether an entity's current row or replacement record is due.
    fn covers(self, record: &Record) -> bool {
        match record {
            Record::Row(row) => {
                let is_cleared = self.is_derived && row.values.iter().all(Value::is_null);
                row.event_time < self.oldest && !is_cleared
            }
            Record::Replacement(it) => !self.is_derived && it.created_time < self.oldest,
            _ => false,
        }
    }
}

impl Expiry {
    /// Scans the groups that are due at `now`, the time on this node's clock. Call it every [`INTERVAL`].
    pub async fn pass(&mut self, groups: &dyn Groups, now: Timestamp) -> Result<(), Error> {
        let catalog = groups.catalog();
        if catalog.is_fenced() {
            return Ok(());
        }
        let mut due = BTreeMap::<GroupId, BTreeMap<ViewId, Cutoff>>::new();
        let cluster = catalog.cluster();
        let clears_views = cluster.is_some_and(|it| it.version.supports(ClusterFeature::TargetedErasure));
        let mut pause = SCAN_MICROS_MAX;
        for stream in stored(&*catalog) {
            let Some(retention) = stream.definition.retention_micros else {
                continue;
            };
            pause = (retention / SCANS_PER_RETENTION).clamp(SCAN_MICROS_MIN, pause);
            let mut views = vec![stream];
            if clears_views {
                views.extend(catalog.derived_from(stream));
            }
            for view in views {
                let cutoff = Cutoff {
                    oldest: stream.stored_since(now),
                    is_derived: view.is_derived(),
                };
                for group in catalog.slots().groups(view.span) {
                    if groups.leads(group) {
                        due.entry(group).or_default().insert(view.id, cutoff);
                    }
                }
            }
        }
        due.retain(|group, _| {
            self.scanned
                .get(group)
                .is_none_or(|at| at.plus_micros(pause) <= now)
        });
        let page_rows = (ROWS_MAX / due.len().max(2)).max(PAGE_ROWS_MIN);
        let scans = due
            .iter()
            .map(|(group, cutoffs)| expire(groups, *group, cutoffs, page_rows));
        let mut result = Ok(());
        for (&group, scanned) in due.keys().zip(join_all(scans).await) {
            match scanned {
                Ok(()) => drop(self.scanned.insert(group, now)),
                Err(failure) => {
                    tracing::warn!(%group, %failure, "cannot delete expired events yet");
                    result = result.and(Err(failure));
                }
            }
        }
        result
    }
}

async fn expire(
    groups: &dyn Groups,
    group: GroupId,
    cutoffs: &BTreeMap<ViewId, Cutoff>,
    page_rows: usize,
) -> Result<(), Error> {
    for first in [Key::Latest, Key::Replacement] {
        let mut expired = BTreeMap::<ViewId, Vec<EntityKey>>::new();
        let mut next = Some(first(EntityKey(Vec::new()), ViewId::new(0)));
        while let Some(from) = next {
            let groups = &*groups.renewed();
            let mut page = groups
                .scan_local(group, Scan::of_kind(from, page_rows + 1))
                .await?;
            next = page
                .split_off(page.len().min(page_rows))
                .pop()
                .map(|(key, _)| key);
            for (key, record) in page {
                if let Key::Latest(id, view) | Key::Replacement(id, view) = key
                    && cutoffs.get(&view).is_some_and(|it| it.covers(&record))
                {
                    expired.entry(view).or_default().push(id);
                }
            }
            // The next page must fit into the same command.
            let is_due = |ids: &[EntityKey]| next.is_none() || ids.len() + page_rows > ROWS_MAX;
            let due: Vec<_> = expired.extract_if(.., |_, ids| is_due(ids)).collect();
            for (stream, ids) in due {
                propose(groups, group, StreamCommand::Expire(stream, ids)).await?;
            }
        }
    }
    Ok(())
}
