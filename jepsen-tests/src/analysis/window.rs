//! Checks windows. They are linearizable. Every total lies between what was acknowledged before the read and what had begun by
//! its end. The total at the end is exact.

use std::collections::BTreeMap;

use super::{Findings, linear, may_have_happened, response_of};
use crate::history::{Call, Event, OpResponse, Outcome};

/// Checks windows.
pub(super) fn check(events: &[&Event], findings: &mut Findings) {
    linear::counters(events, findings);
    let mut windows: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in events {
        windows.entry(&event.key).or_default().push(event);
    }
    for (key, events) in windows {
        for read in &events {
            if let Some(OpResponse::Total { count, sum }) = response_of(read) {
                recount(key, read, *count, *sum, &events, findings);
            }
        }
    }
}

fn recount(key: &str, read: &Event, count: u64, sum: i64, events: &[&Event], findings: &mut Findings) {
    // The number and the sum of the rows that must be included, and of those that may be.
    let mut must = (0_u64, 0_i64);
    let mut may = (0_u64, 0_i64);
    for event in events {
        let Call::Add { size } = event.call else { continue };
        if matches!(event.outcome, Outcome::Ok { .. }) && event.ended_us < read.called_us {
            must = (must.0 + 1, must.1 + size);
        }
        if may_have_happened(event) && event.called_us <= read.ended_us {
            may = (may.0 + 1, may.1 + size);
        }
    }
    let message = || {
        format!(
            "{key}: {count} rows with the sum {sum}, where {must:?} were acknowledged and {may:?} started"
        )
    };
    findings.report_lost(
        usize::try_from(must.0.saturating_sub(count)).unwrap_or(usize::MAX),
        message,
    );
    findings.report_duplicated(
        usize::try_from(count.saturating_sub(may.0)).unwrap_or(usize::MAX),
        message,
    );
    if (must.0..=may.0).contains(&count) && !(must.1..=may.1).contains(&sum) {
        findings.report_inconsistent(message);
    }
}
