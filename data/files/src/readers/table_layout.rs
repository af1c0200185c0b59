//! How a Delta Lake or Iceberg table interprets one of its Parquet files.

use std::fmt;
use std::sync::Arc;

use covey_values::Value;

/// A column of a table, or a field of a struct.
#[derive(Debug, Clone, PartialEq)]
pub struct TableField {
    /// Its current name in the table.
    pub name: String,
    /// Its Parquet field ID.
    pub id: Option<i32>,
    /// Its possible names in the file. They are used if the field has no ID, or the file has none at this level.
    pub physical_names: Vec<String>,
    /// Its value if the file lacks it. A string is parsed as the selected type.
    pub default: Value,
    /// Whether the table declares it as a UUID, which not every writer records in the file.
    pub is_uuid: bool,
    /// The fields of a struct.
    pub children: Vec<TableField>,
}

impl TableField {
    /// A field that has the same name in the table and the file.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            id: None,
            physical_names: vec![name.to_owned()],
            default: Value::Null,
            is_uuid: false,
            children: Vec::new(),
        }
    }
}

/// The deleted rows of a file.
#[derive(Clone)]
pub struct ExcludedRows(Arc<dyn Fn(u64) -> bool + Send + Sync>);

impl ExcludedRows {
    /// Excludes each row whose zero-based position satisfies `contains`.
    pub fn new(contains: impl Fn(u64) -> bool + Send + Sync + 'static) -> Self {
        Self(Arc::new(contains))
    }

    pub(crate) fn contains(&self, position: u64) -> bool {
        (self.0)(position)
    }
}

impl fmt::Debug for ExcludedRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ExcludedRows")
    }
}
