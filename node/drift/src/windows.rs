//! Reads the counters of windows in time order: as they are stored, or as a replay sees them.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::monitoring::monitor::DriftWindow;
use covey_state::registry::VersionId;
use covey_state::{Key, Record, Timestamp};
use futures::future::BoxFuture;

use super::listing::visit;

/// Windows by start and version.
pub(super) type WindowMap = BTreeMap<(Timestamp, VersionId), DriftWindow>;

/// Where a deployment's windows come from.
#[derive(Debug, Clone, Copy)]
pub(super) enum Windows<'a> {
    /// The log.
    Stored(Consistency),
    /// The log, merged into windows of this length where that is a multiple of their own.
    Merged(i64),
    /// The rows of a training set.
    Counted(&'a WindowMap),
}

impl<'a> Windows<'a> {
    /// Visits the windows that start at or after `from`, until `each` breaks.
    pub(super) fn visit(
        self,
        context: &'a Context,
        caller: &'a Caller,
        deployment: &'a str,
        from: Timestamp,
        mut each: impl FnMut(Timestamp, VersionId, DriftWindow) -> ControlFlow<()> + Send + 'a,
    ) -> BoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let (consistency, length) = match self {
                Self::Stored(consistency) => (consistency, None),
                Self::Merged(length) => (Consistency::Linearizable, Some(length)),
                Self::Counted(windows) => {
                    for ((start, version), window) in windows.range((from, VersionId::default())..) {
                        if each(*start, version.clone(), window.clone()).is_break() {
                            break;
                        }
                    }
                    return Ok(());
                }
            };
            let configured = super::window_micros_of(&context.control.current(), deployment);
            // The merged windows of all versions with one start.
            let mut pending = WindowMap::new();
            let add = |key: Key, record: Record| -> ControlFlow<()> {
                let (Key::DriftWindow(_, start, version), Record::DriftWindow(window)) = (key, record) else {
                    return ControlFlow::Break(());
                };
                let Some(length) = length else {
                    return each(start, version, window);
                };
                let start = start.floor_to(length);
                if pending.keys().any(|(earlier, _)| *earlier < start) {
                    for ((start, version), merged) in std::mem::take(&mut pending) {
                        each(start, version, merged)?;
                    }
                }
                if start >= from {
                    let own = window.window_micros().unwrap_or(configured);
                    merge_as(pending.entry((start, version)).or_default(), &window, own, length);
                }
                ControlFlow::Continue(())
            };
            let first = Key::DriftWindow(deployment.to_owned(), from, VersionId::default());
            visit(context, caller, first, consistency, add).await?;
            for ((start, version), merged) in pending {
                if each(start, version, merged).is_break() {
                    break;
                }
            }
            Ok(())
        })
    }
}

/// Adds the counters of a window.
pub(super) fn merge(sum: &mut DriftWindow, window: &DriftWindow) {
    sum.counts.merge(&window.counts);
    if let Some(details) = &window.details {
        sum.details.get_or_insert_default().merge(details);
    }
}

/// Adds a window of length `own` to one of `length`. If any does not fit, the sum keeps that length, so that readers notice.
fn merge_as(sum: &mut DriftWindow, window: &DriftWindow, own: i64, length: i64) {
    let recorded = if length % own == 0 { sum.window_micros().unwrap_or(length) } else { own };
    merge(sum, window);
    sum.details.get_or_insert_default().window_micros = recorded;
}
