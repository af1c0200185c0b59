//! Lists the columns and struct fields of a Parquet file, under their names in the file or in its table.

use std::ops::Range;

use arrow_array::cast::AsArray as _;
use arrow_array::{Array as _, ArrayRef, RecordBatch};
use arrow_buffer::NullBuffer;
use arrow_schema::{DataType as ArrowType, FieldRef, Fields};
use covey_values::Value;
use parquet::arrow::arrow_reader::ArrowReaderMetadata;
use parquet::schema::types::Type;

use crate::FileReadError;
use crate::array::type_choice;
use crate::readers::selection::ColumnSelection;
use crate::readers::table_layout::TableField;

/// A column, or a field of a struct.
#[derive(Debug, Clone)]
pub(super) struct FileColumn {
    /// Its name, or its dotted path.
    pub(super) name: String,
    pub(super) is_nested: bool,
    pub(super) has_children: bool,
    /// Its data. With a `default`, this is the enclosing struct, whose nulls apply.
    pub(super) stored: Option<StoredColumn>,
    /// Its value, if the file lacks it.
    pub(super) default: Option<Value>,
}

/// Data in the file.
#[derive(Debug, Clone)]
pub(super) struct StoredColumn {
    /// The names in the file, from the root.
    path: Vec<String>,
    pub(super) leaves: Range<usize>,
    pub(super) field: FieldRef,
}

impl StoredColumn {
    /// Its array in decoded rows, and the rows in which it or an enclosing struct is null.
    pub(super) fn extract(
        &self,
        records: &RecordBatch,
    ) -> Result<(ArrayRef, Option<NullBuffer>), FileReadError> {
        let mut array: Option<&ArrayRef> = None;
        let mut nulls: Option<NullBuffer> = None;
        for name in &self.path {
            let child = match array {
                None => records.column_by_name(name),
                Some(parent) => parent
                    .as_struct_opt()
                    .and_then(|parent| parent.column_by_name(name)),
            };
            let child = child.ok_or_else(|| self.missing())?;
            nulls = NullBuffer::union(nulls.as_ref(), child.nulls());
            array = Some(child);
        }
        Ok((array.cloned().ok_or_else(|| self.missing())?, nulls))
    }

    fn missing(&self) -> FileReadError {
        let message = format!("column `{}` cannot be decoded", self.path.join("."));
        FileReadError::new(message, "give the columns distinct names")
    }
}

/// The columns that a selection can name. Only a rename selects a nested field, and a column whose name has dots takes precedence.
pub(super) fn selectable(
    metadata: &ArrowReaderMetadata,
    table: Option<&[TableField]>,
    selection: &ColumnSelection,
) -> Vec<FileColumn> {
    let mut all = columns(metadata, table);
    let top_level = all.iter().filter(|column| !column.is_nested);
    let top_level: Vec<String> = top_level.map(|column| column.name.clone()).collect();
    all.retain(|column| {
        let is_renamed = selection.renames.iter().any(|(from, _)| *from == column.name);
        !column.is_nested || (is_renamed && !top_level.contains(&column.name))
    });
    all
}

/// The columns of a row key: all `fields` that have no children.
pub(super) fn key_columns(metadata: &ArrowReaderMetadata, fields: &[TableField]) -> Vec<FileColumn> {
    let mut all = columns(metadata, Some(fields));
    all.retain(|column| !column.has_children);
    all
}

/// All columns and struct fields, each struct before its fields. With a table's fields, only those are listed.
fn columns(metadata: &ArrowReaderMetadata, table: Option<&[TableField]>) -> Vec<FileColumn> {
    let root = Level {
        children: children(
            metadata.parquet_schema().root_schema(),
            metadata.schema().fields(),
            &[],
            0,
        ),
        name: None,
        stored: None,
    };
    let mut columns = Vec::new();
    root.list(table, &mut columns);
    columns
}

/// The leaf columns that `columns` are stored in.
pub(super) fn leaves<'a>(columns: impl Iterator<Item = &'a FileColumn>) -> Vec<usize> {
    let stored = columns.filter_map(|column| column.stored.as_ref());
    stored.flat_map(|stored| stored.leaves.clone()).collect()
}

/// The root, or a struct.
struct Level<'a> {
    children: Vec<(&'a Type, StoredColumn)>,
    name: Option<String>,
    stored: Option<StoredColumn>,
}

impl<'a> Level<'a> {
    fn list(&self, table: Option<&[TableField]>, columns: &mut Vec<FileColumn>) {
        match table {
            None => {
                for child in &self.children {
                    self.add(child.0.name(), None, Some(child), columns);
                }
            }
            Some(fields) => {
                for field in fields {
                    self.add(field.name.as_str(), Some(field), self.find(field), columns);
                }
            }
        }
    }

    fn find(&self, field: &TableField) -> Option<&(&'a Type, StoredColumn)> {
        let id_of = |parquet: &Type| {
            let info = parquet.get_basic_info();
            info.has_id().then(|| info.id())
        };
        let mut children = self.children.iter();
        if field.id.is_some() && self.children.iter().any(|child| id_of(child.0).is_some()) {
            children.find(|child| id_of(child.0) == field.id)
        } else {
            children.find(|child| field.physical_names.iter().any(|name| name == child.0.name()))
        }
    }

    fn add(
        &self,
        name: &str,
        field: Option<&TableField>,
        found: Option<&(&'a Type, StoredColumn)>,
        columns: &mut Vec<FileColumn>,
    ) {
        let name = self
            .name
            .as_ref()
            .map_or_else(|| name.to_owned(), |parent| format!("{parent}.{name}"));
        let level = Level {
            children: match found {
                Some((parquet, stored)) => match stored.field.data_type() {
                    ArrowType::Struct(fields) => children(parquet, fields, &stored.path, stored.leaves.start),
                    _ => Vec::new(),
                },
                None => Vec::new(),
            },
            name: Some(name.clone()),
            stored: found.map(|(_, stored)| {
                if field.is_some_and(|field| field.is_uuid) {
                    StoredColumn {
                        field: type_choice::as_uuid(&stored.field).into(),
                        ..stored.clone()
                    }
                } else {
                    stored.clone()
                }
            }),
        };
        let (stored, default) = match (found, field) {
            (None, Some(field)) => self.absent(field),
            _ => (level.stored.clone(), None),
        };
        columns.push(FileColumn {
            name,
            is_nested: self.name.is_some(),
            has_children: field.map_or(!level.children.is_empty(), |field| !field.children.is_empty()),
            stored,
            default,
        });
        level.list(field.map(|field| field.children.as_slice()), columns);
    }

    /// How to read a field that this level lacks.
    fn absent(&self, field: &TableField) -> (Option<StoredColumn>, Option<Value>) {
        match (&self.name, &self.stored) {
            (None, _) => (None, Some(field.default.clone())),
            (Some(_), Some(parent)) if !field.default.is_null() => {
                // Any one leaf shows where the struct is null.
                let leaves = parent.leaves.start..parent.leaves.start + 1;
                (
                    Some(StoredColumn {
                        leaves,
                        ..parent.clone()
                    }),
                    Some(field.default.clone()),
                )
            }
            (Some(_), _) => (None, Some(Value::Null)),
        }
    }
}

/// Pairs the fields of a Parquet group with their Arrow fields. Arrow omits groups that have no leaves.
fn children<'a>(
    group: &'a Type,
    fields: &Fields,
    path: &[String],
    first_leaf: usize,
) -> Vec<(&'a Type, StoredColumn)> {
    if !group.is_group() {
        return Vec::new();
    }
    let counted = group
        .get_fields()
        .iter()
        .map(|child| (child.as_ref(), leaf_count(child)));
    let mut children = Vec::new();
    let mut start = first_leaf;
    for ((child, count), field) in counted.filter(|(_, count)| *count > 0).zip(fields.iter()) {
        let stored = StoredColumn {
            path: path.iter().chain([field.name()]).cloned().collect(),
            leaves: start..start + count,
            field: field.clone(),
        };
        children.push((child, stored));
        start += count;
    }
    children
}

fn leaf_count(parquet: &Type) -> usize {
    if parquet.is_group() {
        parquet.get_fields().iter().map(|child| leaf_count(child)).sum()
    } else {
        1
    }
}
