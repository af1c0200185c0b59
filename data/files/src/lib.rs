//! Reads tabular input files into typed values, for both the CLI and nodes.
//!
//! Column types are declared, but value formats may vary by file. Invariants: no value silently differs from the file; an invalid
//! value affects only its own row, and the error names its line; an unselected column never causes an error.

pub mod address;
mod array;
mod batch;
mod boolean;
mod cell;
pub mod chunks;
mod columnar;
mod delimited;
mod duplicates;
pub mod encode;
mod error;
mod json_rows;
mod missing;
mod notes;
mod number;
mod regroup;
mod row_filter;
mod selection;
mod sequence;
mod table_file;
mod text_stream;
mod timestamp;

pub use array::{Cell, CellError, arrow_array, arrow_type, cells, infer_type, inputs, written_type};
pub use batch::{BadCell, BadRow, Batch, RowLocation};
pub use cell::{to_json, value_from_json};
pub use columnar::read_parquet_metadata;
pub use duplicates::{CopyNumbers, DuplicateCounter};
pub use error::FileReadError;
pub use regroup::regroup;
pub use row_filter::{EVENT_TIME, FilteredBatch, IngestFilter};
pub use selection::{ColumnMapping, ColumnSelection, ColumnTypes, UndeclaredColumns};
pub use table_file::{TableFile, is_table};
pub use timestamp::{parse as parse_timestamp, to_text as format_timestamp};

#[cfg(test)]
mod tests;
