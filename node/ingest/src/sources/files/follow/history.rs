//! Records the changes that a new declaration causes, and on request extends them into the past; see [`covey_state::rows::backdate`].
//!
//! Invariant: the created time of such changes is recorded before the first one is written.

use std::collections::BTreeMap;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::group_client::{GroupWalk, encode, same_kind};
use covey_runtime::memory::{Lease, LeaseOwner};
use covey_state::catalog::Phase;
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::backdate::{Backdate, OwnTime, Redeclarations};
use covey_state::rows::derivation::StreamCommand;
use covey_state::rows::event::Event;
use covey_state::rows::event_rules::Writer;
use covey_state::rows::source::{Reread, RereadScope};
use covey_state::{Command, Digest, GroupId, Key, Rejection, Timestamp, ViewId};

use super::compare::COMPARING;
use super::decide::Summary;
use super::entry::{Entry, EventId, Presence, Side, UNKNOWN_ROW};
use crate::sources::files::run_file::RunDirectory;
use crate::sources::files::sorter::{SORTER_BYTES, Sorter};
use crate::sources::session::IngestSession;
use crate::sources::{IngestError, READER};

/// The number of event records, of any view, that are listed at once.
const PAGE_RECORDS: usize = 8_192;
/// The number of events that are backdated at once.
const STEP_EVENTS: usize = 1_000;

/// The [`declaration`] of a view while it changes to another one. It equals none, so that undoing an unfinished change is recorded too.
pub(in crate::sources) const MIXED: &str = "mixed";

const UNRECORDED: &str =
    "its declaration has changed, and the rows and values that this changed count only from then on";

/// The entity, event key and own time of events.
type Events = Vec<(EntityKey, EntityKey, OwnTime)>;

/// A reread in progress. It takes all rows of the source, for their created times.
pub(in crate::sources) struct Rereading<'a> {
    session: &'a IngestSession,
    changes: Redeclarations,
    /// Those of them that no reread has applied yet.
    pending: Redeclarations,
    /// Whether they have changed a stored row, and how many other events are deleted.
    has_corrections: bool,
    deleted: u64,
    /// The source's rows as added, and the view's events to backdate as removed.
    pub(in crate::sources) entries: Sorter<Entry>,
    _memory: Lease,
}

/// A digest of the declarations that decide which rows and values the source stores.
pub(in crate::sources) fn declaration(session: &IngestSession) -> String {
    let view = &session.view;
    let columns = view.columns();
    let columns: Vec<_> = columns
        .map(|(position, it)| (position, it.data_type, it.nullable, &it.rules))
        .collect();
    let declared = (
        session.record.source.selection(),
        // The first snapshot of a source with a cursor deletes the rows that its earlier declarations have dropped.
        session
            .record
            .source
            .options
            .sql
            .as_ref()
            .map(|it| it.snapshot_every_micros.is_some()),
        columns,
        view.definition.retention_micros,
    );
    Digest::of(&encode(&declared)).to_string()
}

/// Whether the view's rows may be from another declaration than the current one. A `known` one is missing in a new source, and in one
/// that an earlier release has loaded.
pub(in crate::sources) fn is_new(session: &IngestSession, known: Option<&str>, is_loaded: bool) -> bool {
    known.map_or(!is_loaded, |known| known != declaration(session))
}

/// Records that a read under a new declaration writes at this created time, if that leaves the past without its changes. The rows of a
/// source that `is_loaded` are created then too, whereas its first rows keep their own times.
pub(in crate::sources) async fn record(
    session: &IngestSession,
    summary: &Summary,
    is_loaded: bool,
    at: Timestamp,
) -> Result<(), Failure> {
    let written = if is_loaded { summary.written - summary.invalid } else { summary.corrected };
    if written + summary.removed() == 0 {
        return Ok(());
    }
    if !session.has_reviews() {
        session.warnings.add(UNRECORDED);
        return Ok(());
    }
    let mut review = session.review();
    review.add_redeclaration(at);
    session.set_review(review).await
}

impl<'a> Rereading<'a> {
    /// The reread that a user has requested, if any. Call it when the view has all rows of the source.
    pub(in crate::sources) async fn begin(session: &'a IngestSession) -> Result<Option<Self>, Failure> {
        let review = session.review();
        let (changes, pending) = match review.requested {
            None => return Ok(None),
            Some(RereadScope::Redeclared) => (
                Redeclarations::At(review.redeclarations()),
                Redeclarations::At(review.redeclared_at),
            ),
            Some(RereadScope::Everything) => (Redeclarations::All, Redeclarations::All),
        };
        let context = &session.context;
        let catalog = context.groups.sync_catalog(&Caller::internal(READER)).await?;
        let name = &session.view.definition.name;
        let is_active = catalog
            .views
            .get(name)
            .is_some_and(|it| it.phase == Phase::Active);
        // The poll must have used the declarations from before the request.
        if !is_active || !session.is_current() {
            return Err(Failure::Rejected(Rejection::Conflict {
                kind: "feature view".to_owned(),
                name: name.clone(),
                expected: "the schema that this reader saw".to_owned(),
                found: "another".to_owned(),
            }));
        }
        let budget = &context.memory.requests;
        Ok(Some(Self {
            session,
            changes,
            pending,
            has_corrections: false,
            deleted: 0,
            entries: Sorter::new(RunDirectory::of(context)),
            _memory: budget.reserve(LeaseOwner::unique(READER), COMPARING, SORTER_BYTES)?,
        }))
    }

    /// Backdates the view's events, and records the result. The source's rows may or may not have a column of created times.
    pub(in crate::sources) async fn finish(mut self, has_created_times: bool) -> Result<(), IngestError> {
        let session = self.session;
        let context = &session.context;
        let mut walk = GroupWalk::of_span(session.view.span);
        while let Some(group) = walk.current() {
            self.add_events(group).await?;
            walk.advance(&context.groups, &Caller::internal(READER)).await?;
        }
        let mut entries = self.entries.finish().await?;
        let mut events = Events::new();
        let mut changed = 0;
        while let Some(first) = entries.next_if(|_| true).await? {
            let id = first.id.clone();
            let mut rows = vec![first];
            while let Some(next) = entries.peek().await?
                && next.id == id
            {
                let next = entries.next_if(|_| true).await?;
                // Any number of invalid rows have no key.
                if id.is_some() {
                    rows.extend(next);
                }
            }
            let own = own_time(&rows, &self.changes, has_created_times);
            events.extend(id.zip(own).map(|(id, own)| (id.entity, id.event, own)));
            if events.len() == STEP_EVENTS {
                changed += backdate(session, &self.changes, std::mem::take(&mut events)).await?;
            }
        }
        changed += backdate(session, &self.changes, events).await?;
        if self.has_corrections && self.deleted > 0 {
            session.warnings.add(&format!(
                "{} deleted events keep the values and times of an earlier declaration in past reads, because their rows cannot be read again",
                self.deleted
            ));
        }
        Ok(complete(session, changed).await?)
    }

    /// Adds the events of one group that a declaration has changed.
    async fn add_events(&mut self, group: GroupId) -> Result<(), IngestError> {
        let session = self.session;
        let groups = &session.context.groups;
        let mut next = Some(Key::Event(
            EntityKey(Vec::new()),
            ViewId::new(0),
            EntityKey(Vec::new()),
        ));
        while let Some(from) = next.take() {
            let caller = Caller::internal(READER);
            let scan = groups.scan(
                &caller,
                group,
                from,
                same_kind,
                PAGE_RECORDS + 1,
                Consistency::Linearizable,
            );
            let mut records = scan.await?;
            if records.len() > PAGE_RECORDS {
                next = records.pop().map(|(key, _)| key);
            }
            let mut entries = Vec::new();
            for (key, record) in records {
                if let (Key::Event(entity, view, event), Ok(stored)) = (key, Event::try_from(record))
                    && view == session.view.id
                {
                    let versions = self.changes.originals(stored.versions());
                    let is_deleted = stored.current().is_none_or(|it| it.deleted);
                    match self
                        .pending
                        .of(&versions)
                        .iter()
                        .position(|(_, is_redeclared)| *is_redeclared)
                    {
                        Some(position) => {
                            self.has_corrections |= position > 0 && !is_deleted;
                            entries.push(event_entry(EventId { entity, event }, is_deleted));
                        }
                        None => {
                            self.deleted += u64::from(is_deleted && stored.versions().len() == versions.len())
                        }
                    }
                }
            }
            self.entries.extend(entries).await?;
            session.heartbeat().await?;
        }
        Ok(())
    }
}

fn event_entry(id: EventId, is_deleted: bool) -> Entry {
    Entry {
        id: Some(id),
        digest: UNKNOWN_ROW,
        side: Side::Removed,
        presence: if is_deleted { Presence::Deleted } else { Presence::Live },
        times: (None, None),
        place: (0, 0),
        row_bytes: 0,
        is_valid: true,
    }
}

/// The own time of the event that these entries are of; `None` if it is not backdated.
fn own_time(entries: &[Entry], changes: &Redeclarations, has_created_times: bool) -> Option<OwnTime> {
    let event = entries.iter().find(|it| it.side == Side::Removed)?;
    let rows = entries
        .iter()
        .filter(|it| it.side == Side::Added && it.presence == Presence::Live);
    match rows.map(|it| it.times).max() {
        Some((_, created)) => Some(created.map_or(OwnTime::EventTime, OwnTime::At)),
        // Another writer has stored it.
        None if *changes == Redeclarations::All && event.presence == Presence::Live => None,
        None if has_created_times => Some(OwnTime::Unknown),
        None => Some(OwnTime::EventTime),
    }
}

/// Sends sorted events to their groups, and returns the number of changed ones.
async fn backdate(
    session: &IngestSession,
    changes: &Redeclarations,
    mut pending: Events,
) -> Result<u64, Failure> {
    let context = &session.context;
    let view = &session.view;
    let mut changed = 0;
    while !pending.is_empty() {
        session.check_owner()?;
        session.heartbeat().await?;
        let catalog = context.control.current();
        let mut by_group: BTreeMap<GroupId, Events> = BTreeMap::new();
        for event in pending.drain(..) {
            let group = catalog.slots.group_of_entity(view.span, &event.0);
            by_group.entry(group).or_default().push(event);
        }
        for (group, events) in by_group {
            let caller = Caller::internal(READER);
            let command = Command::Stream(StreamCommand::Backdate(Box::new(Backdate {
                view: view.id,
                changes: changes.clone(),
                rules: session
                    .roles
                    .as_ref()
                    .and_then(|it| it.rules(view, Writer::Source, false)),
                events: events.clone(),
            })));
            let applied = context.groups.propose_unique(&caller, group, command).await;
            let applied = context
                .groups
                .unless_moved(&caller, &catalog.slots, applied)
                .await?;
            match applied.map(|it| it.response) {
                Some(CommandOutput::Number(count)) => changed += count,
                Some(_) => {
                    return Err(Failure::internal(
                        "rereading history",
                        "the response has no count",
                    ));
                }
                None => pending.extend(events),
            }
        }
        pending.sort_by(|one, other| (&one.0, &one.1).cmp(&(&other.0, &other.1)));
    }
    Ok(changed)
}

/// Waits until a stream's views have the new history, and ends the request.
async fn complete(session: &IngestSession, events: u64) -> Result<(), Failure> {
    let context = &session.context;
    if session.view.definition.stores_stream() {
        let mut walk = GroupWalk::of_span(session.view.span);
        while let Some(group) = walk.current() {
            covey_features::stream::drain(context, session.view.id, group).await?;
            walk.advance(&context.groups, &Caller::internal(READER)).await?;
        }
    }
    let mut review = session.review();
    // An interrupted attempt may have changed all events already.
    let changed_at = if events > 0 || !review.redeclared_at.is_empty() {
        Some(context.clock.now())
    } else {
        review.reread.and_then(|it| it.changed_at)
    };
    review.complete(Reread { events, changed_at });
    session.set_review(review).await
}
