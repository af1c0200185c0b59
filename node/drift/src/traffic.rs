//! Counts the predictions that a deployment has served, whether or not they were logged.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, Range};

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::monitoring::monitor::DriftWindow;
use futures::future::BoxFuture;

use super::windows::Windows;

/// Row counts by the start and end of their window.
type RowsByWindow = BTreeMap<(Timestamp, Timestamp), u64>;

/// The rows of the drift windows that overlap a period. A version without a reference counts none.
pub fn served_by_window<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
    period: Range<Timestamp>,
) -> BoxFuture<'a, Result<RowsByWindow, Failure>> {
    Box::pin(async move {
        let configured = super::window_micros_of(&context.control.current(), deployment);
        let mut served = BTreeMap::new();
        let add = |start: Timestamp, _, window: DriftWindow| {
            if start >= period.end {
                return ControlFlow::Break(());
            }
            let end = start.plus_micros(window.window_micros().unwrap_or(configured));
            if end > period.start {
                *served.entry((start, end)).or_default() += window.counts.rows;
            }
            ControlFlow::Continue(())
        };
        let from = period.start.plus_micros(-configured);
        let windows = Windows::Stored(Consistency::Linearizable);
        windows.visit(context, caller, deployment, from, add).await?;
        Ok(served)
    })
}
