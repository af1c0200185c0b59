//! File ingestion with the built binary: it must store values faithfully, and report each value that it cannot parse.
//!
//! `inputs/` has small files as written by pandas, R, SQL databases, Spark and spreadsheets.

mod batch;
mod cases;
mod exporters;
mod items;
mod loads;
mod models;
mod notations;
mod spines;

/// The path of an input file.
fn input(name: &str) -> String {
    format!("{}/tests/files/inputs/{name}", env!("CARGO_MANIFEST_DIR"))
}
