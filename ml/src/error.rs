//! The crate's error type. Every variant names the offending field and value.
//!
//! Errors describe invalid data or settings from the caller, never a broken invariant.

use crate::frame::ValueKind;

/// The result of every fallible function of this crate.
pub type Result<T> = std::result::Result<T, Error>;

/// An ML error. The same input produces the same message on every node.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub enum Error {
    /// A job names an algorithm that does not exist.
    #[error("`{name}` is not one of {known}")]
    UnknownAlgorithm {
        name: String,
        /// The supported algorithms.
        known: String,
    },
    /// A job sets a hyper-parameter that its algorithm does not have.
    #[error("{algorithm} has no parameter `{name}`")]
    UnknownParameter {
        algorithm: &'static str,
        /// The parameter.
        name: String,
    },
    /// A count is not an integer.
    #[error("{value} is not an integer")]
    NotInteger {
        /// The hyper-parameter.
        name: &'static str,
        value: f64,
    },
    /// A requested column is missing.
    #[error("column {name:?} is missing from the frame")]
    MissingColumn {
        /// The requested name.
        name: String,
    },
    /// A column has the wrong kind of values.
    #[error("column {name:?} must hold {expected} values but holds {actual} values")]
    ColumnKind {
        /// The column.
        name: String,
        /// The kind the reader needs.
        expected: ValueKind,
        /// The kind found.
        actual: ValueKind,
    },
    /// Two columns of a frame, or two features, have the same name.
    #[error("column {name:?} appears twice")]
    DuplicateColumn {
        /// The repeated name.
        name: String,
    },
    /// The columns of a frame differ in length, or two frames to be joined differ.
    #[error("column {name:?} has {actual} rows where {expected} are expected")]
    ColumnLength {
        /// The column.
        name: String,
        /// Rows expected.
        expected: usize,
        /// Rows found.
        actual: usize,
    },
    /// A row range extends past the end of a frame.
    #[error("row range {start}..{end} does not fit a frame of {rows} rows")]
    RowRange {
        /// First row.
        start: usize,
        /// One past the last row.
        end: usize,
        /// Number of rows in the frame.
        rows: usize,
    },
    /// A label or weight value is invalid.
    #[error("column {name:?} row {row} holds {value}: {expected}")]
    Value {
        /// The column.
        name: String,
        /// The zero-based row index within the partition.
        row: usize,
        /// The value found.
        value: f64,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// A setting is outside its range.
    #[error("{name} is {value}: {expected}")]
    Setting {
        /// The setting.
        name: &'static str,
        /// Its value as given.
        value: String,
        /// A description of the valid values.
        expected: &'static str,
    },
    /// A named limit was exceeded.
    #[error("{what} is {actual}, over the limit of {limit}")]
    Limit {
        /// The limited quantity.
        what: String,
        /// The count.
        actual: u64,
        limit: u64,
    },
    /// There is not enough data.
    #[error("{what}: {actual} found, at least {needed} needed")]
    TooFew {
        /// The counted quantity.
        what: &'static str,
        /// The count.
        actual: u64,
        /// The required minimum.
        needed: u64,
    },
    /// All labels are equal, but the algorithm has to separate two classes.
    #[error(
        "one class only: all {rows} rows have the label {label}, and {algorithm} needs both; train on more rows or a longer time range"
    )]
    OneClass {
        /// Rows with a label.
        rows: u64,
        /// The label that all of them have.
        label: String,
        algorithm: &'static str,
    },
    /// No feature has a value in any row.
    #[error(
        "none of its {rows} rows has a value for any feature; only feature values from before an example's time are used, so examples that \
         carry their own values need a later `timestamp`, or must pass them as request features"
    )]
    NoFeatureValues {
        /// Number of training rows.
        rows: u64,
    },
    /// A size mismatch.
    #[error("{what} has size {actual} where {expected} is expected")]
    Shape {
        /// The item with the wrong size.
        what: &'static str,
        /// Size expected.
        expected: usize,
        /// Size found.
        actual: usize,
    },
    /// A number that must be finite is not.
    #[error("{what} is not finite")]
    NotFinite {
        /// The name of the value.
        what: &'static str,
    },
    /// A partial result belongs to the wrong task.
    #[error("expected a partial result for task {expected}, got task {actual}")]
    UnexpectedPartial {
        /// The expected task.
        expected: &'static str,
        /// The task of the partial result.
        actual: &'static str,
    },
    /// A partial result was computed at another round's trial point.
    #[error("expected a partial result for round {expected}, got round {actual}")]
    StalePartial {
        /// The expected round.
        expected: u32,
        /// The round of the partial result.
        actual: u32,
    },
    /// An artifact is invalid.
    #[error("{what} cannot be read: {reason}")]
    Artifact {
        /// The kind of artifact.
        what: &'static str,
        /// Why it was rejected.
        reason: String,
    },
    /// A model has no exact explanations.
    #[error("the model cannot be explained: {reason}")]
    Unexplained {
        /// What is missing, or which part has no explanation.
        reason: String,
    },
    /// Disk I/O failed for rows or bins that do not fit in memory. This is the only error that may differ between nodes.
    #[error("cannot read or write rows on disk: {reason}")]
    Store {
        /// The underlying error.
        reason: String,
    },
    /// A library algorithm rejected the data.
    #[error("{algorithm} cannot be fitted: {reason}")]
    Fit {
        algorithm: &'static str,
        /// The error message of the library.
        reason: String,
    },
}
