//! Monitoring: drift windows, the prediction log, live quality and alert rules.
//!
//! For example, each node counts the values that a deployment has served, and flushes the counts to the hourly window of its [`monitor`].
//! The closed window gets a drift report, which can raise an alert. The [`prediction_log`] keeps predictions until their labels arrive.

pub mod alerting;
pub mod monitor;
pub mod prediction_log;
pub mod quality;
