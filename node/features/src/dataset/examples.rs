//! The examples of a training set before the features are joined, and their sources.

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::TableRows;
use covey_state::{DataType, Timestamp, Value};

use super::file_spine::FileSpine;
use super::served_spine::ServedSpine;
use super::view_spine::ViewSpine;

/// A typed column of the examples.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExampleColumn {
    /// The column's name, both in the examples and in the training set.
    pub(super) name: String,
    /// The type of its values.
    pub(super) data_type: DataType,
}

/// The source of the examples, which returns them in batches.
pub(super) enum ExampleSource {
    /// The history of a view.
    View(ViewSpine),
    /// A file that the user has uploaded.
    File(FileSpine),
    /// The prediction log of a deployment.
    Served(Box<ServedSpine>),
}

impl ExampleSource {
    /// The total number of examples.
    pub(super) fn rows(&self) -> usize {
        match self {
            Self::View(spine) => spine.rows(),
            Self::File(spine) => spine.rows(),
            Self::Served(spine) => spine.rows(),
        }
    }

    /// The next examples: at least one and at most `rows`, unless none are left.
    pub(super) async fn next(&mut self, ctx: &Context, rows: usize) -> Result<Examples, Failure> {
        match self {
            Self::View(spine) => spine.next(rows),
            Self::File(spine) => spine.next(ctx, rows).await,
            Self::Served(spine) => spine.next(ctx, rows).await,
        }
    }
}

/// A batch of examples, in the order of the training set.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Examples {
    /// The join keys, the request features and the label.
    pub(super) table: TableRows,
    /// For each example the time as of which its features are read.
    pub(super) at: Vec<Timestamp>,
    /// The join key columns.
    pub(super) keys: Vec<ExampleColumn>,
    /// The name of the column with the time.
    pub(super) timestamp: String,
    /// The label column, if there is one.
    pub(super) label: Option<ExampleColumn>,
    /// The features in service order, if the source provides them; otherwise they are read as of the examples' times.
    pub(super) features: Option<Vec<Vec<Value>>>,
}

impl Examples {
    /// The number of examples.
    pub(super) fn len(&self) -> usize {
        self.at.len()
    }
}
