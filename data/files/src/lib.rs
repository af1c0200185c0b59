//! Reads tabular input files into typed values, for both the CLI and nodes.
//!
//! Column types are declared, but value formats may vary by file. Invariants: no value silently differs from the file; an invalid
//! value affects only its own row, and the error names its line; an unselected column never causes an error.

pub mod address;
mod array;
mod batch;
mod cell;
mod columnar;
mod copies;
mod delimited;
pub mod encode;
mod fault;
mod heading;
mod letters;
mod missing;
mod moment;
mod notes;
mod number;
mod objects;
pub mod pieces;
mod regroup;
mod sequence;
mod sieve;
mod table_file;
mod truth;

pub use array::{Cell, Unread, arrow_array, arrow_type, cells, inputs, own_type, written_type};
pub use batch::{BadCell, BadRow, Batch, Place};
pub use cell::{of_json, to_json};
pub use columnar::head;
pub use copies::{Copies, Numbered};
pub use fault::Fault;
pub use heading::{Names, Others, Types, Wanted};
pub use moment::{of_text as moment_of_text, to_text as moment_text};
pub use regroup::regroup;
pub use sieve::{EVENT_TIME, Sieve, Sifted};
pub use table_file::{TableFile, is_table};

#[cfg(test)]
mod tests;
