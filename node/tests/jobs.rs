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

use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;

/// Starts a node with these definitions. Requests get a long timeout, because they may wait for training.
async fn start_node(definitions: &str) -> (Nodes, Terminal) {
    let (nodes, terminal) = Terminal::start(definitions).await;
    (nodes, terminal.with_variable("COVEY_TIMEOUT", "120s"))
}
