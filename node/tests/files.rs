//! Tests files from users with the built binary: it must store what the file says, and name each value that it cannot read.
//!
//! `inputs/` has small files as written by pandas, R, SQL databases, Spark and spreadsheets.

mod batch;
mod cases;
mod forms;
mod items;
mod loads;
mod models;
mod programs;
mod spines;
mod terminal;
