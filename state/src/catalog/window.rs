//! Windows over event time: the aggregates, the hops that their tiles have, and the parts that a window is computed from.
//!
//! A window of length `w` as of `t` covers event times from `floor(t - w)` to `t`, where `floor` rounds down to the window's
//! step. This is Chronon's sawtooth window. With an offset `o`, it covers `floor(t - o - w)` to `floor(t - o)`. A [`Tumbling`] window
//! covers periods of a calendar instead.

pub mod condition;
mod tumbling;

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::time_span::{DAY, HOUR, MINUTE, SECOND, format_time_span};
use crate::value::DataType;
use crate::value::list::Element;

use self::condition::Condition;
pub use self::tumbling::Tumbling;

/// The shortest window that can be declared without a step.
pub const WINDOW_MICROS_MIN: i64 = MINUTE;
/// The longest monitoring window, and the longest aggregate window before cluster version 3.
pub const WINDOW_MICROS_MAX: i64 = 90 * DAY;
/// The longest aggregate window other than [`LIFETIME_MICROS`], and the largest offset: ten years.
pub const LONG_WINDOW_MICROS_MAX: i64 = 3_653 * DAY;
/// The length of a window over all of an entity's rows: 100,000 years, so that reads need no special case.
pub const LIFETIME_MICROS: i64 = 36_500_000 * DAY;
/// Maximum length of a list-valued aggregate.
pub const LIST_LENGTH_MAX: u16 = 100;
/// The longest decayed window with its step, in half-lives. Tiles depend on it, so it must never change.
pub const HALF_LIVES_MAX: i64 = 256;
/// The largest magnitude of a value whose variance is computed. The squares of as many values as a log can hold do not overflow.
pub const SQUARED_MAGNITUDE_MAX: f64 = 1e140;
/// The most dimensions of a vector whose sum or mean is computed. Each is a part of every tile.
pub const SUMMED_DIMENSION_MAX: u16 = 1_024;
/// The most components that a window keeps of its last vectors.
pub const KEPT_COMPONENTS_MAX: usize = 32_768;
/// The finest step of a window.
pub const STEP_MICROS_MIN: i64 = SECOND;
/// The column of a count of rows. Since cluster version 4.
pub const ALL_ROWS: &str = "*";
/// A window has at least this many of a [fitting step](Aggregate::fitting_step), unless that is one second.
const STEPS_PER_WINDOW: i64 = 12;

/// The width of a tile. The derived order is that of the stored keys, not of the widths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Hop {
    /// Five minutes, for windows under 12 hours.
    FiveMinutes,
    /// One hour, for windows of 12 hours to 12 days.
    Hour,
    /// One day, for longer windows.
    Day,
    /// Fifteen seconds, for the edges of a busy entity's windows; since cluster version 3.
    FifteenSeconds,
    /// One second, likewise.
    Second,
}

impl Hop {
    /// All widths. Each divides the one before it.
    pub const WIDEST_FIRST: [Self; 5] = [
        Self::Day,
        Self::Hour,
        Self::FiveMinutes,
        Self::FifteenSeconds,
        Self::Second,
    ];

    /// The width in microseconds.
    #[inline]
    pub const fn micros(self) -> i64 {
        match self {
            Self::FiveMinutes => 5 * MINUTE,
            Self::Hour => HOUR,
            Self::Day => DAY,
            Self::FifteenSeconds => 15 * SECOND,
            Self::Second => SECOND,
        }
    }
}

/// An aggregate function.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, Encode, Decode, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[cbor(index_only)]
pub enum Function {
    /// How many rows had a value.
    #[n(0)]
    Count,
    /// The exact sum, rounded once.
    #[n(1)]
    Sum,
    /// Sum divided by count; null when there is none.
    #[n(2)]
    Mean,
    /// The smallest value; null when there is none.
    #[n(3)]
    Min,
    /// The largest value; null when there is none.
    #[n(4)]
    Max,
    /// The newest value; null when there is none.
    #[n(5)]
    Last,
    /// The sample variance; null when there are fewer than two values.
    #[n(6)]
    Variance,
    /// The square root of the sample variance.
    #[n(7)]
    Stddev,
    /// The number of distinct values; see [`crate::rows::tile::Distinct`] for accuracy.
    #[n(8)]
    DistinctCount,
    /// The smallest value that a given fraction of the values does not exceed; null if there are none. See
    /// [`crate::rows::tile::QuantileSketch`] for accuracy.
    #[n(9)]
    Quantile,
    /// The values that are most frequent, as a list; see [`crate::rows::tile::Frequent`] for its limit.
    #[n(10)]
    TopK,
    /// The newest values as a list, the newest first.
    #[n(11)]
    LastN,
    /// The oldest value; null when there is none.
    #[n(12)]
    First,
    /// The seconds from the newest value's event time to the read time; null when there is no value.
    #[n(13)]
    TimeSinceLast,
    /// The same for the oldest value.
    #[n(14)]
    TimeSinceFirst,
    /// The oldest values as a list, the oldest first.
    #[n(15)]
    FirstN,
    /// The newest distinct values as a list, the newest first.
    #[n(16)]
    LastNDistinct,
    /// The share of the most frequent value; null when there is none.
    #[n(17)]
    TopShare,
    /// The sum of the values, each weighted by `2^-(age / half-life)`.
    #[n(18)]
    DecayedSum,
    /// The mean with the same weights; null when there is no value.
    #[n(19)]
    DecayedMean,
    /// The least-squares slope of the last values, per row; null when there are fewer than two.
    #[n(20)]
    Trend,
    /// The sample skewness; null when there are fewer than three values, or all are equal.
    #[n(21)]
    Skewness,
    /// The sample excess kurtosis; null when there are fewer than four values, or all are equal.
    #[n(22)]
    Kurtosis,
}

impl Function {
    /// The result type for a column of this type; see [`crate::rows::tile::Layout::value`].
    pub fn data_type(self, column: DataType) -> DataType {
        match self {
            Self::Count | Self::DistinctCount => DataType::Int64,
            Self::Sum | Self::Mean if self.summed_dimension(column) > 0 => column,
            Self::Sum
            | Self::Mean
            | Self::Min
            | Self::Max
            | Self::Last
            | Self::Variance
            | Self::Stddev
            | Self::Quantile
            | Self::TimeSinceLast
            | Self::TimeSinceFirst
            | Self::TopShare
            | Self::DecayedSum
            | Self::DecayedMean
            | Self::Trend
            | Self::Skewness
            | Self::Kurtosis => DataType::Float64,
            Self::First => column,
            Self::TopK | Self::LastN | Self::FirstN | Self::LastNDistinct => {
                Element::new(column).map_or(column, DataType::List)
            }
        }
    }

    /// The dimension of a column whose vectors it adds up by component; otherwise 0. Since cluster version 5.
    pub const fn summed_dimension(self, column: DataType) -> u16 {
        match (self, column) {
            (Self::Sum | Self::Mean, DataType::Vector(dimension)) => dimension,
            _ => 0,
        }
    }

    /// Whether it needs the sums of the values' first four powers.
    pub(crate) const fn reads_powers(self) -> bool {
        matches!(self, Self::Skewness | Self::Kurtosis)
    }

    /// Whether it accepts columns of this type.
    pub const fn accepts(self, data_type: DataType) -> bool {
        match self {
            Self::DistinctCount => true,
            _ if self.keeps_values() => Element::new(data_type).is_some(),
            _ => data_type.can_be_summed(),
        }
    }

    /// Whether it returns a list of up to [`Aggregate::count`] values.
    pub const fn yields_list(self) -> bool {
        matches!(
            self,
            Self::TopK | Self::LastN | Self::FirstN | Self::LastNDistinct
        )
    }

    /// Whether it weights values by [`Aggregate::half_life_micros`].
    pub const fn decays(self) -> bool {
        matches!(self, Self::DecayedSum | Self::DecayedMean)
    }

    /// Whether it can be limited to the [`Aggregate::last`] values.
    pub const fn takes_last(self) -> bool {
        let reads_newest = matches!(self, Self::Last | Self::TimeSinceLast);
        !(self.yields_list() || self.decays() || reads_newest || matches!(self, Self::TopShare))
    }

    /// Whether it needs only the oldest or the newest value with its event time. These need cluster version 3.
    pub(crate) const fn reads_one_value(self) -> bool {
        matches!(self, Self::First | Self::TimeSinceLast | Self::TimeSinceFirst)
    }

    /// Whether tiles hold some of the column's values unchanged.
    pub(crate) const fn keeps_values(self) -> bool {
        self.yields_list() || self.reads_one_value() || matches!(self, Self::TopShare)
    }

    /// Whether its result exposes values, rather than only their count or event time.
    pub const fn exposes_values(self) -> bool {
        !matches!(
            self,
            Self::Count | Self::DistinctCount | Self::TimeSinceLast | Self::TimeSinceFirst
        )
    }

    /// Whether release 0.1 supports it.
    const fn is_legacy(self) -> bool {
        matches!(
            self,
            Self::Count | Self::Sum | Self::Mean | Self::Min | Self::Max | Self::Last
        )
    }
}

impl fmt::Display for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Count => "count",
            Self::Sum => "sum",
            Self::Mean => "mean",
            Self::Min => "min",
            Self::Max => "max",
            Self::Last => "last",
            Self::Variance => "variance",
            Self::Stddev => "stddev",
            Self::DistinctCount => "distinct_count",
            Self::Quantile => "quantile",
            Self::TopK => "top_k",
            Self::LastN => "last_n",
            Self::First => "first",
            Self::TimeSinceLast => "time_since_last",
            Self::TimeSinceFirst => "time_since_first",
            Self::FirstN => "first_n",
            Self::LastNDistinct => "last_n_distinct",
            Self::TopShare => "top_share",
            Self::DecayedSum => "decayed_sum",
            Self::DecayedMean => "decayed_mean",
            Self::Trend => "trend",
            Self::Skewness => "skewness",
            Self::Kurtosis => "kurtosis",
        })
    }
}

/// One aggregate feature of a view.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub struct Aggregate {
    #[n(0)]
    pub column: String,
    #[n(1)]
    pub function: Function,
    /// The window's length in microseconds, or [`LIFETIME_MICROS`].
    #[n(2)]
    pub window_micros: i64,
    /// Only rows that meet all of these count.
    #[n(3)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub conditions: Vec<Condition>,
    /// The level of a [`Function::Quantile`] in thousandths; 0 for other functions.
    #[n(4)]
    #[cbor(skip_if = "is_zero")]
    #[serde(skip)]
    pub quantile_permille: u16,
    /// The granularity of the window's start, in microseconds; `None` for a whole tile.
    #[n(5)]
    #[serde(skip)]
    pub step_micros: Option<i64>,
    /// A custom feature name, instead of one derived from column, function and window.
    #[n(6)]
    #[serde(skip)]
    pub title: Option<String>,
    /// The maximum length of a list; 0 for other functions.
    #[n(7)]
    #[cbor(skip_if = "is_zero")]
    #[serde(skip)]
    pub count: u16,
    /// How long before the read time the window ends, in microseconds.
    #[n(8)]
    #[cbor(skip_if = "is_zero")]
    #[serde(skip)]
    pub offset_micros: i64,
    /// In a storage schema: the schema version since which its tile part keeps its position, but counts no rows.
    #[n(9)]
    #[serde(skip)]
    pub cleared_in: Option<u32>,
    /// If not 0, only this many of the window's newest values count. Since cluster version 5.
    #[n(10)]
    #[cbor(skip_if = "is_zero")]
    #[serde(skip)]
    pub last: u16,
    /// The half-life of a decayed function, in microseconds; 0 for other functions.
    #[n(11)]
    #[cbor(skip_if = "is_zero")]
    #[serde(skip)]
    pub half_life_micros: i64,
    /// The periods that it covers, instead of a length that ends at the read time. The length and the offset are then upper bounds.
    #[n(12)]
    #[serde(skip)]
    pub tumbling: Option<Box<Tumbling>>,
    /// See [`Function::summed_dimension`]. It is set when the view is stored, so that the parts of tiles depend on the aggregates alone.
    #[n(13)]
    #[cbor(skip_if = "is_zero")]
    #[serde(skip)]
    pub dimension: u16,
}

fn is_zero<T: Default + PartialEq>(number: &T) -> bool {
    *number == T::default()
}

impl Aggregate {
    /// An aggregate over all rows of a window.
    pub fn new(column: &str, function: Function, window_micros: i64) -> Self {
        Self {
            column: column.to_owned(),
            function,
            window_micros,
            conditions: Vec::new(),
            quantile_permille: 0,
            step_micros: None,
            cleared_in: None,
            title: None,
            count: 0,
            offset_micros: 0,
            last: 0,
            half_life_micros: 0,
            tumbling: None,
            dimension: 0,
        }
    }

    /// The same aggregate over periods of a calendar.
    #[must_use]
    pub fn over(self, tumbling: Tumbling) -> Self {
        Self {
            window_micros: tumbling.calendar.longest_micros(tumbling.periods),
            offset_micros: tumbling.calendar.longest_micros(tumbling.lag),
            tumbling: Some(Box::new(tumbling)),
            ..self
        }
    }

    /// The feature's name, for instance `delay_mean_3h`, `delay_p95_3h` or `units_sum_1d_offset_6d`.
    pub fn name(&self) -> String {
        if let Some(title) = &self.title {
            return title.clone();
        }
        let function = match (self.function, self.quantile_permille) {
            (Function::Quantile, permille) if permille % 10 == 0 => format!("p{}", permille / 10),
            (Function::Quantile, permille) => format!("p{}_{}", permille / 10, permille % 10),
            (Function::TopK, _) => format!("top{}", self.count),
            (Function::LastN, _) => format!("last{}", self.count),
            (Function::FirstN, _) => format!("first{}", self.count),
            (Function::LastNDistinct, _) => format!("last{}_distinct", self.count),
            (function, _) if function.decays() => {
                format!("{function}_{}", format_time_span(self.half_life_micros))
            }
            (function, _) => function.to_string(),
        };
        let function = match self.last {
            0 => function,
            last => format!("{function}_last{last}"),
        };
        let name = if self.counts_rows() {
            format!("{function}_{}", self.length())
        } else {
            format!("{}_{function}_{}", self.column, self.length())
        };
        match self.offset_micros {
            offset if offset == 0 || self.tumbling.is_some() => name,
            offset => format!("{name}_offset_{}", format_time_span(offset)),
        }
    }

    /// Whether it counts rows instead of a column's values.
    pub fn counts_rows(&self) -> bool {
        self.function == Function::Count && self.column == ALL_ROWS
    }

    /// A step for a window or offset that is no multiple of the default step; `None` if it needs none, or none fits.
    pub fn fitting_step(&self) -> Option<i64> {
        let hop = self.hop().micros();
        let fits = |step: &i64| {
            [hop, self.window_micros, self.offset_micros]
                .iter()
                .all(|it| it % step == 0)
        };
        if fits(&hop) || self.tumbling.is_some() {
            return None;
        }
        let largest = (self.window_micros / STEPS_PER_WINDOW).clamp(SECOND, hop);
        (1..=largest / SECOND)
            .rev()
            .map(|seconds| seconds * SECOND)
            .find(fits)
    }

    /// Whether it covers all of an entity's rows.
    pub const fn is_lifetime(&self) -> bool {
        self.window_micros == LIFETIME_MICROS
    }

    /// The window's length as it is declared.
    pub fn length(&self) -> String {
        if let Some(tumbling) = &self.tumbling {
            tumbling.name()
        } else if self.is_lifetime() {
            "lifetime".to_owned()
        } else {
            format_time_span(self.window_micros)
        }
    }

    /// Whether it has a function or a field that release 0.2 cannot decode, or is a lifetime window.
    pub(crate) const fn needs_v3(&self) -> bool {
        self.function.reads_one_value() || self.offset_micros != 0 || self.is_lifetime()
    }

    /// Whether it has a function or a field that release 0.4 cannot decode.
    pub(crate) const fn needs_v5(&self) -> bool {
        let is_new = matches!(
            self.function,
            Function::FirstN | Function::LastNDistinct | Function::TopShare | Function::Trend
        );
        let has_new_field =
            self.last != 0 || self.half_life_micros != 0 || self.tumbling.is_some() || self.dimension != 0;
        is_new || self.function.decays() || self.function.reads_powers() || has_new_field
    }

    /// How far before the read time it needs rows, in microseconds.
    pub const fn lookback_micros(&self) -> i64 {
        self.offset_micros + self.window_micros + self.hop().micros()
    }

    /// The last read time at which the window ends by `end`.
    pub fn latest_read(&self, end: Timestamp) -> Timestamp {
        match &self.tumbling {
            Some(tumbling) => tumbling.latest_read(end),
            None => end.plus_micros(self.offset_micros),
        }
    }

    /// Whether release 0.1 supports it.
    pub fn is_legacy(&self) -> bool {
        let is_plain = self.conditions.is_empty() && self.step_micros.is_none() && self.title.is_none();
        self.function.is_legacy() && is_plain
    }

    /// Whether a condition compares at float32 precision; see [`Condition::rounded`].
    pub fn is_rounded(&self) -> bool {
        self.conditions
            .iter()
            .any(|condition| condition.rounded.is_some())
    }

    /// Its default step, which is the width of its tiles before cluster version 3.
    pub const fn hop(&self) -> Hop {
        if self.window_micros >= 12 * DAY {
            Hop::Day
        } else if self.window_micros >= 12 * HOUR {
            Hop::Hour
        } else {
            Hop::FiveMinutes
        }
    }

    /// The granularity of the window's boundaries, in microseconds.
    pub fn step(&self) -> i64 {
        self.step_micros.unwrap_or(self.hop().micros())
    }

    /// The event times of the window as of `at`.
    #[inline]
    pub fn span(&self, at: Timestamp) -> Span {
        self.span_with(at, |time| time.floor_to(self.step()))
    }

    /// Like [`Self::span`], given a function that rounds down to the window's step.
    #[inline(always)]
    pub(crate) fn span_with(&self, at: Timestamp, floor: impl Fn(Timestamp) -> Timestamp) -> Span {
        if let Some(tumbling) = &self.tumbling {
            return tumbling.span(at);
        }
        let end = at.plus_micros(-self.offset_micros);
        Span {
            tail: floor(end.plus_micros(-self.window_micros)),
            end: (self.offset_micros > 0).then(|| floor(end)),
        }
    }
}

/// The event times of a window.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Span {
    /// The window's start, a multiple of its step.
    pub tail: Timestamp,
    /// The exclusive end of a window with an offset, also a multiple of its step. Other windows end at the read time.
    pub end: Option<Timestamp>,
}
