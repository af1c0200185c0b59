//! Visits the events of a stream or of a derived view, page by page and group by group.

use covey_state::catalog::InstalledView;
use covey_state::entity::EntityKey;
use covey_state::rows::derivation::{DerivationCursor, StreamCommand};
use covey_state::rows::event::Event;
use covey_state::{GroupId, Key, Record, ViewId};

use crate::groups::{GroupWalk, propose};
use crate::{Error, Groups, Scan};

/// The number of records that a step scans.
pub(super) const STEP_RECORDS: usize = 8_192;

/// The entity, view and event key at which a page begins.
pub type Place = (EntityKey, ViewId, EntityKey);

/// A pass's position in each group, which is stored there as a [`DerivationCursor`].
#[derive(Clone, Copy)]
pub(super) struct Cursor {
    /// The view or stream that the pass is for. With `scanned`, it names the record.
    owner: ViewId,
    scanned: ViewId,
    /// A record with other values belongs to an earlier pass.
    history: u128,
    columns: u64,
}

/// Visits one group after another.
pub(super) struct Walk {
    cursor: Cursor,
    groups: GroupWalk,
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

impl Cursor {
    pub(super) const fn new(owner: ViewId, scanned: ViewId, history: u128, columns: u64) -> Self {
        Self {
            owner,
            scanned,
            history,
            columns,
        }
    }

    /// Where a group's next page begins; `None` if it has finished.
    pub(super) async fn resume(self, groups: &dyn Groups, group: GroupId) -> Result<Option<Place>, Error> {
        let stored = groups
            .get(group, Key::Derivation(self.owner, self.scanned))
            .await?;
        let cursor = stored.and_then(|it| DerivationCursor::try_from(it).ok());
        if let Some(cursor) = cursor.filter(|it| it.history == self.history && it.columns == self.columns) {
            return Ok(cursor.next);
        }
        // From here on, an event that the scan of a stream misses stays in the outbox until every view has it. A view rejects what a node
        // has read from the stream before a recovery.
        let catalog = groups.sync_catalog().await?.log_time();
        propose(groups, group, StreamCommand::RaiseFloor(self.scanned, catalog)).await?;
        Ok(Some(first_place()))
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

impl Walk {
    pub(super) fn new(owner: ViewId, scanned: &InstalledView, history: u128, columns: u64) -> Self {
        Self {
            cursor: Cursor::new(owner, scanned.id, history, columns),
            groups: GroupWalk::of_span(scanned.span),
        }
    }

    pub(super) fn is_finished(&self) -> bool {
        self.groups.current().is_none()
    }

    /// Reads the next page of the current group. If that has finished, moves to the next group and returns `None`.
    pub(super) async fn next_page(&mut self, groups: &dyn Groups) -> Result<Option<Page>, Error> {
        let Some(group) = self.groups.current() else {
            return Ok(None);
        };
        let Some(from) = self.cursor.resume(groups, group).await? else {
            self.groups.advance(groups).await?;
            return Ok(None);
        };
        Page::read(groups, group, self.cursor.scanned, from, STEP_RECORDS)
            .await
            .map(Some)
    }

    /// Records that a page has been handled.
    pub(super) async fn finish_page(&mut self, groups: &dyn Groups, page: Page) -> Result<(), Error> {
        let is_last = page.next.is_none();
        self.cursor.store(groups, page.group, page.next).await?;
        if is_last {
            self.groups.advance(groups).await?;
        }
        Ok(())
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
