//! Prepares the rows of a file for a node: filters, numbers and rearranges them.

pub(crate) mod duplicates;
pub(crate) mod entity_batcher;
pub(crate) mod event_columns;
pub(crate) mod row_filter;
