//! Searches Parquet files for rows with given values in some columns.

use std::collections::HashMap;
use std::sync::Arc;

use arrow_array::RecordBatch;
use covey_datasets::dataset::RowMask;
use covey_features::group::key_text;
use covey_files::{Cell, Converter};
use covey_runtime::artifacts::LocalArtifact;
use covey_runtime::error::{BoxError, Failure};
use covey_state::DataType;
use covey_state::registry::Artifact;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};

use super::lineage::KeyColumns;
use super::target::KeyStrings;
use super::{Run, Target};

/// Selects rows by some of their columns. It selects none from a file that lacks one of them.
#[derive(Debug, Clone)]
pub(super) struct RowFilter {
    /// At least one column, with the type that it is read as; `None` for the file's own.
    columns: Vec<(String, Option<DataType>)>,
    /// The values to find; `None` finds the rows in which one is missing.
    values: Option<Arc<KeyStrings>>,
}

/// An open file.
pub(super) struct KeyFile {
    file: LocalArtifact,
    head: ArrowReaderMetadata,
    /// The names of its columns.
    pub(super) columns: Vec<String>,
}

impl RowFilter {
    /// Together, these select the rows of the entities, whose join keys are in the columns `names` of a file with this lineage.
    pub(super) fn entities(target: &Target, lineage: &KeyColumns, names: &[String]) -> Vec<Self> {
        let filter = |types: &Vec<DataType>| {
            Self::with_keys(
                names.iter().cloned().zip(types.iter().copied()),
                target.keys_as(types),
            )
        };
        lineage.key_types(target, names).iter().map(filter).collect()
    }

    /// The rows with these join keys, which are in columns with these names and declared types.
    pub(super) fn with_keys(columns: impl Iterator<Item = (String, DataType)>, keys: KeyStrings) -> Self {
        Self {
            columns: columns.map(|(name, data_type)| (name, Some(data_type))).collect(),
            values: Some(Arc::new(keys)),
        }
    }

    /// The rows with these values in these columns, which a node has written.
    pub(super) fn with_values(names: &[String], values: KeyStrings) -> Self {
        Self {
            values: Some(Arc::new(values)),
            ..Self::missing(names)
        }
    }

    /// The rows with a null in one of these columns.
    pub(super) fn missing(names: &[String]) -> Self {
        Self {
            columns: names.iter().map(|name| (name.clone(), None)).collect(),
            values: None,
        }
    }

    fn positions(&self, columns: &[String]) -> Option<Vec<usize>> {
        self.columns
            .iter()
            .map(|(name, _)| position(columns, name))
            .collect()
    }

    /// Sets the marks of the selected rows. `names` are those of the batch's columns.
    fn mark(
        &self,
        batch: &RecordBatch,
        names: &[String],
        converter: &mut Converter,
        marks: &mut [bool],
    ) -> Result<(), BoxError> {
        let Some(positions) = self.positions(names) else {
            return Ok(());
        };
        let mut columns: Vec<Vec<Cell>> = Vec::new();
        for (position, (name, data_type)) in positions.into_iter().zip(&self.columns) {
            columns.push(converter.cells(
                name,
                batch.schema_ref().field(position),
                batch.column(position),
                *data_type,
            )?);
        }
        for (row, mark) in marks.iter_mut().enumerate() {
            let text = |column: &Vec<Cell>| match &column[row] {
                Ok(value) => key_text(value),
                Err(invalid) => Some(key_text(&invalid.placeholder).unwrap_or_default()),
            };
            let key: Option<Vec<String>> = columns.iter().map(text).collect();
            *mark |= match &self.values {
                Some(values) => key.is_some_and(|key| values.contains(&key)),
                None => key.is_none(),
            };
        }
        Ok(())
    }
}

impl KeyFile {
    /// Reads the footer of a multipart file that belongs to the object `owner`.
    pub(super) async fn open(run: &Run<'_>, owner: &str, parts: &[Artifact]) -> Result<Self, Failure> {
        let file = run.ctx.artifacts.of(owner).open_lazy(parts)?;
        let shared = file.clone();
        let head = run
            .ctx
            .compute
            .run(move || covey_files::read_parquet_metadata(&shared))
            .await;
        let head = head.map_err(|error| Failure::internal("reading the file", error))?;
        let columns = head
            .schema()
            .fields()
            .iter()
            .map(|field| field.name().clone())
            .collect();
        Ok(Self { file, head, columns })
    }

    /// Whether it has all these columns.
    pub(super) fn has(&self, names: &[String]) -> bool {
        names.iter().all(|name| position(&self.columns, name).is_some())
    }

    /// Whether any of the filters selects a row.
    pub(super) async fn has_row(&self, run: &Run<'_>, filters: &[RowFilter]) -> Result<bool, Failure> {
        Ok(self.count(run, filters, 1).await? > 0)
    }

    /// The number of rows that any of the filters selects. The search ends once it has found `enough`.
    pub(super) async fn count(
        &self,
        run: &Run<'_>,
        filters: &[RowFilter],
        enough: u64,
    ) -> Result<u64, Failure> {
        let positions = filters
            .iter()
            .filter_map(|filter| filter.positions(&self.columns));
        let positions: Vec<usize> = positions.flatten().collect();
        if positions.is_empty() {
            return Ok(0);
        }
        let file = self.file.clone();
        let head = self.head.clone();
        let filters = filters.to_vec();
        let read = move || -> Result<u64, BoxError> {
            let projection = ProjectionMask::roots(head.parquet_schema(), positions);
            let mut converter = key_converter(&head)?;
            let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file, head);
            let mut found = 0;
            for batch in reader.with_projection(projection).build()? {
                found += marks(&filters, &batch?, &mut converter)?
                    .into_iter()
                    .filter(|mark| *mark)
                    .count() as u64;
                if found >= enough {
                    break;
                }
            }
            Ok(found)
        };
        let found = run.ctx.compute.run(read).await;
        found.map_err(|error| Failure::internal("reading the file", error))
    }
}

/// Leaves out the rows that any of the filters selects.
pub(super) fn mask(filters: Vec<RowFilter>) -> RowMask {
    Arc::new(move |head: &ArrowReaderMetadata, batch: &RecordBatch| {
        marks(&filters, batch, &mut key_converter(head)?)
    })
}

/// Reads a file's join keys as its build or job did. Earlier releases accepted any metadata, so invalid conventions count as none.
pub(super) fn key_converter(head: &ArrowReaderMetadata) -> Result<Converter, BoxError> {
    // Only timestamp columns need to be listed, and a join key is never one.
    let converter = Converter::for_parquet(head, std::iter::empty());
    let bare = || head.schema().as_ref().clone().with_metadata(HashMap::new());
    Ok(converter.or_else(|_| Converter::new(&bare()))?)
}

fn marks(
    filters: &[RowFilter],
    batch: &RecordBatch,
    converter: &mut Converter,
) -> Result<Vec<bool>, BoxError> {
    let fields = batch.schema_ref().fields().iter();
    let names: Vec<String> = fields.map(|field| field.name().clone()).collect();
    let mut marks = vec![false; batch.num_rows()];
    for filter in filters {
        filter.mark(batch, &names, converter, &mut marks)?;
    }
    Ok(marks)
}

/// Finds a column as the readers of uploaded files do: by its exact name, or else ignoring case and surrounding spaces.
pub(super) fn position(columns: &[String], name: &str) -> Option<usize> {
    let exact = columns.iter().position(|column| column == name);
    exact.or_else(|| columns.iter().position(|column| matches_loosely(column, name)))
}

/// Whether the readers of uploaded files take two names for the same column.
pub(super) fn matches_loosely(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

#[cfg(test)]
mod tests {
    use arrow_array::{ArrayRef, StringArray};

    use super::*;
    use crate::erasure::target::tests::airport;

    #[test]
    fn rows_are_selected_by_any_filter_whose_columns_exist() {
        let column = |values: [Option<&str>; 3]| -> ArrayRef { Arc::new(StringArray::from(values.to_vec())) };
        let batch = RecordBatch::try_from_iter([
            (" Origin", column([Some("JFK"), None, Some("LGA")])),
            ("destination", column([Some("LGA"), Some("JFK"), Some("EWR")])),
        ])
        .unwrap();
        let converter = Converter::new(&batch.schema()).unwrap();
        let marks = |filters: &[RowFilter], batch| marks(filters, batch, &mut converter.clone());
        let by = |name: &str| {
            RowFilter::entities(&airport(), &KeyColumns::default(), &[name.to_owned()]).remove(0)
        };
        assert_eq!(
            marks(&[by("origin"), by("hub")], &batch).unwrap(),
            [true, false, false]
        );
        assert_eq!(
            marks(&[by("origin"), by("destination")], &batch).unwrap(),
            [true, true, false]
        );
        let missing = RowFilter::missing(&["origin".to_owned()]);
        assert_eq!(marks(&[missing], &batch).unwrap(), [false, true, false]);
    }
}
