//! Monitoring of served predictions, on the command line with the built binary: drift of complete windows, missing features,
//! labels in any order, and the prediction log as training data.

#![allow(
    clippy::unwrap_used,
    reason = "a panic fails the test"
)]

mod early_labels;
mod missing_features;
#[path = "../support/nodes.rs"]
mod nodes;
mod record;
mod shop;
mod whole_windows;
