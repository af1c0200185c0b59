//! Monitoring of served predictions, on the command line with the built binary: drift of complete windows, missing features,
//! labels in any order, and the prediction log as training data.

mod complete_windows;
mod early_labels;
mod missing_features;
mod prediction_log;
mod shop;
