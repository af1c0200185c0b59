//! A reference model of pushed rows and flushed drift counters.
//!
//! A [`Ledger`] is either read from a state or replayed from the requests without tiles, and the two must match. Amounts are
//! small integers, so their sums are exact in any order.

use std::collections::BTreeMap;
use std::fmt::{self, Debug, Display};
use std::ops::ControlFlow;
use std::sync::LazyLock;

use anyhow::Context as _;
use covey_plan::invariants::violations;
use covey_state::catalog::InstalledView;
use covey_state::catalog::window::{Aggregate, Function, Hop};
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::id::ViewId;
use covey_state::monitoring::monitor::WindowCounts;
use covey_state::rows::history::HistoryEntry;
use covey_state::rows::read::{AsOf, ReadTime, aggregates};
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::topology::split::Shard;
use covey_state::{Command, Key, MemoryState, Record, Row, StateReader, Timestamp, Value};

use crate::splits::{BITS_MAX, slot_of};

/// The view that rows are pushed to.
pub(crate) const VIEW: ViewId = ViewId::new(1);

/// Its only schema version.
pub(crate) const SCHEMA_VERSION: u32 = 1;

/// The keys of its rows, which the first group keeps in every split.
pub(crate) static KEYS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let kept = Shard {
        bits: BITS_MAX,
        residue: 0,
    };
    let keys = (0..u16::MAX).map(|number| format!("ash-{number}"));
    keys.filter(|key| kept.contains(slot_of(key))).take(3).collect()
});

/// The (length, hop) of its windows, one for each hop size.
pub(crate) const WINDOWS: [(i64, i64); 3] = [(HOUR, 5 * MINUTE), (DAY, HOUR), (20 * DAY, DAY)];

/// Event times are in `0..EVENTS_END`.
pub(crate) const EVENTS_END: i64 = 2 * DAY;

/// Timestamps at which windows are read: after all rows, and in the middle of a hop of each kind.
const READ_TIMES: [i64; 3] = [EVENTS_END, DAY + 5 * HOUR + 17 * MINUTE, 11 * HOUR + 3 * MINUTE];

/// The aggregates over a window of this length.
pub(crate) fn window_aggregates(window_micros: i64) -> [Aggregate; 2] {
    [Function::Count, Function::Sum].map(|function| Aggregate::new("amount", function, window_micros))
}

/// A pushed row. All pushed rows are distinct.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Fact {
    /// Its entity.
    pub key: String,
    /// Its event time in microseconds.
    pub at: i64,
    /// Its only value.
    pub amount: i64,
}

/// Counts keyed by window and counter name. Zeros are omitted.
pub type Counters = BTreeMap<String, u64>;

/// A delta of drift counters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flush {
    /// The source node.
    pub node: u64,
    /// The node's incarnation and the flush's sequence number. Both are monotonic.
    pub mark: (u64, u64),
    /// The increments.
    pub counters: Counters,
}

/// The countable payload of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Counts {
    /// Rows of the view.
    Rows(Vec<Fact>),
    /// Drift counters.
    Flush(Flush),
}

impl Counts {
    /// Extracts the payload of a push or flush command.
    pub(crate) fn from_command(command: &Command) -> Option<Self> {
        match command {
            Command::PushRows { .. } => pushed_facts(command, VIEW).map(Self::Rows),
            Command::FlushDrift {
                source,
                sequence,
                windows,
                ..
            } => {
                let mut counters = Counters::new();
                for (version, start, counts) in windows {
                    flatten(&format!("{version}@{}", start.micros()), counts, &mut counters);
                }
                Some(Self::Flush(Flush {
                    node: source.node.get(),
                    mark: (source.incarnation, *sequence),
                    counters,
                }))
            }
            _ => None,
        }
    }
}

/// The counts of a state, or of a recount.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Ledger {
    /// The number of occurrences of each row in the history.
    pub rows: BTreeMap<Fact, u64>,
    /// The values of the windows; zeros are omitted.
    pub windows: BTreeMap<String, i64>,
    /// The drift counters.
    pub counters: Counters,
    /// The invariants that the state violates.
    pub broken: Vec<String>,
}

impl Ledger {
    /// Reads the counts of a state: the history row by row, windows through the normal read path, drift windows as stored.
    pub(crate) fn read(view: &dyn StateReader) -> anyhow::Result<Self> {
        let state = load_state(view)?;
        let mut ledger = Self {
            broken: violations(&state).iter().map(ToString::to_string).collect(),
            ..Self::default()
        };
        for (key, record) in state.entries() {
            match (key, record) {
                (Key::History(entity, VIEW, _), record) => {
                    for row in HistoryEntry::of(record)?.rows()? {
                        *ledger.rows.entry(fact(entity, &row)?).or_default() += 1;
                    }
                }
                (Key::DriftWindow(_, start, version), Record::DriftWindow(window)) => {
                    let name = format!("{version}@{}", start.micros());
                    flatten(&name, &window.counts, &mut ledger.counters);
                }
                (_, _) => {}
            }
        }
        if let Some(Record::View(installed)) = view.get(&Key::Schema(VIEW, SCHEMA_VERSION))? {
            ledger.read_windows(view, &installed)?;
        }
        Ok(ledger)
    }

    fn read_windows(&mut self, view: &dyn StateReader, installed: &InstalledView) -> anyhow::Result<()> {
        let indices: Vec<usize> = (0..installed.definition.aggregates.len()).collect();
        for (key, at) in read_points() {
            let as_of = AsOf {
                read_time: ReadTime::Before(Timestamp::from_micros(at)),
                through: None,
            };
            let values = aggregates(view, installed, &EntityKey::text(key), as_of, &indices)?;
            for (value, aggregate) in values.iter().zip(&installed.definition.aggregates) {
                #[allow(clippy::cast_possible_truncation, reason = "sums are small integers")]
                let number = value.as_number().context("counts and sums are numbers")? as i64;
                self.record_window(key, at, &aggregate.name(), number);
            }
        }
        Ok(())
    }

    /// Adds a row of a request.
    pub(crate) fn add_row(&mut self, fact: &Fact) {
        *self.rows.entry(fact.clone()).or_default() += 1;
    }

    /// Adds a delta of drift counters.
    pub(crate) fn add_counters(&mut self, counters: &Counters) {
        for (name, number) in counters {
            *self.counters.entry(name.clone()).or_default() += number;
        }
    }

    /// Computes each window from the rows that are in it.
    pub(crate) fn count_windows(&mut self) {
        for (key, at) in read_points() {
            for (length, hop) in WINDOWS {
                let tail = Timestamp::from_micros(at - length).floor_to(hop).micros();
                let inside = self
                    .rows
                    .iter()
                    .filter(|(fact, _)| fact.key == key && fact.at >= tail && fact.at < at);
                let mut count = 0;
                let mut sum = 0;
                for (fact, times) in inside {
                    let times = i64::try_from(*times).unwrap_or(i64::MAX);
                    count += times;
                    sum += times * fact.amount;
                }
                let [counts, sums] = window_aggregates(length).map(|one| one.name());
                self.record_window(key, at, &counts, count);
                self.record_window(key, at, &sums, sum);
            }
        }
    }

    fn record_window(&mut self, key: &str, at: i64, aggregate: &str, number: i64) {
        if number != 0 {
            self.windows
                .insert(format!("{aggregate} of {key} at {at}"), number);
        }
    }

    /// Describes the first difference from what was expected.
    pub(crate) fn difference(&self, expected: &Self) -> Option<String> {
        first_difference("row", &self.rows, &expected.rows)
            .or_else(|| first_difference("drift counter", &self.counters, &expected.counters))
            .or_else(|| first_difference("window", &self.windows, &expected.windows))
            .or_else(|| self.broken.first().cloned())
    }
}

/// Prints only a summary, to keep trace lines short.
impl Debug for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = format!("{:?} {:?} {:?}", self.rows, self.windows, self.counters);
        f.debug_struct("Ledger")
            .field("rows", &self.rows.len())
            .field("counters", &self.counters.len())
            .field("sum", &crc32c::crc32c(text.as_bytes()))
            .field("broken", &self.broken)
            .finish()
    }
}

/// The rows of a command that pushes to this view.
pub(crate) fn pushed_facts(command: &Command, target: ViewId) -> Option<Vec<Fact>> {
    let Command::PushRows { view, rows, .. } = command else {
        return None;
    };
    let facts = rows.iter().map(|row| match (&row.key[..], &row.values[..]) {
        ([Value::String(key)], [Value::Int64(amount)]) if *view == target => Some(Fact {
            key: key.clone(),
            at: row.event_time.micros(),
            amount: *amount,
        }),
        _ => None,
    });
    facts.collect()
}

/// Loads a group's entire state into memory.
pub(crate) fn load_state(view: &dyn StateReader) -> anyhow::Result<MemoryState> {
    let min_entity = EntityKey(Vec::new());
    let min_view = ViewId::new(0);
    let tables = [
        Key::Clock,
        Key::Latest(min_entity.clone(), min_view),
        Key::history_from(min_entity.clone(), min_view, Timestamp::MAX),
        Key::Tile(min_entity, min_view, Hop::FiveMinutes, Timestamp::MIN),
    ];
    let mut entries = Vec::new();
    for first in &tables {
        view.scan(first, &mut |key, record| {
            entries.push((key, record));
            ControlFlow::Continue(())
        })?;
    }
    Ok(entries.into_iter().collect())
}

/// The (key, timestamp) pairs at which windows are read.
fn read_points() -> impl Iterator<Item = (&'static str, i64)> {
    KEYS.iter()
        .flat_map(|key| READ_TIMES.map(|at| (key.as_str(), at)))
}

/// Decodes a stored row.
pub(crate) fn fact(entity: &EntityKey, row: &Row) -> anyhow::Result<Fact> {
    match (&entity.0[..], &row.values[..]) {
        ([KeyPart::String(key)], [Value::Int64(amount)]) => Ok(Fact {
            key: key.clone(),
            at: row.event_time.micros(),
            amount: *amount,
        }),
        _ => anyhow::bail!("unexpected row for {entity}: {row:?}"),
    }
}

fn flatten(window: &str, counts: &WindowCounts, into: &mut Counters) {
    let mut add = |counter: String, number: u64| {
        if number > 0 {
            *into.entry(format!("{window} {counter}")).or_default() += number;
        }
    };
    add("rows".to_owned(), counts.rows);
    for (index, feature) in counts.features.iter().enumerate() {
        for (bin, number) in feature.bins.iter().enumerate() {
            add(format!("feature {index} bin {bin}"), *number);
        }
        for (name, number) in &feature.named {
            add(format!("feature {index} named {name}"), *number);
        }
        add(format!("feature {index} missing"), feature.missing);
        add(format!("feature {index} other"), feature.other);
    }
}

fn first_difference<K: Ord + Debug, V: PartialEq + Copy + Default + Display>(
    what: &str,
    actual: &BTreeMap<K, V>,
    expected: &BTreeMap<K, V>,
) -> Option<String> {
    let mut keys = actual.keys().chain(expected.keys());
    let key = keys.find(|key| actual.get(key) != expected.get(key))?;
    let [actual, expected] = [actual, expected].map(|numbers| numbers.get(key).copied().unwrap_or_default());
    Some(format!("{what} {key:?} is {actual} instead of {expected}"))
}
