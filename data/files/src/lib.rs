//! Reads tabular input files into typed values, for both the CLI and nodes.
//!
//! Column types are declared, but value formats may vary by file. Invariants: no value silently differs from the file; an invalid
//! value affects only its own row, and the error names its line; an unselected column never causes an error.

pub mod address;
mod array;
mod batch;
mod cell;
mod columnar;
mod duplicates;
mod delimited;
pub mod encode;
mod error;
mod selection;
mod text_stream;
mod missing;
mod timestamp;
mod notes;
mod number;
mod json_rows;
pub mod chunks;
mod regroup;
mod sequence;
mod row_filter;
mod table_file;
mod boolean;

pub use array::{Cell, CellError, arrow_array, arrow_type, cells, inputs, infer_type, written_type};
pub use batch::{BadCell, BadRow, Batch, RowLocation};
pub use cell::{value_from_json, to_json};
pub use columnar::read_parquet_metadata;
pub use duplicates::{DuplicateCounter, CopyNumbers};
pub use error::FileReadError;
pub use selection::{ColumnMapping, UndeclaredColumns, ColumnTypes, ColumnSelection};
pub use timestamp::{parse as moment_of_text, to_text as moment_text};
pub use regroup::regroup;
pub use row_filter::{EVENT_TIME, IngestFilter, FilteredBatch};
pub use table_file::{TableFile, is_table};

#[cfg(test)]
mod tests;
