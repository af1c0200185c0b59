//! The reader of each file format, and the state and column selection that they share.

pub(crate) mod columnar;
pub(crate) mod constants;
pub(crate) mod delimited;
pub(crate) mod format;
pub(crate) mod json_rows;
pub(crate) mod notes;
pub(crate) mod partition;
pub(crate) mod read_state;
pub(crate) mod renames;
pub(crate) mod selection;
pub(crate) mod table_file;
pub(crate) mod table_layout;
pub(crate) mod text_stream;
pub(crate) mod workbook;
