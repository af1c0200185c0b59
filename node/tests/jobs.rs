//! Training jobs on the command line: cancelled jobs, ID columns, weeks without failures, and objects that are deleted while
//! they are in use.

mod alias;
mod boosted;
mod calm_weeks;
mod cancelled;
mod champion;
mod classes;
mod dry_run;
mod merchant_ids;
mod operating;
mod serving_node;
mod terminal;
