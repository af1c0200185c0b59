//! Training jobs on the command line: cancelled jobs, ID columns, weeks without failures, and objects that are deleted while
//! they are in use.

mod alias;
mod boosted;
mod cancellation;
mod champion;
mod classes;
mod dry_run;
mod merchant_ids;
mod operations;
mod serving_node;
mod single_class;
mod terminal;
