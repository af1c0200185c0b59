//! Reads tabular input files into typed values, for both the CLI and nodes.
//!
//! Column types are declared, but value formats may vary by file. Invariants: no value silently differs from the file; an invalid
//! value affects only its own row, and the error names its line; an unselected column never causes an error.

pub mod address;
mod array;
mod batch;
mod boolean;
pub mod bucket;
mod cell;
mod cell_parser;
pub mod chunks;
mod columnar;
pub mod connection;
mod constants;
mod conventions;
mod converter;
mod delimited;
mod duplicates;
pub mod encode;
mod entity_batcher;
mod error;
pub mod footer;
mod format;
mod json_rows;
mod json_text;
mod missing;
mod notes;
mod number;
mod options;
mod partition;
mod payload;
mod read_state;
mod regroup;
mod renames;
mod row_filter;
mod selection;
mod sequence;
mod table_file;
mod table_layout;
mod text_stream;
mod timestamp;
mod workbook;

pub use array::reading::{Cell, CellError};
pub use array::type_choice::{check_type, file_type, model_input_type, request_type};
pub use array::{arrow_array, arrow_type, infer_type, inputs, written_type};
pub use batch::{BadCell, BadRow, Batch, RowLocation};
pub use cell::{column_from_json, to_json, value_from_json};
pub use columnar::{RowKeys, column_ranges, footer_range, read_parquet_metadata};
pub use converter::{Converter, cells};
pub use duplicates::{CopyNumbers, DuplicateCounter};
pub use entity_batcher::{
    CompactBatch, EntityBatcher, LANE_BYTES, LANES_MAX, Lane, Released, RowSink, SlotClass, SpillingBatcher,
    TaggedBatch,
};
pub use error::FileReadError;
pub use format::{HEAD_BYTES, detect_format, is_table, skip_reason, skip_reason_by_name};
pub use json_rows::RowDecoder;
pub use options::{
    DateOrder, DecimalSeparator, Escape, FileFormat, FormatOptions, ReadOptions, TimestampUnit, ValueOptions,
};
pub use partition::{is_marker, partition_values};
pub use payload::row_payloads;
pub use regroup::regroup;
pub use row_filter::{EVENT_TIME, FilteredBatch, IngestFilter};
pub use selection::{ColumnMapping, ColumnSelection, ColumnTypes, UndeclaredColumns};
pub use table_file::TableFile;
pub use table_layout::{ExcludedRows, TableField};
pub use timestamp::{parse as parse_timestamp, to_text as format_timestamp};

#[cfg(test)]
mod tests;
