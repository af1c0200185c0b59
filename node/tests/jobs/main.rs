//! Training jobs on the command line: cancelled jobs, ID columns, weeks without failures, and objects that are deleted while
//! they are in use.

#![allow(
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]

mod alias;
mod boosted;
mod calm_weeks;
mod cancelled;
mod champion;
mod classes;
mod dry_run;
mod merchant_ids;
#[path = "../support/nodes.rs"]
mod nodes;
mod operating;
mod serving_node;
mod terminal;
