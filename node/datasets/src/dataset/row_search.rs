//! Searches Parquet files for rows with given values in some columns.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array as _, ArrayRef, RecordBatch};
use arrow_schema::{DataType as ArrowType, Field};
use covey_features::group::{key_text, value_texts};
use covey_files::{Cell, Converter};
use covey_runtime::artifacts::LocalArtifact;
use covey_runtime::context::Context;
use covey_runtime::error::{BoxError, Failure};
use covey_state::DataType;
use covey_state::jobs::build_filter::{HashedRows, hash};
use covey_state::registry::Artifact;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderMetadata, ParquetRecordBatchReaderBuilder};

use super::rewrite::RowMask;

/// The values of rows as strings, each in the order of a filter's columns.
type KeyStrings = BTreeSet<Vec<String>>;

/// Selects rows by some of their columns. It selects none from a file that lacks one of them.
#[derive(Debug, Clone)]
pub struct RowFilter {
    /// At least one column, with the type that it is read as; `None` for the file's own.
    columns: Vec<(String, Option<DataType>)>,
    /// Whether there is one column, whose lists match by any of their elements.
    by_element: bool,
    values: Arc<Values>,
}

/// What a filter finds.
#[derive(Debug)]
enum Values {
    Texts(KeyStrings),
    /// The values with these hashes for the job with this ID.
    Hashes(String, BTreeSet<u64>),
    /// The rows in which a value is missing.
    Missing,
}

impl Values {
    /// `None` stands for a row with a null.
    fn contain(&self, texts: Option<&[String]>) -> bool {
        match self {
            Self::Texts(all) => texts.is_some_and(|it| all.contains(it)),
            Self::Hashes(job, all) => texts.is_some_and(|it| all.contains(&hash(job, it))),
            Self::Missing => texts.is_none(),
        }
    }
}

/// An open file.
pub struct KeyFile {
    file: LocalArtifact,
    head: ArrowReaderMetadata,
    /// The names of its columns.
    pub columns: Vec<String>,
}

impl RowFilter {
    /// The rows with these join keys, which are in columns with these names and declared types.
    pub fn with_keys(columns: impl Iterator<Item = (String, DataType)>, keys: KeyStrings) -> Self {
        Self {
            columns: columns.map(|(name, data_type)| (name, Some(data_type))).collect(),
            by_element: false,
            values: Arc::new(Values::Texts(keys)),
        }
    }

    /// The rows with these values in these columns, which a node has written.
    pub fn with_values(names: &[String], values: KeyStrings) -> Self {
        Self {
            values: Arc::new(Values::Texts(values)),
            ..Self::missing(names)
        }
    }

    /// The rows whose value in a column is one of these, or is a list with one; see [`value_texts`].
    pub fn with_element(name: &str, texts: &BTreeSet<String>) -> Self {
        let values = texts.iter().map(|text| vec![text.clone()]).collect();
        Self {
            by_element: true,
            ..Self::with_values(&[name.to_owned()], values)
        }
    }

    /// The same filter without its values, to be stored with the job that has this ID.
    pub fn to_hashes(&self, job: &str) -> HashedRows {
        let hashes = match &*self.values {
            Values::Texts(all) => all.iter().map(|texts| hash(job, texts)).collect(),
            Values::Hashes(_, hashes) => hashes.clone(),
            Values::Missing => BTreeSet::new(),
        };
        HashedRows {
            columns: self.columns.clone(),
            by_element: self.by_element,
            hashes,
        }
    }

    pub(super) fn from_hashes(job: &str, rows: &HashedRows) -> Self {
        Self {
            columns: rows.columns.clone(),
            by_element: rows.by_element,
            values: Arc::new(Values::Hashes(job.to_owned(), rows.hashes.clone())),
        }
    }

    /// The rows with a null in one of these columns.
    pub fn missing(names: &[String]) -> Self {
        Self {
            columns: names.iter().map(|name| (name.clone(), None)).collect(),
            by_element: false,
            values: Arc::new(Values::Missing),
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
        if self.by_element {
            for position in positions {
                let field = batch.schema_ref().field(position);
                self.mark_elements(field, batch.column(position), converter, marks)?;
            }
            return Ok(());
        }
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
            *mark |= self.values.contain(key.as_deref());
        }
        Ok(())
    }

    fn mark_elements(
        &self,
        field: &Field,
        column: &ArrayRef,
        converter: &mut Converter,
        marks: &mut [bool],
    ) -> Result<(), BoxError> {
        let is_match = |cell: &Cell| {
            let texts = cell.as_ref().map(value_texts).unwrap_or_default();
            texts.chunks(1).any(|text| self.values.contain(Some(text)))
        };
        let Some(lists) = column.as_list_opt::<i32>() else {
            let cells = converter.cells(field.name(), field, column, None)?;
            for (mark, cell) in marks.iter_mut().zip(&cells) {
                *mark |= is_match(cell);
            }
            return Ok(());
        };
        // A converter would read a list of floats as a vector, which has less precision.
        let element = Field::new(field.name(), lists.value_type(), true);
        let cells = converter.cells(field.name(), &element, lists.values(), None)?;
        for (row, bounds) in lists.value_offsets().windows(2).enumerate() {
            let elements = &cells[usize::try_from(bounds[0])?..usize::try_from(bounds[1])?];
            marks[row] |= lists.is_valid(row) && elements.iter().any(is_match);
        }
        Ok(())
    }
}

impl KeyFile {
    /// Reads the footer of a multipart file that belongs to the object `owner`.
    pub async fn open(ctx: &Context, owner: &str, parts: &[Artifact]) -> Result<Self, Failure> {
        let file = ctx.artifacts.of(owner).open_lazy(parts)?;
        let shared = file.clone();
        let head = ctx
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
    pub fn has(&self, names: &[String]) -> bool {
        names.iter().all(|name| position(&self.columns, name).is_some())
    }

    /// The names of the columns that can hold a join key: strings, integers and lists.
    pub fn key_columns(&self) -> impl Iterator<Item = &str> {
        let can_hold = |kind: &ArrowType| kind.is_string() || kind.is_integer() || kind.is_nested();
        let fields = self.head.schema().fields().iter();
        fields
            .filter(move |it| can_hold(it.data_type()))
            .map(|it| it.name().as_str())
    }

    /// The values of a string column, without nulls.
    pub async fn strings(&self, ctx: &Context, name: &str) -> Result<Vec<String>, Failure> {
        let position = position(&self.columns, name);
        let file = self.file.clone();
        let head = self.head.clone();
        let read = move || -> Result<Vec<String>, BoxError> {
            let projection = ProjectionMask::roots(head.parquet_schema(), position);
            let reader = ParquetRecordBatchReaderBuilder::new_with_metadata(file, head);
            let mut found = Vec::new();
            for batch in reader.with_projection(projection).build()? {
                let batch = batch?;
                let column = batch.columns().first().ok_or("it lacks the column")?;
                for cell in covey_files::cells(batch.schema_ref().field(0), column, Some(DataType::String))? {
                    found.extend(cell.ok().as_ref().and_then(key_text));
                }
            }
            Ok(found)
        };
        let found = ctx.compute.run(read).await;
        found.map_err(|error| Failure::internal("reading the file", error))
    }

    /// Whether any of the filters selects a row.
    pub async fn has_row(&self, ctx: &Context, filters: &[RowFilter]) -> Result<bool, Failure> {
        Ok(self.count(ctx, filters, 1).await? > 0)
    }

    /// The number of rows that any of the filters selects. The search ends once it has found `enough`.
    pub async fn count(&self, ctx: &Context, filters: &[RowFilter], enough: u64) -> Result<u64, Failure> {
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
        let found = ctx.compute.run(read).await;
        found.map_err(|error| Failure::internal("reading the file", error))
    }
}

/// Leaves out the rows that any of the filters selects.
pub fn mask(filters: Vec<RowFilter>) -> RowMask {
    Arc::new(move |head: &ArrowReaderMetadata, batch: &RecordBatch| {
        marks(&filters, batch, &mut key_converter(head)?)
    })
}

/// Reads a file's join keys as its build or job did. Earlier releases accepted any metadata, so invalid conventions count as none.
pub fn key_converter(head: &ArrowReaderMetadata) -> Result<Converter, BoxError> {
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
pub fn position(columns: &[String], name: &str) -> Option<usize> {
    let exact = columns.iter().position(|column| column == name);
    exact.or_else(|| columns.iter().position(|column| matches_loosely(column, name)))
}

/// Whether the readers of uploaded files take two names for the same column.
pub fn matches_loosely(one: &str, other: &str) -> bool {
    one.trim().to_lowercase() == other.trim().to_lowercase()
}

#[cfg(test)]
mod tests {
    use arrow_array::types::Float64Type;
    use arrow_array::{ListArray, StringArray};

    use super::*;

    #[test]
    fn a_list_is_selected_by_any_element_also_through_its_hash() {
        let lists = [
            Some(vec![Some(1.5), Some(0.1)]),
            None,
            Some(vec![Some(7.0)]),
            Some(vec![]),
        ];
        let lists: ArrayRef = Arc::new(ListArray::from_iter_primitive::<Float64Type, _, _>(lists));
        let batch = RecordBatch::try_from_iter([("last", lists)]).unwrap();
        let filter = RowFilter::with_element("last", &["0.1", "7"].map(str::to_owned).into());
        let hashed = RowFilter::from_hashes("job", &filter.to_hashes("job"));
        for filter in [filter, hashed] {
            let mut converter = Converter::new(&batch.schema()).unwrap();
            let found = marks(&[filter], &batch, &mut converter).unwrap();
            assert_eq!(found, [true, false, true, false]);
        }
    }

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
            let columns = [(name.to_owned(), DataType::String)];
            RowFilter::with_keys(columns.into_iter(), [vec!["JFK".to_owned()]].into())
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
