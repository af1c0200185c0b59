//! The reference model: lists of everything that was written, searched in full by each write and read. It uses no product code.

use std::collections::{BTreeMap, BTreeSet};

use super::sequence::{AMOUNT_MAX, Deferral, Derivation, Letter, Push, Report, Route, Shape, Step};

/// An event remembers the cursors of this many uploads.
const CURSORS_MAX: usize = 4;

/// A log index, and a position in that entry.
type Position = (u64, u32);
/// An amount and a label.
type Values = [Option<i64>; 2];
/// A card and a payment.
type EventId = (u64, i64);

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Response {
    pub(super) accepted: u32,
    pub(super) present: u32,
    pub(super) rejected: Vec<u32>,
    pub(super) corrected: Vec<u32>,
    pub(super) repeated: Vec<u32>,
    pub(super) deferred: Vec<u32>,
}

/// A card's newest values, and the count and sum of its amounts.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Features {
    pub(super) latest: Option<Values>,
    pub(super) count: i64,
    pub(super) sum: i64,
}

pub(super) struct Model {
    shape: Shape,
    /// The rows of a view without an event key, with their events and authors.
    rows: Vec<(EventId, Version, Author)>,
    events: BTreeMap<EventId, Event>,
    /// The states that the events of a derived view have had, each with the log index that brought it.
    derived: BTreeMap<EventId, Vec<(u64, Derivation)>>,
    /// The dead letters whose replay has been settled.
    replayed: BTreeSet<u64>,
    /// When versions arrived, if that was not at their own position.
    arrivals: BTreeMap<Position, Position>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Author {
    Unknown,
    Named(u64),
    Prediction,
}

#[derive(Clone, Copy)]
struct Version {
    event_time: i64,
    created_time: i64,
    position: Position,
    /// `None` for a deletion.
    values: Option<Values>,
    /// The value that a partial update does not write.
    kept: Option<usize>,
}

#[derive(Clone, Default)]
struct Event {
    /// Oldest first.
    versions: Vec<Version>,
    /// The version that each upload has reached. The most recent upload is last.
    cursors: Vec<(u64, Version)>,
    waiting: Vec<WaitingDeletion>,
}

#[derive(Clone, Copy)]
struct WaitingDeletion {
    upload: u64,
    request: u64,
    event_time: i64,
    is_continued: bool,
}

#[derive(PartialEq, Eq)]
enum Fate {
    Stored,
    Present,
    Deferred,
    Rejected,
}

impl Model {
    pub(super) fn new(shape: Shape) -> Self {
        Self {
            shape,
            rows: Vec::new(),
            events: BTreeMap::new(),
            derived: BTreeMap::new(),
            replayed: BTreeSet::new(),
            arrivals: BTreeMap::new(),
        }
    }

    /// Applies the step at this log index.
    pub(super) fn apply(&mut self, step: &Step, index: u64) -> Option<Response> {
        match step {
            Step::Push(push) => Some(self.push(push, index)),
            Step::Derive(derivations) => {
                for derivation in derivations {
                    let states = self.derived.entry(event_id(&derivation.versions[0])).or_default();
                    if states.iter().all(|(_, known)| known.state <= derivation.state) {
                        states.push((index, derivation.clone()));
                    }
                }
                None
            }
            Step::AddColumn | Step::Wait | Step::Suppress { .. } => panic!("{step:?} is not regular"),
        }
    }

    /// Reads what had occurred and was known before the time `at`, from the log up to the index `through`.
    pub(super) fn read(&self, card: u64, at: i64, through: Option<u64>) -> Features {
        let through = through.unwrap_or(u64::MAX);
        let is_known = |it: &Version| it.created_time < at && it.position.0 <= through;
        let rows = self.rows.iter().filter(|(id, ..)| id.0 == card);
        let mut visible: Vec<Version> = rows.map(|(_, row, _)| *row).filter(is_known).collect();
        for (_, event) in self.events.iter().filter(|(id, _)| id.0 == card) {
            let version = merge(event.versions.iter().copied().filter(is_known));
            // An event's kept values come from its own versions only.
            visible.extend(version.map(|it| Version { kept: None, ..it }));
        }
        for (_, states) in self.derived.iter().filter(|(id, _)| id.0 == card) {
            if let Some((index, state)) = states.iter().rfind(|(index, _)| *index <= through)
                && let Some(report) = state.versions.iter().rfind(|it| it.created() < at)
                && report.amount <= AMOUNT_MAX
            {
                visible.push(Version::of(report, None, (*index, 0)));
            }
        }
        visible.retain(|it| it.event_time < at && it.values.is_some());
        visible.sort_by_key(|it| (it.event_time, it.created_time, it.position));
        let amounts: Vec<i64> = visible.iter().filter_map(|it| it.values?[0]).collect();
        Features {
            latest: merge(visible.into_iter()).and_then(|it| it.values),
            count: amounts.len() as i64,
            sum: amounts.iter().sum(),
        }
    }

    fn push(&mut self, push: &Push, index: u64) -> Response {
        let mut response = Response::default();
        let before = self.events.clone();
        let mut command = Keyless::default();
        for (ordinal, report) in (0..).zip(&push.reports) {
            let row = Version::of(report, push.kept, (index, ordinal));
            let letter = match &push.route {
                Route::Replay(letters) => Some(letters[ordinal as usize]),
                _ => None,
            };
            let fate = if !self.is_valid(push, report) {
                Fate::Rejected
            } else if letter.is_some_and(|it| self.replayed.contains(&it.id)) {
                Fate::Present
            } else if self.shape == Shape::Keyless {
                command.add(
                    &mut self.rows,
                    report,
                    row,
                    author(push, letter),
                    letter.is_some(),
                )
            } else if let Some(fate) = letter.and_then(|it| self.hold_back(it, report, row.position)) {
                fate
            } else {
                let fate = self.add_version(push, row, &before);
                let is_known =
                    self.events[&event_id(report)].versions.len() > usize::from(fate == Fate::Stored);
                match fate {
                    _ if self.shape != Shape::Forwarded || !is_known => {}
                    Fate::Stored => response.corrected.push(ordinal),
                    _ => response.repeated.push(ordinal),
                }
                fate
            };
            if fate != Fate::Rejected {
                self.replayed.extend(letter.map(|it| it.id));
            }
            match fate {
                Fate::Stored => response.accepted += 1,
                Fate::Present => response.present += 1,
                Fate::Deferred => {
                    response.present += 1;
                    response.deferred.push(ordinal);
                }
                Fate::Rejected => response.rejected.push(ordinal),
            }
        }
        response
    }

    fn is_valid(&self, push: &Push, report: &Report) -> bool {
        if report.is_deletion {
            !report.is_faulty && self.shape != Shape::Keyless
        } else {
            !report.is_faulty && (report.amount <= AMOUNT_MAX || push.kept == Some(0))
        }
    }

    /// The fate of a replayed row that must not override its event's current version.
    fn hold_back(&mut self, letter: Letter, report: &Report, position: Position) -> Option<Fate> {
        let arrival = letter.rejected_at.map(|index| (index, 0));
        if let Some(current) = self
            .events
            .get(&event_id(report))
            .and_then(|it| it.versions.last())
        {
            let is_timed = report.created() != report.event_time;
            if is_timed && report.created() < current.created_time {
                return None;
            }
            let both_are_timed = is_timed && current.created_time != current.event_time;
            if !(both_are_timed && report.created() > current.created_time) {
                let Some(arrival) = arrival else {
                    return Some(Fate::Rejected);
                };
                if arrival < *self.arrivals.get(&current.position).unwrap_or(&current.position) {
                    return Some(Fate::Present);
                }
            }
        }
        self.arrivals.insert(position, arrival.unwrap_or(position));
        None
    }

    /// `before` has the events as they were before the command.
    fn add_version(&mut self, push: &Push, row: Version, before: &BTreeMap<EventId, Event>) -> Fate {
        let (index, ordinal) = row.position;
        let report = &push.reports[ordinal as usize];
        let id = event_id(report);
        let is_timed = report.created_time.is_some();
        if matches!(push.route, Route::Partition | Route::Replay(_)) {
            let event = self.events.entry(id).or_default();
            let fate = event.add_in_order(row, is_timed);
            let current = event.versions[event.versions.len() - 1];
            let confirms = !is_timed || row.created_time == current.created_time;
            if fate == Fate::Present && confirms && matches!(push.route, Route::Partition) {
                self.arrivals.insert(current.position, row.position);
            }
            return fate;
        }
        let is_next = |it: &&Report| {
            event_id(it) == id && it.created_time.is_none() && !it.is_deletion && self.is_valid(push, it)
        };
        let next = push.reports[ordinal as usize..].iter().find(is_next);
        let next = next.map(|it| Version::of(it, push.kept, row.position));
        let is_followed = next.and_then(|next| before.get(&id)?.is_recreated_by(&next));
        // A command that is not part of an upload is one of its own.
        let upload = push.upload.map_or(1_000 + index, |it| it.id);
        let deferral = push.upload.map_or(Deferral::Never, |it| it.deferral);
        let event = self.events.entry(id).or_default();
        if is_timed {
            event.add_timed(upload, row)
        } else if report.is_deletion {
            event.delete(upload, row, deferral, is_followed)
        } else {
            event.upload(upload, row)
        }
    }
}

/// What one command has done so far in a view without an event key.
#[derive(Default)]
struct Keyless {
    /// The stored rows that its recorded events have repeated.
    matched: BTreeSet<Position>,
    /// Its replayed rows with copy numbers.
    replayed: Vec<(EventId, Version, Author, u32)>,
}

impl Keyless {
    fn add(
        &mut self,
        rows: &mut Vec<(EventId, Version, Author)>,
        report: &Report,
        row: Version,
        author: Author,
        is_replayed: bool,
    ) -> Fate {
        let is_equal = |id: &EventId, other: &Version, other_author: Author| {
            let may_be_same = match (author, other_author) {
                (Author::Named(one), Author::Named(other)) => one == other,
                (Author::Prediction, Author::Prediction) => false,
                _ => true,
            };
            may_be_same
                && *id == event_id(report)
                && other.created_time == row.created_time
                && other.says(&row)
        };
        if is_replayed && report.copy > 0 {
            let mut earlier = self.replayed.iter();
            if earlier.any(|(id, other, by, copy)| *copy == report.copy && is_equal(id, other, *by)) {
                return Fate::Present;
            }
            self.replayed.push((event_id(report), row, author, report.copy));
        }
        let equal = rows.iter().filter(|(id, other, by)| is_equal(id, other, *by));
        let mut equal = equal.map(|it| it.1.position).filter(|it| it.0 < row.position.0);
        let is_present = if author == Author::Prediction {
            equal.any(|position| self.matched.insert(position))
        } else {
            report.copy > 0 && equal.count() >= report.copy as usize
        };
        if is_present {
            return Fate::Present;
        }
        rows.push((event_id(report), row, author));
        Fate::Stored
    }
}

impl Event {
    /// A row of a partition or a replay.
    fn add_in_order(&mut self, row: Version, is_timed: bool) -> Fate {
        let is_repeat = match self.versions.last() {
            None => false,
            Some(current) if !is_timed => current.says(&row),
            Some(current) if row.created_time < current.created_time => self.has_timed(&row),
            Some(current) => current.says(&row) && current.created_time == row.created_time,
        };
        if is_repeat {
            return Fate::Present;
        }
        if is_timed {
            self.insert(row);
        } else {
            self.append(row);
        }
        Fate::Stored
    }

    /// An uploaded row with a created time.
    fn add_timed(&mut self, upload: u64, row: Version) -> Fate {
        if let Some(deletion) = self.take_waiting(upload) {
            self.delete_before(deletion, &row);
        }
        if self.has_timed(&row) {
            return Fate::Present;
        }
        self.insert(row);
        Fate::Stored
    }

    /// An uploaded row with values and without a created time.
    fn upload(&mut self, upload: u64, row: Version) -> Fate {
        let waiting = self.take_waiting(upload);
        if let Some(equal) = self.next_like(upload, &row) {
            self.set_cursor(upload, equal);
            return Fate::Present;
        }
        if let Some(deletion) = waiting {
            self.delete_before(deletion, &row);
        }
        self.append_uploaded(upload, row)
    }

    /// An uploaded deletion without a created time.
    fn delete(&mut self, upload: u64, row: Version, deferral: Deferral, is_followed: Option<bool>) -> Fate {
        if let Deferral::Conclude(request) = deferral {
            let mut own = self.waiting.iter().filter(|it| it.request == request);
            let is_due = own.any(|it| it.upload == upload || !it.is_continued);
            self.waiting.retain(|it| it.request != request);
            return if is_due && self.is_live() {
                self.append_uploaded(upload, row)
            } else {
                Fate::Present
            };
        }
        let Some(earlier) = self.next_like(upload, &row) else {
            return self.append_uploaded(upload, row);
        };
        let mut fate = Fate::Present;
        if self.is_live() && self.cursor(upload).is_none() && is_followed != Some(true) {
            let (Deferral::Allow(request), None) = (deferral, is_followed) else {
                return self.append_uploaded(upload, row);
            };
            self.waiting.retain(|it| it.upload != upload);
            self.waiting.push(WaitingDeletion {
                upload,
                request,
                event_time: row.event_time,
                is_continued: false,
            });
            fate = Fate::Deferred;
        }
        self.set_cursor(upload, earlier);
        fate
    }

    /// Whether `row` is among the versions after the first deletion; `None` without a deletion.
    fn is_recreated_by(&self, row: &Version) -> Option<bool> {
        let deletion = self.versions.iter().position(|it| it.values.is_none())?;
        Some(self.versions[deletion..].iter().any(|it| it.says(row)))
    }

    fn has_timed(&self, row: &Version) -> bool {
        self.versions
            .iter()
            .any(|it| it.created_time == row.created_time && it.says(row))
    }

    fn is_live(&self) -> bool {
        self.versions.last().is_some_and(|it| it.values.is_some())
    }

    fn next_like(&self, upload: u64, row: &Version) -> Option<Version> {
        let reached = self.cursor(upload).map(|it| it.order());
        let mut versions = self.versions.iter().copied();
        versions.find(|it| Some(it.order()) >= reached && it.says(row))
    }

    fn cursor(&self, upload: u64) -> Option<Version> {
        self.cursors.iter().find(|it| it.0 == upload).map(|it| it.1)
    }

    fn set_cursor(&mut self, upload: u64, version: Version) {
        if self.versions.len() > 1 {
            self.cursors.retain(|it| it.0 != upload);
            self.cursors.push((upload, version));
            self.cursors
                .drain(..self.cursors.len().saturating_sub(CURSORS_MAX));
        }
    }

    fn take_waiting(&mut self, upload: u64) -> Option<WaitingDeletion> {
        self.waiting.iter_mut().for_each(|it| it.is_continued = true);
        self.waiting.extract_if(.., |it| it.upload == upload).next()
    }

    fn delete_before(&mut self, deletion: WaitingDeletion, row: &Version) {
        if self.is_live() {
            self.append(Version {
                event_time: deletion.event_time,
                created_time: deletion.event_time,
                values: None,
                ..*row
            });
        }
    }

    fn append_uploaded(&mut self, upload: u64, row: Version) -> Fate {
        let added = self.append(row);
        self.set_cursor(upload, added);
        Fate::Stored
    }

    /// Makes a row the current version.
    fn append(&mut self, mut row: Version) -> Version {
        if let Some(current) = self.versions.last() {
            row.created_time = row.created_time.max(current.created_time);
        }
        self.insert(row);
        row
    }

    fn insert(&mut self, row: Version) {
        self.versions.push(row);
        self.versions.sort_by_key(Version::order);
    }
}

impl Version {
    fn of(report: &Report, kept: Option<usize>, position: Position) -> Self {
        let mut values = [Some(report.amount), report.label];
        if let Some(kept) = kept {
            values[kept] = None;
        }
        Self {
            event_time: report.event_time,
            created_time: report.created(),
            position,
            values: (!report.is_deletion).then_some(values),
            kept,
        }
    }

    const fn order(&self) -> (i64, Position, bool) {
        (self.created_time, self.position, self.values.is_some())
    }

    /// Whether both are deletions, or write the same values at the same event time.
    fn says(&self, other: &Self) -> bool {
        let is_alike = self.event_time == other.event_time && self.kept == other.kept;
        self.values == other.values && (self.values.is_none() || is_alike)
    }
}

/// The last of some rows, with the values that it keeps from those before it.
fn merge(rows: impl Iterator<Item = Version>) -> Option<Version> {
    rows.reduce(|previous, mut row| {
        if let (Some(kept), Some(values)) = (row.kept, &mut row.values) {
            values[kept] = previous.values.and_then(|it| it[kept]);
        }
        row
    })
}

const fn event_id(report: &Report) -> EventId {
    (report.card, report.payment)
}

fn author(push: &Push, letter: Option<Letter>) -> Author {
    match letter.map_or(push.producer, |it| it.producer) {
        _ if push.is_recorded => Author::Prediction,
        Some(producer) => Author::Named(producer),
        None => Author::Unknown,
    }
}
