//! Extracts file actions from the kernel's Arrow batches.

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::{Int32Type, Int64Type};
use arrow_array::{Array, RecordBatch, StructArray};
use arrow_schema::DataType as ArrowType;
use delta_kernel::actions::deletion_vector::DeletionVectorDescriptor;
use delta_kernel::schema::{DataType, MapType, SchemaRef, StructField, StructType};
use delta_kernel::{KernelError, KernelResult};

/// A file that is added or removed.
pub(super) struct FileAction {
    /// A percent-encoded path or URI.
    pub(super) path: String,
    /// The values that are not null, by physical column name. A `remove` action may omit the whole map.
    pub(super) partition_values: Option<BTreeMap<String, String>>,
    pub(super) deletion_vector: Option<DeletionVectorDescriptor>,
    /// False if the commit only moves the file's rows.
    pub(super) changes_data: bool,
}

#[derive(Default)]
pub(super) struct CommitActions {
    /// The operation that its writer reported, such as `MERGE`.
    pub(super) operation: Option<String>,
    pub(super) added: Vec<FileAction>,
    pub(super) removed: Vec<FileAction>,
}

impl CommitActions {
    /// Adds a batch of [`commit_schema`], and returns the number of its file actions.
    pub(super) fn extend(&mut self, batch: RecordBatch) -> KernelResult<usize> {
        let rows = StructArray::from(batch);
        let before = self.added.len() + self.removed.len();
        for row in 0..rows.len() {
            if let Some(info) = nested(&rows, "commitInfo", row) {
                self.operation = string(info, "operation", row).map(str::to_owned);
            }
            for (name, actions) in [("add", &mut self.added), ("remove", &mut self.removed)] {
                if let Some(action) = nested(&rows, name, row) {
                    actions.push(file_action(action, Some(action), row)?);
                }
            }
        }
        Ok(self.added.len() + self.removed.len() - before)
    }
}

/// The fields of a commit file that are read.
pub(super) fn commit_schema() -> KernelResult<SchemaRef> {
    let deletion_vector = StructType::try_new([
        StructField::nullable("storageType", DataType::STRING),
        StructField::nullable("pathOrInlineDv", DataType::STRING),
        StructField::nullable("offset", DataType::INTEGER),
        StructField::nullable("sizeInBytes", DataType::INTEGER),
        StructField::nullable("cardinality", DataType::LONG),
    ])?;
    let has_nulls = true;
    let action = StructType::try_new([
        StructField::nullable("path", DataType::STRING),
        StructField::nullable(
            "partitionValues",
            MapType::new(DataType::STRING, DataType::STRING, has_nulls),
        ),
        StructField::nullable("dataChange", DataType::BOOLEAN),
        StructField::nullable("deletionVector", deletion_vector),
    ])?;
    let info = StructType::try_new([StructField::nullable("operation", DataType::STRING)])?;
    let schema = StructType::try_new([
        StructField::nullable("add", action.clone()),
        StructField::nullable("remove", action),
        StructField::nullable("commitInfo", info),
    ])?;
    Ok(Arc::new(schema))
}

/// The files in a batch of the kernel's scan rows.
pub(super) fn scanned_files(batch: RecordBatch) -> KernelResult<Vec<FileAction>> {
    let rows = StructArray::from(batch);
    let files = (0..rows.len()).filter(|row| present(&rows, "path", *row).is_some());
    files
        .map(|row| file_action(&rows, nested(&rows, "fileConstantValues", row), row))
        .collect()
}

/// Reads an action whose partition values are a field of `constants`.
fn file_action(
    action: &StructArray,
    constants: Option<&StructArray>,
    row: usize,
) -> KernelResult<FileAction> {
    let path = string(action, "path", row).ok_or_else(|| missing("path"))?;
    let values = constants.and_then(|constants| present(constants, "partitionValues", row));
    let values = values.and_then(|values| values.as_map_opt()).map(|values| {
        let pairs = values.value(row);
        let pair = |at| {
            let [name, value] = [0, 1].map(|column| text(pairs.column(column).as_ref(), at));
            // An empty string also means null.
            Some((name?.to_owned(), value.filter(|it| !it.is_empty())?.to_owned()))
        };
        (0..pairs.len()).filter_map(pair).collect::<BTreeMap<_, _>>()
    });
    let changes_data = present(action, "dataChange", row).and_then(|it| it.as_boolean_opt());
    let vector = nested(action, "deletionVector", row);
    let vector = vector.filter(|vector| present(vector, "storageType", row).is_some());
    Ok(FileAction {
        path: path.to_owned(),
        partition_values: values,
        deletion_vector: vector.map(|vector| deletion_vector(vector, row)).transpose()?,
        changes_data: changes_data.is_none_or(|flags| flags.value(row)),
    })
}

fn deletion_vector(vector: &StructArray, row: usize) -> KernelResult<DeletionVectorDescriptor> {
    let required = |name: &str| string(vector, name, row).ok_or_else(|| missing(name));
    let integer = |name: &str| {
        Some(
            present(vector, name, row)?
                .as_primitive_opt::<Int32Type>()?
                .value(row),
        )
    };
    let cardinality = present(vector, "cardinality", row).and_then(|it| it.as_primitive_opt::<Int64Type>());
    DeletionVectorDescriptor::try_new(
        required("storageType")?.parse()?,
        required("pathOrInlineDv")?,
        integer("offset"),
        integer("sizeInBytes").ok_or_else(|| missing("sizeInBytes"))?,
        cardinality.ok_or_else(|| missing("cardinality"))?.value(row),
    )
}

/// The array of a field, unless it is null in this row.
fn present<'a>(parent: &'a StructArray, name: &str, row: usize) -> Option<&'a dyn Array> {
    let array: &dyn Array = parent.column_by_name(name)?.as_ref();
    array.is_valid(row).then_some(array)
}

fn nested<'a>(parent: &'a StructArray, name: &str, row: usize) -> Option<&'a StructArray> {
    present(parent, name, row)?.as_struct_opt()
}

fn string<'a>(parent: &'a StructArray, name: &str, row: usize) -> Option<&'a str> {
    text(present(parent, name, row)?, row)
}

fn text(array: &dyn Array, row: usize) -> Option<&str> {
    match array.data_type() {
        _ if array.is_null(row) => None,
        ArrowType::Utf8 => Some(array.as_string::<i32>().value(row)),
        ArrowType::LargeUtf8 => Some(array.as_string::<i64>().value(row)),
        ArrowType::Utf8View => Some(array.as_string_view().value(row)),
        _ => None,
    }
}

fn missing(field: &str) -> KernelError {
    KernelError::generic(format!("an action has no `{field}`"))
}
