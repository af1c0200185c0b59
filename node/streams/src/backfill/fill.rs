//! One pass that gives new or changed views all events of their stream.
//!
//! A stream is stored by event ID, and a view by entity and time. A row that is older than its entity's newest one rewrites a block, so
//! the order of the scan would be many times slower than that of time. A fill therefore repeats three steps:
//!
//! 1. It scans all groups that this node leads at once for a *run* of IDs, as many as fit into its memory.
//! 2. It derives these events for all its views, oldest first, in large pages.
//! 3. It stores each group's position.
//!
//! The order only saves work: a derivation reads an event anew, so the result does not depend on it.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::catalog::InstalledView;
use covey_state::slot::Span;
use covey_state::{GroupId, Timestamp, ViewId};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use tokio::time::Instant;

use super::run::Run;
use super::walk::{Cursor, Page, Place, STEP_RECORDS, first_place, maintained};
use crate::derive::{Work, derive};
use crate::{Error, Groups, Projection};

/// The number of groups whose pages are in memory at once.
const SCANS_MAX: usize = 8;
/// The memory of a scanned record, and the fewest that a scan reads.
const RECORD_BYTES: usize = 256;
const SCAN_RECORDS_MIN: usize = 4;
/// The number of cursors that are written at once.
const CURSORS_MAX: usize = 256;
/// The bounds of a page's events. It starts small, because their size is unknown.
const PAGE_EVENTS_MIN: usize = 256;
const PAGE_EVENTS_MAX: usize = 131_072;
/// A page grows by at most this factor.
const PAGE_GROWTH: usize = 4;
/// A page should take no longer than this, which is far within its timeout.
const PAGE_TIME: Duration = Duration::from_secs(3);

/// Where each unfinished group's next page begins.
type Places = BTreeMap<GroupId, Place>;

/// How far a view's fill has got in this node's groups, since it began or resumed it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FillProgress {
    pub view: ViewId,
    /// The events that the view has received.
    pub done: u64,
    /// The events that the scans have found.
    pub found: u64,
    /// Whether a part of the stream has not been scanned.
    pub has_more: bool,
}

pub(super) struct Fill {
    pub(super) stream: ViewId,
    /// The views' cursors, by view and schema version.
    views: BTreeMap<(ViewId, u32), Cursor>,
    span: Span,
    unscanned: Places,
    /// The positions after the run, in the groups that it has events of. `None` is the end.
    reached: BTreeMap<GroupId, Option<Place>>,
    run: Run,
    /// How many events of the run have been derived; `None` while it is being scanned.
    derived: Option<usize>,
    /// The events that have been derived on this node.
    total: usize,
    page_events: usize,
    /// The memory for a run, and again for a page.
    bytes_max: usize,
}

impl Fill {
    /// Begins or resumes the passes for these views. Those that are equally far share one.
    pub(super) async fn begin(
        groups: &dyn Groups,
        history: u128,
        stream: &InstalledView,
        views: &[&InstalledView],
        bytes_max: usize,
    ) -> Result<Vec<Self>, Error> {
        let own = maintained(groups, stream.span);
        let mut fills = Vec::<Self>::new();
        for view in views {
            let groups = &*groups.renewed();
            groups.install_schema(view).await?;
            let cursor = cursor_of(history, stream, view)?;
            let unscanned = Places::from_iter(cursor.resume_all(groups, &own).await?);
            let id = (view.id, view.schema_version);
            if let Some(fill) = fills.iter_mut().find(|it| it.unscanned == unscanned) {
                fill.views.insert(id, cursor);
                continue;
            }
            fills.push(Self {
                stream: stream.id,
                views: [(id, cursor)].into(),
                span: stream.span,
                unscanned,
                reached: BTreeMap::new(),
                run: Run::default(),
                derived: None,
                total: 0,
                page_events: PAGE_EVENTS_MIN,
                bytes_max,
            });
        }
        Ok(fills)
    }

    pub(super) fn has(&self, view: &InstalledView) -> bool {
        self.views.contains_key(&(view.id, view.schema_version))
    }

    /// Drops the views that are not among these. Returns whether any remains.
    pub(super) fn retain(&mut self, views: &[&InstalledView]) -> bool {
        let is_listed = |id: (ViewId, u32)| views.iter().any(|it| (it.id, it.schema_version) == id);
        self.views.retain(|id, _| is_listed(*id));
        !self.views.is_empty()
    }

    /// Whether beginning again would repeat more than a scan.
    pub(super) const fn has_derived(&self) -> bool {
        self.total > 0
    }

    pub(super) fn progress(&self) -> impl Iterator<Item = FillProgress> {
        let pending = self.run.len() - self.derived.unwrap_or(0);
        self.views.keys().map(move |(view, _)| FillProgress {
            view: *view,
            done: self.total as u64,
            found: (self.total + pending) as u64,
            has_more: !self.unscanned.is_empty(),
        })
    }

    pub(super) fn is_finished(&self) -> bool {
        self.unscanned.is_empty() && self.reached.is_empty()
    }

    /// Between two runs, continues in the groups that this node maintains now. Their stored positions decide where, because another node
    /// may have led them, and a new child has inherited an earlier position.
    pub(super) async fn follow_leaders(&mut self, groups: &dyn Groups) -> Result<(), Error> {
        if !self.reached.is_empty() {
            return Ok(());
        }
        let mut added = maintained(groups, self.span);
        self.unscanned.retain(|group, _| added.contains(group));
        added.retain(|group| !self.unscanned.contains_key(group));
        let mut places = Places::new();
        for cursor in self.views.values() {
            for (group, place) in cursor.resume_all(groups, &added).await? {
                // The views' cursors differ if a split or a failure came between their writes.
                let known = places.entry(group).or_insert_with(|| place.clone());
                if *known != place {
                    *known = first_place();
                }
            }
        }
        self.unscanned.append(&mut places);
        Ok(())
    }

    /// Does the next part of the work. After an error, it can be called again.
    pub(super) async fn step(&mut self, groups: &dyn Groups) -> Result<(), Error> {
        match self.derived {
            None => self.scan(groups).await,
            Some(derived) if derived < self.run.len() => self.derive_page(groups, derived).await,
            Some(_) => self.finish_run(groups).await,
        }
    }

    async fn scan(&mut self, groups: &dyn Groups) -> Result<(), Error> {
        let records = (self.bytes_max / SCANS_MAX / RECORD_BYTES).clamp(SCAN_RECORDS_MIN, STEP_RECORDS);
        let places = self.unscanned.iter().take(SCANS_MAX);
        let reads =
            places.map(|(group, from)| Page::read(groups, *group, self.stream, from.clone(), records));
        for page in futures::future::try_join_all(reads).await? {
            for event in &page.events {
                let time = event.record.event_times().last();
                self.run.push(time.unwrap_or(Timestamp::MIN), &event.entity);
            }
            match &page.next {
                Some(next) => self.unscanned.insert(page.group, next.clone()),
                None => self.unscanned.remove(&page.group),
            };
            self.reached.insert(page.group, page.next);
        }
        if self.unscanned.is_empty() || self.run.bytes() >= self.bytes_max {
            self.run.sort();
            self.derived = Some(0);
        }
        Ok(())
    }

    async fn derive_page(&mut self, groups: &dyn Groups, first: usize) -> Result<(), Error> {
        let ids = self.run.page(first, self.page_events);
        let views: Vec<ViewId> = self.views.keys().map(|(view, _)| *view).collect();
        let work = Work {
            stream: self.stream,
            ids: &ids,
            dropped: &[],
            views: Some(&views),
        };
        // A page may fail for lack of time or memory.
        self.page_events = PAGE_EVENTS_MIN;
        let began = Instant::now();
        let derived = derive(groups, &work).await?;
        self.page_events = next_page_events(ids.len(), derived.read_bytes, self.bytes_max, began.elapsed());
        self.derived = Some(first + ids.len());
        self.total += ids.len();
        Ok(())
    }

    /// Stores the positions.
    async fn finish_run(&mut self, groups: &dyn Groups) -> Result<(), Error> {
        let mut writes = Vec::new();
        for (group, next) in &self.reached {
            for cursor in self.views.values() {
                writes.push(cursor.store(groups, *group, next.clone()));
            }
        }
        let writes = stream::iter(writes).buffer_unordered(CURSORS_MAX);
        writes.try_collect::<()>().await?;
        self.reached.clear();
        self.run = Run::default();
        self.derived = None;
        self.follow_leaders(groups).await
    }
}

/// The cursor of a view's fill.
pub(super) fn cursor_of(
    history: u128,
    stream: &InstalledView,
    view: &InstalledView,
) -> Result<Cursor, Error> {
    let columns = Projection::new(stream, view)?.digest();
    Ok(Cursor::new(view.id, stream.id, history, columns))
}

/// The size of the page after one with these events, which took these bytes and this time.
fn next_page_events(events: usize, bytes: usize, bytes_max: usize, elapsed: Duration) -> usize {
    let by_memory = events.saturating_mul(bytes_max) / bytes.max(1);
    let by_time = events as u128 * PAGE_TIME.as_micros() / elapsed.as_micros().max(1);
    let by_time = usize::try_from(by_time).unwrap_or(usize::MAX);
    let fitting = by_memory.min(by_time).min(PAGE_GROWTH * events);
    fitting.clamp(PAGE_EVENTS_MIN, PAGE_EVENTS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_grows_within_its_memory_and_its_time() {
        let next = |bytes, millis| next_page_events(1_000, bytes, 6_000, Duration::from_millis(millis));
        assert_eq!(next(100, 10), 4_000);
        assert_eq!(next(3_000, 10), 2_000);
        assert_eq!(next(100, 6_000), 500);
        assert_eq!(next(600_000, 10), PAGE_EVENTS_MIN);
    }
}
