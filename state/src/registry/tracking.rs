//! Experiments and their runs: parameters, tags, metrics with their history, datasets, models and files.
//!
//! Experiments live in the control group. A run lives in the data group that its id hashes to, with each part under its own key
//! to keep writes small. A logged model that is not yet registered is stored like a run: see [`RunKind`].
//!
//! Invariants: parameters are write-once; metric points are deduplicated; a metric's latest point is the one with the largest
//! step, then time, then value.

mod command;
mod experiment;
mod index;
mod number;
mod read;
mod run;

pub use self::command::{Batch, ExperimentChange, Links, RunChange, RunSpec, RunUpdate, TrackingCommand};
pub use self::experiment::Experiment;
pub use self::index::{IndexValue, TextField};
pub use self::number::MetricValue;
pub use self::read::{FileEntry, RunContent, content, experiments_with_runs, files, history};
pub use self::run::{
    DatasetInput, DatasetRef, Point, PointKey, Run, RunCounts, RunFile, RunKind, RunPart, RunStatus,
};

use crate::time_span::DAY;

/// Maximum number of experiments, including deleted ones.
pub const EXPERIMENTS_MAX: usize = 10_000;
/// Maximum number of tags per experiment.
pub const EXPERIMENT_TAGS_MAX: usize = 1_000;
/// Maximum length of an experiment or run name, in characters.
pub const TITLE_CHARS_MAX: usize = 500;
/// Maximum total of parameters, tags and points per batch.
pub const BATCH_MAX: usize = 1_000;
/// Maximum number of parameters, of tags, and of metrics per run.
pub const NAMES_MAX: u64 = 10_000;
/// Maximum length of a parameter, tag or metric name, in characters.
pub const NAME_CHARS_MAX: usize = 250;
/// Maximum length of a parameter value, in characters.
pub const PARAM_CHARS_MAX: usize = 6_000;
/// Maximum length of a tag value, in characters.
pub const TAG_CHARS_MAX: usize = 20_000;
/// Maximum number of metric points per run.
pub const POINTS_MAX: u64 = 10_000_000;
/// Maximum number of dataset and model links per run.
pub const LINKS_MAX: u64 = 1_000;
/// Maximum length of a dataset's source, schema or profile, in bytes.
pub const DATASET_TEXT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of files per run.
pub const FILES_MAX: u64 = 10_000;
/// Maximum length of a file path, in bytes.
pub const PATH_BYTES_MAX: usize = 1_000;
/// How long a deleted experiment or run can be restored, in microseconds.
pub const SOFT_DELETE_RETENTION_MICROS: i64 = 30 * DAY;
