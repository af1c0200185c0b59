//! Deletes the expired events of stored streams. Runs on the leader of each group.
//!
//! Compactions drop expired history, but keep each entity's current row. In a stream, that would be one row for every event.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::entity::EntityKey;
use covey_state::machine::validation::ROWS_MAX;
use covey_state::rows::derivation::StreamCommand;
use covey_state::{GroupId, Key, Record, Timestamp, ViewId};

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

/// The progress of one node.
#[derive(Default)]
pub struct Expiry {
    /// The time of each group's last complete scan.
    scanned: BTreeMap<GroupId, Timestamp>,
}

impl Expiry {
    /// Scans the groups that are due at `now`, the time on this node's clock. Call it every [`INTERVAL`].
    pub async fn pass(&mut self, groups: &dyn Groups, now: Timestamp) -> Result<(), Error> {
        let catalog = groups.catalog();
        if catalog.is_fenced() {
            return Ok(());
        }
        let mut due = BTreeMap::<GroupId, BTreeMap<ViewId, Timestamp>>::new();
        let mut pause = SCAN_MICROS_MAX;
        for stream in stored(&*catalog) {
            let Some(retention) = stream.definition.retention_micros else {
                continue;
            };
            pause = (retention / SCANS_PER_RETENTION).clamp(SCAN_MICROS_MIN, pause);
            for group in catalog.slots().groups(stream.span) {
                if groups.leads(group) {
                    due.entry(group)
                        .or_default()
                        .insert(stream.id, stream.stored_since(now));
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
            .map(|(group, oldest)| expire(groups, *group, oldest, page_rows));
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

/// `oldest` has the time of each stream's oldest retained event.
async fn expire(
    groups: &dyn Groups,
    group: GroupId,
    oldest: &BTreeMap<ViewId, Timestamp>,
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
                let (id, stream, time) = match (key, record) {
                    (Key::Latest(id, stream), Record::Row(row)) => (id, stream, row.event_time),
                    (Key::Replacement(id, stream), Record::Replacement(it)) => (id, stream, it.created_time),
                    _ => continue,
                };
                if oldest.get(&stream).is_some_and(|oldest| time < *oldest) {
                    expired.entry(stream).or_default().push(id);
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
