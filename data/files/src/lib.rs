//! Reads tabular input files into typed values, for both the CLI and nodes.
//!
//! Column types are declared, but value formats may vary by file. Invariants: no value silently differs from the file; an invalid
//! value affects only its own row, and the error names its line; an unselected column never causes an error.

mod array;
mod batch;
mod converter;
mod error;
mod loading;
mod locations;
mod options;
mod parsing;
mod payload;
mod readers;
mod upload;
mod writers;

pub use array::reading::{Cell, CellError};
pub use array::type_choice::{check_type, file_type, model_input_type, request_type};
pub use array::{arrow_array, arrow_type, infer_type, inputs, written_type};
pub use batch::{BadCell, BadRow, Batch, RowLocation};
pub use converter::{Converter, cells};
pub use error::FileReadError;
pub use loading::{
    FILE_COLUMNS_MAX, LoadError, LoadOptions, LoadProgress, LoadSummary, LoadedColumn, StagedFiles, load,
};
pub use locations::{address, bucket, connection};
pub use options::{
    DateOrder, DecimalSeparator, Escape, FileFormat, FormatOptions, ReadOptions, TimestampUnit, ValueOptions,
};
pub use parsing::cell::{column_from_json, to_json, value_from_json};
pub use parsing::timestamp::{
    is_local as is_local_time, parse as parse_timestamp, to_text as format_timestamp,
};
pub use payload::row_payloads;
pub use readers::columnar::{RowKeys, column_ranges, footer_range, read_parquet_metadata};
pub use readers::format::{HEAD_BYTES, detect_format, is_table, skip_reason, skip_reason_by_name};
pub use readers::json_rows::RowDecoder;
pub use readers::partition::{is_marker, partition_values};
pub use readers::selection::{ColumnMapping, ColumnSelection, ColumnTypes, UndeclaredColumns};
pub use readers::table_file::TableFile;
pub use readers::table_layout::{ExcludedRows, TableField};
pub use upload::duplicates::{CopyNumbers, DuplicateCounter};
pub use upload::entity_batcher::{
    CompactBatch, EntityBatcher, LANE_BYTES, LANES_MAX, Lane, Released, RowSink, SlotClass, SpillingBatcher,
    TaggedBatch,
};
pub use upload::event_columns::EventColumns;
pub use upload::row_filter::{EVENT_TIME, FilteredBatch, IngestFilter};
pub use writers::regroup::regroup;
pub use writers::{chunks, encode, footer};

#[cfg(test)]
mod tests;
