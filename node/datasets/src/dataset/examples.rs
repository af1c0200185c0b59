//! The examples of a training set before the features are joined, and their sources.
//!
//! Examples are Arrow batches: the time as of which features are read, then the [columns](ExampleSchema::columns), then the features
//! if the source has them.

use arrow_array::{ArrayRef, RecordBatch};
use covey_features::arrays;
use covey_files::arrow_array;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_state::jobs::dataset::{DatasetPart, Spine, SpinePosition};
use covey_state::{DataType, Timestamp, Value};

use super::file_spine::FileSpine;
use super::grid_spine::GridExamples;
use super::inputs::Build;
use super::memory::BuildMemory;
use super::served_spine::ServedSpine;
use super::shuffle::Bucket;
use super::view_spine::ViewSpine;

/// The approximate number of marks in a large spine.
pub(super) const MARKS: u64 = 32_768;

/// A typed column of the examples.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExampleColumn {
    /// The column's name, both in the examples and in the training set.
    pub(super) name: String,
    /// The type of its values.
    pub(super) data_type: DataType,
}

/// The columns of a source's examples.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ExampleSchema {
    /// The join keys, the request features and the label.
    pub(super) columns: Vec<ExampleColumn>,
    /// The names of the join keys, and of other columns that identify an example.
    pub(super) keys: Vec<String>,
    /// The name of the column with the time.
    pub(super) timestamp: String,
    /// The name of the label column, if there is one.
    pub(super) label: Option<String>,
    /// Whether the source provides the features, in service order; otherwise they are read as of the examples' times.
    pub(super) has_features: bool,
}

impl ExampleSchema {
    /// The position of a column in a batch, and its type.
    pub(super) fn find(&self, name: &str) -> Result<(usize, DataType), Failure> {
        let index = self.columns.iter().position(|column| column.name == name);
        let found = index.map(|index| (index + 1, self.columns[index].data_type));
        found.ok_or_else(|| {
            let names: Vec<&str> = self.columns.iter().map(|column| column.name.as_str()).collect();
            Failure::invalid(
                "spine",
                format!("it has no column `{name}`; given: {}", quoted(&names)),
            )
        })
    }

    /// A batch from the times, the values of the columns, and the features if the source has them.
    pub(super) fn batch(
        &self,
        at: &[Timestamp],
        values: &[Vec<Value>],
        features: Vec<ArrayRef>,
    ) -> Result<RecordBatch, Failure> {
        let mut columns = vec![arrays::timestamps(at.iter().map(|at| at.micros()).collect())];
        for (column, values) in self.columns.iter().zip(values) {
            columns.push(arrow_array(&column.name, column.data_type, values)?);
        }
        columns.extend(features);
        arrays::batch(columns)
    }
}

/// The result of a pass over a whole spine.
#[derive(Debug, Default)]
pub(super) struct Census {
    /// The number of examples.
    pub(super) rows: u64,
    /// Positions at which the spine can be split, each with the number of earlier examples, which is an estimate for a view.
    /// These numbers ascend strictly and are between 0 and `rows`, exclusively.
    pub(super) marks: Vec<(SpinePosition, u64)>,
    /// Whether the labels from a prediction log are class names.
    pub(super) has_class_names: bool,
    /// Whether the examples from a prediction log include the results of recommendations.
    pub(super) has_impressions: bool,
    /// For a grid: the time of the newest row of its view.
    pub(super) newest_event: Option<Timestamp>,
    pub(super) warnings: Vec<String>,
}

impl Census {
    /// Counts the next examples, which begin at `position`. It becomes a mark if the last one is at least `spacing` examples earlier.
    pub(super) fn add(&mut self, position: SpinePosition, rows: usize, spacing: u64) {
        let marked = self.marks.last().map_or(0, |(_, rows)| *rows);
        if rows > 0 && self.rows >= marked + spacing.max(self.rows / MARKS) {
            self.marks.push((position, self.rows));
        }
        self.rows += rows as u64;
    }
}

/// The source of a part's examples.
pub(super) enum ExampleSource {
    /// The history of a view.
    View(Box<ViewSpine>),
    /// A file that the user has uploaded.
    File(Box<FileSpine>),
    /// The prediction log of a deployment.
    Served(Box<ServedSpine>),
    /// The entities of a view at regular origins.
    Grid(Box<GridExamples>),
}

impl ExampleSource {
    /// The ranges to open each of these consecutive parts with. Only a view has any, because it is not stored in the order of its
    /// examples: one scan finds those of all parts.
    pub(super) async fn scan(
        build: Build<'_>,
        parts: &[DatasetPart],
        memory: &BuildMemory,
    ) -> Result<Vec<Vec<Bucket>>, Failure> {
        match &build.spec.spine {
            Spine::View { .. } => {
                let spine = ViewSpine::open(build, Vec::new())?;
                spine.scan_ranges(build, parts, memory).await
            }
            Spine::File { .. } | Spine::Served { .. } | Spine::Grid(_) => Ok(vec![Vec::new(); parts.len()]),
        }
    }

    /// Opens the examples of a part.
    pub(super) async fn open(
        build: Build<'_>,
        part: &DatasetPart,
        ranges: Vec<Bucket>,
    ) -> Result<Self, Failure> {
        Ok(match &build.spec.spine {
            Spine::View { .. } => Self::View(Box::new(ViewSpine::open(build, ranges)?)),
            Spine::File { .. } => Self::File(Box::new(FileSpine::open(build, part).await?)),
            Spine::Served { .. } => Self::Served(Box::new(ServedSpine::open(build, part)?)),
            Spine::Grid(grid) => Self::Grid(Box::new(GridExamples::open(build, grid, part)?)),
        })
    }

    /// Counts the examples of a whole spine. A view has marks only if it has more than `unmarked_rows_max` examples.
    pub(super) async fn census(build: Build<'_>, unmarked_rows_max: u64) -> Result<Census, Failure> {
        match Self::open(build, &DatasetPart::default(), Vec::new()).await? {
            Self::View(spine) => spine.census(build, unmarked_rows_max).await,
            Self::File(mut spine) => spine.census(build).await,
            Self::Grid(mut spine) => spine.census(build).await,
            Self::Served(mut spine) => spine.census(build).await,
        }
    }

    pub(super) fn schema(&self) -> &ExampleSchema {
        match self {
            Self::View(spine) => &spine.schema,
            Self::File(spine) => &spine.schema,
            Self::Grid(spine) => &spine.schema,
            Self::Served(spine) => &spine.schema,
        }
    }

    /// The next examples, at most `rows` and possibly none; `None` at the end.
    pub(super) async fn next(
        &mut self,
        build: Build<'_>,
        rows: usize,
        memory: &BuildMemory,
    ) -> Result<Option<RecordBatch>, Failure> {
        match self {
            Self::View(spine) => spine.next(build, rows, memory).await,
            Self::Grid(spine) => spine.next(build, rows, memory).await,
            Self::File(spine) => spine.next(build.ctx, rows).await,
            Self::Served(spine) => spine.next(build, rows).await,
        }
    }
}

/// The first position of a part and its exclusive end; `None` for an end of the spine.
pub(super) fn ends(part: &DatasetPart) -> [Option<&SpinePosition>; 2] {
    [part.bounds.first(), part.bounds.last()].map(|bound| bound.and_then(Option::as_ref))
}

/// The error for a label that prevents negative sampling.
pub(super) fn not_binary(label: &str, value: &Value) -> Failure {
    let found = match value.data_type() {
        Some(data_type) if data_type.is_number() => format!("the value {value}"),
        Some(data_type) => format!("values of type {data_type}"),
        None => "nulls".to_owned(),
    };
    let reason = format!("it needs a binary label (true and false, or 1 and 0), but `{label}` has {found}");
    Failure::invalid("negative_sampling", reason)
}
