//! The crate's only access to the cluster. A node implements it with Raft groups, and the simulator with groups in memory.

use std::collections::VecDeque;
use std::mem::discriminant;
use std::sync::Arc;

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::derivation::StreamCommand;
use covey_state::rows::last_copies::EventCopy;
use covey_state::slot::Span;
use covey_state::topology::split::SlotTable;
use covey_state::{Command, GroupId, Key, Position, Record, Rejection, Value, ViewId};
use futures::future::BoxFuture;
use tokio::time::Instant;

use crate::erased::search::{ErasedPage, ErasedSearch};
use crate::events::StoredEvents;
use crate::joins::JoinedRow;
use crate::{Catalog, Error};

/// A call of [`Groups`]. It ends by the request's deadline.
pub type Call<'a, T> = BoxFuture<'a, Result<T, Error>>;

/// A range of a group's records, in key order.
#[derive(Debug, Clone)]
pub struct Scan {
    pub from: Key,
    /// Given `from` and a key, whether the key still belongs to the range.
    pub in_range: fn(&Key, &Key) -> bool,
    /// The maximum number of records. Fewer are returned only at the end of the range.
    pub limit: usize,
}

/// A command that a group has accepted.
#[derive(Debug, Clone, PartialEq)]
pub struct Applied {
    pub position: Position,
    pub response: CommandOutput,
}

/// One node's access to all groups, for one request with a deadline.
pub trait Groups: Send + Sync {
    /// The same node's access for a new background request, with a full timeout.
    fn renewed(&self) -> Box<dyn Groups>;

    /// When this request's calls time out.
    fn deadline(&self) -> Instant;

    /// This node's copy of the catalog, which may lag. It is cheap to get.
    fn catalog(&self) -> Arc<dyn Catalog>;

    /// Waits until this node's copy has every change from before the call, and returns it.
    fn sync_catalog(&self) -> Call<'_, Arc<dyn Catalog>>;

    /// Whether this node leads the group, as far as it knows.
    fn leads(&self, group: GroupId) -> bool;

    /// The index of the last log entry that this node's replica has applied; `None` without a replica.
    fn applied_index(&self, group: GroupId) -> Option<u64>;

    /// Reads a record linearizably.
    fn get(&self, group: GroupId, key: Key) -> Call<'_, Option<Record>>;

    /// Reads a range linearizably.
    fn scan(&self, group: GroupId, scan: Scan) -> Call<'_, Vec<(Key, Record)>>;

    /// Reads a range from this node's replica, which may lag.
    fn scan_local(&self, group: GroupId, scan: Scan) -> Call<'_, Vec<(Key, Record)>>;

    /// Runs [`crate::events::read`] linearizably in each group, and returns the results in the same order. Fails with
    /// [`Rejection::Moved`] if a group no longer owns one of its events.
    fn read_events(&self, stream: ViewId, ids: Vec<(GroupId, Vec<EntityKey>)>)
    -> Call<'_, Vec<StoredEvents>>;

    /// Runs [`crate::events::read_copies`] linearizably in a group of a derived view. Fails with [`Rejection::Moved`] if the group no
    /// longer owns one of the entities.
    fn read_copies(
        &self,
        group: GroupId,
        view: ViewId,
        events: Vec<(EntityKey, EntityKey)>,
    ) -> Call<'_, Vec<Option<EventCopy>>>;

    /// Reads a column of a view linearizably in each group, as a service would as of each row's time, and returns the values in the same
    /// order. Fails with [`Rejection::Moved`] if a group no longer owns one of its entities.
    fn read_joined(
        &self,
        view: &InstalledView,
        column: usize,
        rows: Vec<(GroupId, Vec<JoinedRow>)>,
    ) -> Call<'_, Vec<Vec<Value>>>;

    /// Runs a search linearizably in a group.
    fn find_erased(&self, group: GroupId, search: ErasedSearch) -> Call<'_, ErasedPage>;

    /// Proposes a command under a new request ID, and waits until the group has applied it.
    fn propose(&self, group: GroupId, command: Command) -> Call<'_, Applied>;

    /// Waits until this node's catalog has a split of the group after the log index `known`.
    fn follow_split(&self, group: GroupId, known: u64) -> Call<'_, ()>;

    /// The groups that were split off a group before the call. This node's catalog has them when it returns.
    fn children(&self, group: GroupId) -> Call<'_, Vec<GroupId>>;

    /// Proposes a view's schema to all groups of its namespace.
    fn install_schema<'a>(&'a self, view: &'a InstalledView) -> Call<'a, ()>;

    /// Marks a view's installed schema as active.
    fn activate<'a>(&'a self, view: &'a InstalledView) -> Call<'a, ()>;
}

/// Visits all groups of a namespace, including those that are split off meanwhile.
#[derive(Debug, Clone)]
pub(crate) struct GroupWalk(VecDeque<GroupId>);

impl Scan {
    /// The records from a key on that are of its kind.
    pub(crate) fn of_kind(from: Key, limit: usize) -> Self {
        Self {
            from,
            in_range: same_kind,
            limit,
        }
    }
}

impl GroupWalk {
    pub(crate) fn of_span(span: Span) -> Self {
        Self(span.roots().collect())
    }

    /// The group to work on; `None` at the end.
    pub(crate) fn current(&self) -> Option<GroupId> {
        self.0.front().copied()
    }

    /// Moves on, once the work on the current group is committed. A child that is split off later inherits that work.
    pub(crate) async fn advance(&mut self, groups: &dyn Groups) -> Result<(), Error> {
        if let Some(group) = self.current() {
            let children = groups.children(group).await?;
            self.0.pop_front();
            self.0.extend(children);
        }
        Ok(())
    }
}

/// Proposes a step of a derivation, and returns its log position.
pub(crate) async fn propose(
    groups: &dyn Groups,
    group: GroupId,
    command: StreamCommand,
) -> Result<Position, Error> {
    let applied = groups.propose(group, Command::Stream(command)).await?;
    Ok(applied.position)
}

/// Passes on the result of a call that was routed by `slots`. Returns `None` if a group has given slots away; the catalog then has a
/// newer table, by which the call must be routed again.
pub(crate) async fn unless_moved<T>(
    groups: &dyn Groups,
    slots: &SlotTable,
    result: Result<T, Error>,
) -> Result<Option<T>, Error> {
    let Err(Error::Rejected(Rejection::Moved(group))) = result else {
        return result.map(Some);
    };
    let known = slots.cuts_of(group).last().map_or(0, |cut| cut.index);
    groups.follow_split(group, known).await?;
    Ok(None)
}

fn same_kind(from: &Key, key: &Key) -> bool {
    discriminant(from) == discriminant(key)
}
