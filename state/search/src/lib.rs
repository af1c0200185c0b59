//! Searches experiment runs and logged models, with MLflow's filter syntax. It only reads a group's state.
//!
//! For example, `metrics.auc > 0.9` is parsed by [`filter`] into a [`Search`]. In each group, [`find()`] picks an index and returns a
//! page of matching runs, and [`PageMerger`] merges those pages in order.

pub mod filter;
mod find;
mod like;
mod page;
mod search;

pub use self::find::find;
pub use self::page::{PageMerger, Rank, RunSortKey};
pub use self::search::{
    Attribute, Column, Comparison, Condition, DatasetField, Lifecycle, Order, Search, ValuePredicate,
};
