//! Search queries: filter conditions and sort order.

use crate::like::like;
use covey_state::registry::tracking::{MetricValue, RunKind};

/// A column to filter or sort runs by.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Column {
    /// The newest value of a metric.
    Metric(String),
    /// A parameter.
    Param(String),
    Tag(String),
    /// A built-in attribute.
    Attribute(Attribute),
    /// A field of its input datasets; any one of them may match.
    Dataset(DatasetField),
}

/// A built-in run attribute. Times are numbers: microseconds since 1970.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Attribute {
    /// Its id: a string.
    Id,
    /// Its name: a string.
    Name,
    /// Its user: a string.
    User,
    /// Its status, as in [`covey_state::registry::tracking::RunStatus::name`].
    Status,
    /// The run that logged this model: a string.
    Source,
    /// The model type: a string.
    ModelType,
    /// When it began.
    Started,
    /// When it ended.
    Ended,
    /// When it was created.
    Created,
    /// When it was last updated.
    Updated,
}

/// A string field of a dataset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DatasetField {
    Name,
    /// Its version digest.
    Digest,
    /// What it was used for.
    Context,
}

/// A numeric comparison operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// `<`
    Less,
    /// `<=`
    AtMost,
    /// `=`
    Equal,
    /// `!=`
    Unequal,
    /// `>=`
    AtLeast,
    /// `>`
    More,
}

/// A predicate on a value. A missing value matches only [`ValuePredicate::Missing`]; strings never match numeric predicates, and vice
/// versa.
#[derive(Debug, Clone, PartialEq)]
pub enum ValuePredicate {
    /// A comparison with a number. NaN differs from every number.
    Number(Comparison, f64),
    /// Equals this string.
    Is(String),
    /// Differs from this string.
    IsNot(String),
    /// Matches a pattern, where `%` matches any characters and `_` exactly one.
    Like {
        pattern: String,
        /// Whether matching is case-insensitive.
        any_case: bool,
    },
    /// The string is one of these.
    OneOf(Vec<String>),
    NoneOf(Vec<String>),
    /// There is no value.
    Missing,
    /// There is a value.
    Present,
}

impl ValuePredicate {
    pub fn matches_number(&self, number: f64) -> bool {
        match self {
            Self::Number(comparison, operand) => match comparison {
                Comparison::Less => number < *operand,
                Comparison::AtMost => number <= *operand,
                Comparison::Equal => MetricValue::new(number) == MetricValue::new(*operand),
                Comparison::Unequal => MetricValue::new(number) != MetricValue::new(*operand),
                Comparison::AtLeast => number >= *operand,
                Comparison::More => number > *operand,
            },
            Self::Present => true,
            Self::Is(_)
            | Self::IsNot(_)
            | Self::Like { .. }
            | Self::OneOf(_)
            | Self::NoneOf(_)
            | Self::Missing => false,
        }
    }

    pub fn matches_string(&self, text: &str) -> bool {
        match self {
            Self::Is(expected) => text == expected,
            Self::IsNot(other) => text != other,
            Self::Like {
                pattern,
                any_case: ignore_case,
            } => {
                if *ignore_case {
                    like(&pattern.to_lowercase(), &text.to_lowercase())
                } else {
                    like(pattern, text)
                }
            }
            Self::OneOf(expected) => expected.iter().any(|expected| expected == text),
            Self::NoneOf(others) => others.iter().all(|other| other != text),
            Self::Present => true,
            Self::Number(..) | Self::Missing => false,
        }
    }
}

/// A search condition. A run must match all of a search's conditions.
#[derive(Debug, Clone, PartialEq)]
pub struct Condition {
    /// The column to test.
    pub column: Column,
    /// The predicate.
    pub test: ValuePredicate,
}

/// One column to sort by. Runs without a value, or with NaN, come last in both directions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    pub column: Column,
    /// From the largest value to the smallest.
    pub descending: bool,
}

/// Filters runs by deletion state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Lifecycle {
    /// Those that are not deleted.
    #[default]
    Active,
    /// Only deleted ones.
    Deleted,
    /// All.
    Any,
}

impl Lifecycle {
    /// Whether it includes runs with this deletion state.
    pub const fn includes(self, is_deleted: bool) -> bool {
        match self {
            Self::Active => !is_deleted,
            Self::Deleted => is_deleted,
            Self::Any => true,
        }
    }
}

/// A run search across experiments. Ties are sorted by start time, newest first, then by id.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Search {
    /// Runs or models.
    pub kind: RunKind,
    /// The experiment ids.
    pub experiments: Vec<u64>,
    /// All of these have to be met.
    pub conditions: Vec<Condition>,
    /// The sort columns, most significant first.
    pub order: Vec<Order>,
    /// The deletion state filter.
    pub lifecycle: Lifecycle,
}

impl Search {
    /// Whether results are sorted only by start time, newest first.
    pub(super) fn is_newest_first(&self) -> bool {
        let newest = Order {
            column: Column::Attribute(Attribute::Started),
            descending: true,
        };
        self.order.is_empty() || self.order == [newest]
    }
}
