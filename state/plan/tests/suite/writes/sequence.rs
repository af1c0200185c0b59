//! Generates sequences of writes from few distinct values, so that rows often repeat and correct each other.
//!
//! The pinned digests depend on every random choice here. Add a new kind of sequence instead of changing one.

/// The number of entities.
pub(super) const CARDS: u64 = 2;
/// A larger amount makes a row invalid.
pub(super) const AMOUNT_MAX: i64 = 100;
/// Times are microseconds since the start of the test.
const HOUR: i64 = 3_600_000_000;
const PAYMENTS: u64 = 2;

/// `SplitMix64`. A library's generator could change with its version.
pub(super) struct Random(u64);

/// The kind of view.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// It has no event key.
    Keyless,
    /// The payment is its event key.
    Keyed,
    /// Likewise, in a forwarding stream. Its responses list known events.
    Forwarded,
    /// It stores a stream. Each card is one event.
    Stream,
    /// It is derived from a stream of payments.
    Derived,
}

/// One row. Its values are the payment, an amount and a label.
#[derive(Debug, Clone, Copy)]
pub(super) struct Report {
    pub(super) card: u64,
    pub(super) payment: i64,
    pub(super) event_time: i64,
    pub(super) created_time: Option<i64>,
    pub(super) amount: i64,
    pub(super) label: Option<i64>,
    pub(super) is_deletion: bool,
    /// Whether the node could not convert it.
    pub(super) is_faulty: bool,
    /// Its copy number, or 0.
    pub(super) copy: u32,
    /// The value of the columns that later schema versions add.
    pub(super) added: Option<i64>,
}

/// Where rows come from.
#[derive(Debug, Clone)]
pub(super) enum Route {
    Rows,
    Columns,
    File,
    Partition,
    /// With one dead letter per row.
    Replay(Vec<Letter>),
}

/// A dead letter.
#[derive(Debug, Clone, Copy)]
pub(super) struct Letter {
    pub(super) id: u64,
    /// The log index at which it was rejected; `None` if that was in another group.
    pub(super) rejected_at: Option<u64>,
    pub(super) producer: Option<u64>,
}

/// A command's part in an upload of several commands.
#[derive(Debug, Clone, Copy)]
pub(super) struct UploadPart {
    pub(super) id: u64,
    pub(super) deferral: Deferral,
}

/// The numbers identify the deferring request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Deferral {
    Never,
    Allow(u64),
    Conclude(u64),
}

#[derive(Debug, Clone)]
pub(super) struct Push {
    pub(super) route: Route,
    pub(super) reports: Vec<Report>,
    pub(super) producer: Option<u64>,
    pub(super) is_recorded: bool,
    pub(super) upload: Option<UploadPart>,
    /// For a partial update, the value that it omits: 0 for the amount, 1 for the label.
    pub(super) kept: Option<usize>,
    /// Version 2 has one more column, and version 3 has two.
    pub(super) schema_version: u32,
    /// The position of an added column that the client did not send.
    pub(super) unsent: Option<usize>,
}

/// A payment as one card takes it from a state of the stream.
#[derive(Debug, Clone)]
pub(super) struct Derivation {
    /// A later state has a larger number.
    pub(super) state: u64,
    /// One per created time, oldest first.
    pub(super) versions: Vec<Report>,
}

#[derive(Debug, Clone)]
pub(super) enum Step {
    Push(Push),
    Derive(Vec<Derivation>),
    /// Installs the next schema version.
    AddColumn,
    /// Advances the clock by two days.
    Wait,
    /// Puts the first card on the suppression list.
    Suppress {
        is_only_for_sources: bool,
    },
}

pub(super) struct Sequence {
    pub(super) shape: Shape,
    pub(super) has_retention: bool,
    pub(super) requires_amount: bool,
    pub(super) steps: Vec<Step>,
}

struct Generator {
    random: Random,
    shape: Shape,
    is_regular: bool,
    has_partial_updates: bool,
    /// For a derived view, the versions of each payment in the order in which the stream received them.
    stream: Vec<Vec<Report>>,
}

impl Random {
    pub(super) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(super) const fn below(&mut self, limit: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let bits = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (bits ^ (bits >> 31)) % limit
    }

    pub(super) const fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// A time at, just after or between those of the rows.
    pub(super) fn read_time(&mut self) -> i64 {
        self.pick(&[0, 0, 0, -7, -8, -9, -10, -28, -29, -30]) * HOUR + self.pick(&[0, 1, 2])
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}

impl Report {
    /// A missing created time is sent as the event time.
    pub(super) fn created(&self) -> i64 {
        self.created_time.unwrap_or(self.event_time)
    }
}

impl Sequence {
    /// A sequence that the reference model covers.
    pub(super) fn regular(seed: u64) -> Self {
        let mut generator = Generator::new(seed);
        let length = 1 + generator.random.below(12);
        // The schema is entry 1 of the log.
        let steps = (0..length).map(|number| generator.write(number + 2)).collect();
        Self {
            shape: generator.shape,
            has_retention: false,
            requires_amount: false,
            steps,
        }
    }

    /// A sequence whose commands combine their fields freely.
    pub(super) fn irregular(seed: u64) -> Self {
        let mut generator = Generator::new(seed);
        generator.is_regular = false;
        let mut steps = Vec::new();
        let mut schema_version = 1;
        for number in 0..14 {
            let mut step = match generator.random.below(40) {
                0..6 if schema_version < 3 => Step::AddColumn,
                6 | 7 => Step::Wait,
                8 => Step::Suppress {
                    is_only_for_sources: generator.random.one_in(2),
                },
                _ => generator.write(number + 2),
            };
            match &mut step {
                Step::AddColumn => schema_version += 1,
                Step::Push(push) => generator.scramble(push, schema_version),
                Step::Derive(_) | Step::Wait | Step::Suppress { .. } => {}
            }
            steps.push(step);
        }
        Self {
            shape: generator.shape,
            has_retention: generator.random.one_in(2),
            requires_amount: generator.random.one_in(3),
            steps,
        }
    }
}

impl Generator {
    fn new(seed: u64) -> Self {
        use Shape::{Derived, Forwarded, Keyed, Keyless, Stream};
        let mut random = Random::new(seed);
        Self {
            shape: random.pick(&[Keyless, Keyless, Keyed, Forwarded, Forwarded, Stream, Derived]),
            is_regular: true,
            has_partial_updates: random.one_in(3),
            stream: vec![Vec::new(); PAYMENTS as usize],
            random,
        }
    }

    /// The write at this log index.
    fn write(&mut self, index: u64) -> Step {
        let is_misdirected = !self.is_regular && self.random.one_in(30);
        if (self.shape == Shape::Derived) == is_misdirected {
            Step::Push(self.push(index))
        } else {
            Step::Derive(self.derivations())
        }
    }

    fn report(&mut self) -> Report {
        let random = &mut self.random;
        let payment = random.pick(&[0, 0, 0, 1]);
        let payment = if self.shape == Shape::Stream { 0 } else { payment };
        let mut event_time = random.pick(&[-10, -10, -10, -30]) * HOUR;
        // The model does not predict the order of different events with equal times, if they have event keys.
        if self.is_regular && self.shape != Shape::Keyless {
            event_time += payment;
        }
        let delay = random.pick(&[0, HOUR, 2 * HOUR]);
        let has_deletions = self.shape != Shape::Keyless || random.one_in(10);
        Report {
            card: random.pick(&[0, 0, 0, 1]),
            payment,
            event_time,
            created_time: random.one_in(3).then_some(event_time + delay),
            amount: if random.one_in(20) { AMOUNT_MAX + 1 } else { random.pick(&[1, 1, 2, 4]) },
            label: random.one_in(6).then_some(1),
            is_deletion: random.one_in(4) && has_deletions,
            is_faulty: random.one_in(40),
            copy: 0,
            added: random.pick(&[None, Some(1)]),
        }
    }

    fn push(&mut self, index: u64) -> Push {
        let count = 1 + self.random.below(4);
        let mut push = Push {
            route: if self.random.one_in(2) { Route::Rows } else { Route::Columns },
            reports: (0..count).map(|_| self.report()).collect(),
            producer: None,
            is_recorded: false,
            upload: None,
            kept: None,
            schema_version: 1,
            unsent: None,
        };
        // The model does not predict when a replay meets the kept values of an event.
        let has_replays = !self.is_regular || !self.has_partial_updates || self.shape == Shape::Keyless;
        match self.random.below(12) {
            0 => push.is_recorded = true,
            1 => push.route = Route::File,
            2 | 3 => push.route = Route::Partition,
            4 | 5 if has_replays => self.replay(&mut push, index),
            6 | 7 => push.producer = Some(self.random.below(2)),
            8..11 => self.upload(&mut push),
            _ => {}
        }
        if self.has_partial_updates && self.random.one_in(2) {
            push.kept = Some(self.random.pick(&[0, 1]));
        }
        if !push.is_recorded && !self.random.one_in(3) {
            self.number_copies(&mut push);
        }
        push
    }

    fn number_copies(&mut self, push: &mut Push) {
        for report in &mut push.reports {
            report.copy = self.random.pick(&[0, 1, 1, 1, 2, 3]);
        }
    }

    fn upload(&mut self, push: &mut Push) {
        let id = self.random.below(2);
        let request = self.random.pick(&[id, id, 1 - id]);
        let allow = Deferral::Allow(request);
        let conclude = Deferral::Conclude(request);
        let deferral = self
            .random
            .pick(&[Deferral::Never, allow, allow, allow, conclude]);
        push.upload = Some(UploadPart { id, deferral });
    }

    fn replay(&mut self, push: &mut Push, index: u64) {
        if self.is_regular && self.shape != Shape::Keyless {
            // The model replays one row per event and command.
            push.reports.sort_by_key(|it| (it.card, it.payment));
            push.reports.dedup_by_key(|it| (it.card, it.payment));
        }
        let random = &mut self.random;
        let letter = |_| Letter {
            id: random.below(12),
            rejected_at: (!random.one_in(5)).then(|| random.below(index)),
            producer: random.pick(&[None, Some(0), Some(1)]),
        };
        push.route = Route::Replay(push.reports.iter().map(letter).collect());
    }

    /// Adds fields that do not belong to the push's origin, and picks a schema version up to `newest`.
    fn scramble(&mut self, push: &mut Push, newest: u32) {
        push.is_recorded |= self.random.one_in(8);
        if self.random.one_in(8) {
            self.upload(push);
        }
        if self.random.one_in(8) {
            self.number_copies(push);
        }
        if self.random.one_in(8) {
            push.producer = Some(self.random.below(2));
        }
        push.schema_version = if self.random.one_in(5) { 1 } else { newest };
        if push.schema_version > 1 && self.random.one_in(3) {
            push.unsent = Some(3 + self.random.below(u64::from(push.schema_version) - 1) as usize);
        }
    }

    /// Writes to the stream, and derives the current or an earlier state of each payment for one card.
    fn derivations(&mut self) -> Vec<Derivation> {
        let report = self.report();
        self.stream[report.payment as usize].push(report);
        let card = self.random.below(CARDS);
        let mut derivations = Vec::new();
        for received in self.stream.iter().filter(|it| !it.is_empty()) {
            let newest = received.len() as u64;
            let state = if self.random.one_in(3) { 1 + self.random.below(newest) } else { newest };
            let mut versions: Vec<Report> = received[..state as usize].iter().rev().copied().collect();
            versions.sort_by_key(Report::created);
            versions.dedup_by_key(|it| it.created());
            for version in &mut versions {
                version.is_deletion |= version.card != card;
                version.card = card;
            }
            derivations.push(Derivation { state, versions });
        }
        derivations
    }
}
