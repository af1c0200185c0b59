//! The rows and columns of a training set, as a trainer reads them.

pub(crate) mod columns;
pub(crate) mod dataset_rows;
pub(crate) mod row_origins;
pub(crate) mod stored_dataset;
pub(crate) mod time_split;
