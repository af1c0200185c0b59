//! The position of a pass in each group, and the pages of events that it visits there.

use covey_state::entity::EntityKey;
use covey_state::rows::derivation::{DerivationCursor, StreamCommand};
use covey_state::rows::event::Event;
use covey_state::slot::Span;
use covey_state::{ClusterFeature, GroupId, Key, Record, ViewId};
use futures::future::try_join_all;

use crate::groups::propose;
use crate::{Error, Groups, Scan};

/// The number of records that a step scans.
pub(super) const STEP_RECORDS: usize = 8_192;
/// The fewest that it scans in each of several groups.
const PAGE_RECORDS_MIN: usize = 128;

/// The entity, view and event key at which a page begins.
pub type Place = (EntityKey, ViewId, EntityKey);

/// A pass's position in each group, which is stored there as a [`DerivationCursor`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Cursor {
    /// The view or stream that the pass is for. With `scanned`, it names the record.
    owner: ViewId,
    scanned: ViewId,
    /// A record with other values belongs to an earlier pass.
    history: u128,
    columns: u64,
}

/// The events of one view among consecutive records of a group.
pub(super) struct Page {
    pub(super) group: GroupId,
    pub(super) events: Vec<ScannedEvent>,
    /// Where the next page begins; `None` after the group's last.
    pub(super) next: Option<Place>,
}

/// An event's record, with its key.
pub(super) struct ScannedEvent {
    /// In a stream, this is the event's ID.
    pub(super) entity: EntityKey,
    pub(super) key: EntityKey,
    pub(super) record: Event,
}

/// The size of each page, if this many groups are scanned at once.
pub(super) fn page_records(groups: usize) -> usize {
    (STEP_RECORDS / groups.max(1)).max(PAGE_RECORDS_MIN)
}

/// The groups of a namespace whose passes this node runs.
pub(super) fn maintained(groups: &dyn Groups, span: Span) -> Vec<GroupId> {
    let catalog = groups.catalog();
    let is_shared = catalog.version().supports(ClusterFeature::LeaderMaintenance);
    let mut all = catalog.slots().groups(span);
    all.retain(|group| groups.leads(if is_shared { *group } else { GroupId::CONTROL }));
    all
}

impl Cursor {
    pub(super) const fn new(owner: ViewId, scanned: ViewId, history: u128, columns: u64) -> Self {
        Self {
            owner,
            scanned,
            history,
            columns,
        }
    }

    /// A group's record of this pass; `None` if it has not begun.
    async fn stored(self, groups: &dyn Groups, group: GroupId) -> Result<Option<DerivationCursor>, Error> {
        let stored = groups
            .get(group, Key::Derivation(self.owner, self.scanned))
            .await?;
        let cursor = stored.and_then(|it| DerivationCursor::try_from(it).ok());
        Ok(cursor.filter(|it| it.history == self.history && it.columns == self.columns))
    }

    /// Where a group's next page begins; `None` if it has finished.
    pub(super) async fn resume(self, groups: &dyn Groups, group: GroupId) -> Result<Option<Place>, Error> {
        if let Some(cursor) = self.stored(groups, group).await? {
            return Ok(cursor.next);
        }
        // From here on, an event that the scan of a stream misses stays in the outbox until every view has it. A view rejects what a node
        // has read from the stream before a recovery.
        let catalog = groups.sync_catalog().await?.log_time();
        propose(groups, group, StreamCommand::RaiseFloor(self.scanned, catalog)).await?;
        Ok(Some(first_place()))
    }

    /// Like [`Self::resume`], for those of these groups that have not finished.
    pub(super) async fn resume_all(
        self,
        groups: &dyn Groups,
        all: &[GroupId],
    ) -> Result<Vec<(GroupId, Place)>, Error> {
        let places = try_join_all(all.iter().map(|group| self.resume(groups, *group))).await?;
        let unfinished = all
            .iter()
            .zip(places)
            .filter_map(|(group, place)| Some((*group, place?)));
        Ok(unfinished.collect())
    }

    /// Whether the pass has finished in all groups of a namespace. A child that is split off later inherits that.
    pub(super) async fn is_finished(self, groups: &dyn Groups, span: Span) -> Result<bool, Error> {
        let mut generation: Vec<GroupId> = span.roots().collect();
        while !generation.is_empty() {
            let cursors = try_join_all(generation.iter().map(|group| self.stored(groups, *group))).await?;
            if !cursors
                .iter()
                .all(|it| it.as_ref().is_some_and(|it| it.next.is_none()))
            {
                return Ok(false);
            }
            generation = try_join_all(generation.iter().map(|group| groups.children(*group)))
                .await?
                .concat();
        }
        Ok(true)
    }

    /// Records that a group's events before `next` have been handled, or all of them.
    pub(super) async fn store(
        self,
        groups: &dyn Groups,
        group: GroupId,
        next: Option<Place>,
    ) -> Result<(), Error> {
        let cursor = DerivationCursor {
            history: self.history,
            columns: self.columns,
            next,
        };
        let advance = StreamCommand::Advance(self.owner, self.scanned, cursor);
        propose(groups, group, advance).await.map(drop)
    }
}

impl Page {
    pub(super) async fn read(
        groups: &dyn Groups,
        group: GroupId,
        view: ViewId,
        from: Place,
        records: usize,
    ) -> Result<Self, Error> {
        let (entity, first_view, event) = from;
        let scan = Scan::of_kind(Key::Event(entity, first_view, event), records + 1);
        let mut page = Self {
            group,
            events: Vec::new(),
            next: None,
        };
        for (position, entry) in groups.scan(group, scan).await?.into_iter().enumerate() {
            let (Key::Event(entity, owner, key), Record::Event(record)) = entry else {
                continue;
            };
            if position == records {
                page.next = Some((entity, owner, key));
            } else if owner == view {
                page.events.push(ScannedEvent { entity, key, record });
            }
        }
        Ok(page)
    }

    pub(super) fn entities(&self) -> Vec<EntityKey> {
        self.events.iter().map(|it| it.entity.clone()).collect()
    }
}

/// Where a group's first page begins.
pub(crate) const fn first_place() -> Place {
    (EntityKey(Vec::new()), ViewId::new(0), EntityKey(Vec::new()))
}
