//! Scans every version of a stored stream's events, from which a client can tell what was known at any time.
//!
//! Invariant: the versions of an event are adjacent, oldest first, and from one state of its group. A scan that a split overlaps fails.

use std::ops::Range;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::row::DELETED;
use covey_state::{DataType, GroupId, Key, Timestamp, Value, ViewId};

use super::Scan;
use crate::group::{SpinePage, SpineRow};
use crate::push::CREATED_TIME;
use crate::snapshot;
use crate::stream::{StreamEvent, read_some};

/// The number of event records, of any view, that are listed at once.
const PAGE_RECORDS: usize = 8_192;

/// The position of a scan of versions.
pub(super) struct VersionPages {
    /// The stream's groups when the scan began.
    groups: Vec<GroupId>,
    /// The unfinished groups with their next keys; the current one is last.
    cursors: Vec<(GroupId, Key)>,
    /// Events that were listed, but not read yet.
    pending: Vec<EntityKey>,
}

impl Scan {
    /// Reads all versions of each event that has one in the time range, and appends the columns `created_time` and `deleted`.
    pub async fn add_versions(&mut self) -> Result<(), Failure> {
        if !self.view.definition.stores_stream() {
            let reason = format!("view `{}` is not a stored stream", self.view.definition.name);
            return Err(Failure::invalid("versions", reason));
        }
        let groups = groups_of(&self.ctx, &self.caller, &self.view).await?;
        let first = Key::Event(EntityKey(Vec::new()), ViewId::new(0), EntityKey(Vec::new()));
        self.versions = Some(VersionPages {
            cursors: groups.iter().map(|group| (*group, first.clone())).collect(),
            groups,
            pending: Vec::new(),
        });
        self.values.push((CREATED_TIME.to_owned(), DataType::Timestamp));
        self.values.push((DELETED.to_owned(), DataType::Bool));
        Ok(())
    }

    /// False if this is a stored stream, and none of its events has a replaced version.
    pub async fn may_have_versions(&self) -> Result<bool, Failure> {
        if !self.view.definition.stores_stream() {
            return Ok(true);
        }
        let (ctx, caller) = (&self.ctx, &self.caller.attempt());
        let groups = groups_of(ctx, caller, &self.view).await?;
        for group in &groups {
            let first = Key::Replacement(EntityKey(Vec::new()), ViewId::new(0));
            let fresh = Consistency::Linearizable;
            let scan = ctx
                .groups
                .scan(caller, *group, first, same_kind, PAGE_RECORDS, fresh);
            let records = scan.await?;
            let is_own = |key: &Key| matches!(key, Key::Replacement(_, view) if *view == self.view.id);
            if records.len() == PAGE_RECORDS || records.iter().any(|(key, _)| is_own(key)) {
                return Ok(true);
            }
        }
        // A split may have moved a replaced event out of a group before it was read.
        Ok(groups_of(ctx, caller, &self.view).await? != groups)
    }
}

impl VersionPages {
    /// The next rows, of which there may be none; `None` at the end.
    pub(super) async fn next(
        &mut self,
        ctx: &Context,
        caller: &Caller,
        stream: &InstalledView,
        page: &SpinePage,
    ) -> Result<Option<Vec<SpineRow>>, Failure> {
        if !self.pending.is_empty() {
            let events = read_some(ctx, caller, stream, &mut self.pending).await?;
            return Ok(Some(rows(events, &(page.from..page.until), &page.columns)));
        }
        let Some((group, from)) = self.cursors.pop() else {
            if groups_of(ctx, caller, stream).await? == self.groups {
                return Ok(None);
            }
            let name = &stream.definition.name;
            return Err(Failure::unavailable(format!(
                "stream `{name}`, which was split during the scan,"
            )));
        };
        let records = ctx
            .groups
            .scan(
                caller,
                group,
                from,
                same_kind,
                PAGE_RECORDS + 1,
                Consistency::Linearizable,
            )
            .await?;
        let catalog = ctx.control.current();
        for (position, (key, _)) in records.into_iter().enumerate() {
            if position == PAGE_RECORDS {
                self.cursors.push((group, key));
            } else if let Key::Event(id, view, _) = key
                && view == stream.id
                && catalog.slots.group_of_entity(stream.span, &id) == group
            {
                self.pending.push(id);
            }
        }
        Ok(Some(Vec::new()))
    }
}

async fn groups_of(ctx: &Context, caller: &Caller, stream: &InstalledView) -> Result<Vec<GroupId>, Failure> {
    let roots = stream.span.roots().collect();
    Ok(snapshot::pin(ctx, caller, roots).await?.into_keys().collect())
}

/// One row per version. An expired version counts as a deletion, as in derived views.
fn rows(events: Vec<StreamEvent>, times: &Range<Timestamp>, columns: &[usize]) -> Vec<SpineRow> {
    let mut rows = Vec::new();
    for event in events {
        if !event
            .versions
            .iter()
            .any(|(version, _)| times.contains(&version.row.event_time))
        {
            continue;
        }
        for (version, stored) in &event.versions {
            let values = stored.as_deref().unwrap_or_default();
            let values = columns
                .iter()
                .map(|position| values.get(*position).cloned().unwrap_or(Value::Null));
            let marks = [
                Value::Timestamp(version.row.created_time),
                Value::Bool(stored.is_none()),
            ];
            rows.push(SpineRow {
                at: version.row.event_time,
                entity: event.id.clone(),
                event_time: version.row.event_time,
                values: values.chain(marks).collect(),
            });
        }
    }
    rows
}
