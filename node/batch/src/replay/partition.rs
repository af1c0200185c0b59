//! What a replay has found in one part of the log. It is stored as a file, which the job's checkpoint lists.
//!
//! Invariant: tallies add up, so a report does not depend on where a job was interrupted.

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::error::Failure;
use covey_state::{Timestamp, Value};
use minicbor::{Decode, Encode};

/// The most pairs of decisions.
const TRANSITIONS_MAX: usize = 1_000;
/// A segment column with more values is not reported, if the user has chosen it.
const SEGMENTS_MAX: usize = 10_000;
/// The same for a column that the server has chosen.
const DEFAULT_SEGMENTS_MAX: usize = 100;

/// The day, flush and ordinal of a record of the log.
pub(super) type Position = (Timestamp, u64, u32);
/// The counts by the decision before and after.
pub(super) type Transitions = BTreeMap<(String, String), Cell>;

#[derive(Debug, Default, Encode, Decode)]
pub(super) struct Partition {
    /// Its first record; `None` for the start of the period.
    #[n(0)]
    pub(super) start: Option<Position>,
    /// The first record of the next partition; `None` for the last partition.
    #[n(1)]
    pub(super) end: Option<Position>,
    #[n(2)]
    pub(super) tally: Tally,
    /// The rows of the result. Each begins with its ID and its event time.
    #[n(3)]
    pub(super) rows: Vec<Vec<Value>>,
    #[n(4)]
    pub(super) labeled: Vec<Labeled>,
}

#[derive(Debug, Default, Encode, Decode)]
pub(super) struct Tally {
    /// The logged decisions, including the skipped ones.
    #[n(0)]
    pub(super) logged: u64,
    /// The event times of the first and the last replayed decision.
    #[n(1)]
    pub(super) span: Option<(Timestamp, Timestamp)>,
    /// The transitions with each threshold.
    #[n(2)]
    pub(super) outcomes: Vec<Transitions>,
    /// For each segment column, the decisions and changes by value; `None` once it has too many values.
    #[n(3)]
    pub(super) segments: Vec<Option<BTreeMap<String, (u64, u64)>>>,
    #[n(4)]
    pub(super) features: BTreeMap<String, FeatureCount>,
    /// The skipped decisions by reason.
    #[n(5)]
    pub(super) skipped: BTreeMap<String, u64>,
    #[n(6)]
    pub(super) changed_reasons: u64,
    /// The decisions for which the current definition has another result than the log.
    #[n(7)]
    pub(super) unlike_logged: u64,
    /// The decisions whose computed features come from a view that has changed its history since.
    #[n(8)]
    pub(super) hindsight: u64,
    /// The decisions whose version is replaced by the current one.
    #[n(9)]
    pub(super) other_version: u64,
    /// The logged decisions in the period of [`covey_state::jobs::replay::Traffic`].
    #[n(10)]
    pub(super) counted: u64,
    /// The expected number of decisions that `log_sample` has left out.
    #[n(11)]
    pub(super) sampled_out: f64,
    /// The decisions that do not get the default label.
    #[n(12)]
    pub(super) unobserved: u64,
    /// Whether a label is neither 0 nor 1.
    #[n(13)]
    pub(super) has_other_labels: bool,
    /// The streams and views of the computed features whose rows may lack a created time.
    #[n(14)]
    pub(super) undated: BTreeSet<String>,
    /// For each other output on both sides, except lists, the unchanged decisions in which it differs.
    #[n(15)]
    pub(super) other_outputs: BTreeMap<String, u64>,
}

/// The decisions of one transition.
#[derive(Debug, Clone, Default, Encode, Decode)]
pub(super) struct Cell {
    #[n(0)]
    pub(super) is_changed: bool,
    #[n(1)]
    pub(super) decisions: u64,
    #[n(2)]
    pub(super) labeled: u64,
    #[n(3)]
    pub(super) positives: u64,
    /// Those whose cost is known on both sides.
    #[n(4)]
    pub(super) costed: u64,
    /// Their total cost before and after.
    #[n(5)]
    pub(super) cost: (f64, f64),
    /// The lowest and highest change in cost that the decisions without a label could add.
    #[n(6)]
    pub(super) unlabeled_change: (f64, f64),
}

/// The decisions in which a feature differs with today's data.
#[derive(Debug, Clone, Default, Encode, Decode)]
pub(super) struct FeatureCount {
    #[n(0)]
    pub(super) decisions: u64,
    #[n(1)]
    pub(super) changed: u64,
    #[n(2)]
    pub(super) views: BTreeSet<String>,
    #[n(3)]
    pub(super) span: Option<(Timestamp, Timestamp)>,
}

/// A mature decision with a label. Each pair has the values before and after.
#[derive(Debug, Clone, Encode, Decode)]
pub(super) struct Labeled {
    /// A class index or a number.
    #[n(0)]
    pub(super) label: f64,
    #[n(1)]
    pub(super) scores: (f64, f64),
    /// The hashes of the decisions' texts.
    #[n(2)]
    pub(super) decisions: (u64, u64),
    #[n(3)]
    pub(super) costs: Option<(f64, f64)>,
    /// The hashes of its first two join keys.
    #[n(4)]
    pub(super) entities: [u64; 2],
    #[n(5)]
    pub(super) at: Timestamp,
    /// The hash of its ID, by which it is sampled.
    #[n(6)]
    pub(super) id: u64,
}

impl Partition {
    pub(super) fn from_bytes(bytes: &[u8]) -> Result<Self, Failure> {
        minicbor::decode(bytes).map_err(|error| Failure::internal("reading a part of the replay", error))
    }

    pub(super) fn to_bytes(&self) -> Vec<u8> {
        minicbor::to_vec(self).expect("writing to a Vec cannot fail")
    }
}

impl Tally {
    /// Adds a tally with the same thresholds and segment columns, which are the server's choice if `has_default_segments`.
    pub(super) fn merge(&mut self, other: Self, has_default_segments: bool) -> Result<(), Failure> {
        self.logged += other.logged;
        self.undated.extend(other.undated);
        for (name, count) in other.other_outputs {
            *self.other_outputs.entry(name).or_default() += count;
        }
        widen(&mut self.span, other.span);
        self.outcomes
            .resize_with(self.outcomes.len().max(other.outcomes.len()), BTreeMap::new);
        for (sum, transitions) in self.outcomes.iter_mut().zip(other.outcomes) {
            for (pair, cell) in transitions {
                sum.entry(pair).or_default().merge(&cell);
            }
            check_transitions(sum.len())?;
        }
        let limit = if has_default_segments { DEFAULT_SEGMENTS_MAX } else { SEGMENTS_MAX };
        self.segments.resize(
            self.segments.len().max(other.segments.len()),
            Some(BTreeMap::new()),
        );
        for (sum, values) in self.segments.iter_mut().zip(other.segments) {
            *sum = sum
                .take()
                .zip(values)
                .map(add_segments)
                .filter(|it| it.len() <= limit);
        }
        for (name, count) in other.features {
            let sum = self.features.entry(name).or_default();
            sum.decisions += count.decisions;
            sum.changed += count.changed;
            sum.views.extend(count.views);
            widen(&mut sum.span, count.span);
        }
        for (reason, count) in other.skipped {
            *self.skipped.entry(reason).or_default() += count;
        }
        self.changed_reasons += other.changed_reasons;
        self.unlike_logged += other.unlike_logged;
        self.hindsight += other.hindsight;
        self.other_version += other.other_version;
        self.counted += other.counted;
        self.sampled_out += other.sampled_out;
        self.unobserved += other.unobserved;
        self.has_other_labels |= other.has_other_labels;
        Ok(())
    }
}

impl Cell {
    pub(super) fn merge(&mut self, other: &Self) {
        self.is_changed |= other.is_changed;
        self.decisions += other.decisions;
        self.labeled += other.labeled;
        self.positives += other.positives;
        self.costed += other.costed;
        self.cost.0 += other.cost.0;
        self.cost.1 += other.cost.1;
        self.unlabeled_change.0 += other.unlabeled_change.0;
        self.unlabeled_change.1 += other.unlabeled_change.1;
    }
}

/// Extends a span of time to include another.
pub(super) fn widen(span: &mut Option<(Timestamp, Timestamp)>, other: Option<(Timestamp, Timestamp)>) {
    if let Some((from, until)) = other {
        let (first, last) = span.unwrap_or((from, until));
        *span = Some((first.min(from), last.max(until)));
    }
}

/// Rejects a decision with too many values for a table.
pub(super) fn check_transitions(count: usize) -> Result<(), Failure> {
    if count <= TRANSITIONS_MAX {
        return Ok(());
    }
    let reason =
        format!("it has more than {TRANSITIONS_MAX} pairs of values; name an output with fewer values");
    Err(Failure::invalid("decision", reason))
}

type Segments = BTreeMap<String, (u64, u64)>;

fn add_segments((mut sum, other): (Segments, Segments)) -> Segments {
    for (value, (decisions, changed)) in other {
        let counts = sum.entry(value).or_default();
        counts.0 += decisions;
        counts.1 += changed;
    }
    sum
}
