//! Parses text as typed values, by the conventions of a column.

pub(crate) mod boolean;
pub(crate) mod cell;
pub(crate) mod cell_parser;
pub(crate) mod conventions;
pub(crate) mod json_text;
pub(crate) mod missing;
pub(crate) mod number;
pub(crate) mod sequence;
pub(crate) mod timestamp;
