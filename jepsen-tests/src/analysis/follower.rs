//! Checks follower reads: the data is no older than the requested bound or the reported staleness, and includes the client's own
//! writes if requested.

use std::collections::BTreeMap;

use super::{Findings, linear, response_of};
use crate::history::{Call, Event, OpResponse, Outcome, ReadConsistency};

/// A write of an item whose values only increase.
struct Write {
    value: u64,
    called_us: u64,
    acknowledged_us: Option<u64>,
}

/// Checks items with one writer each.
pub(super) fn check(events: &[&Event], findings: &mut Findings) {
    let mut items: BTreeMap<&str, (Vec<Write>, Vec<&Event>)> = BTreeMap::new();
    for event in events {
        let (writes, reads) = items.entry(&event.key).or_default();
        match event.call {
            Call::Write { value } => writes.push(Write {
                value,
                called_us: event.called_us,
                acknowledged_us: matches!(event.outcome, Outcome::Ok { .. }).then_some(event.ended_us),
            }),
            _ => reads.push(event),
        }
    }
    for (key, (writes, reads)) in items {
        findings.checked += 1;
        for read in reads {
            check_read(key, read, &writes, findings);
        }
    }
}

fn check_read(key: &str, read: &Event, writes: &[Write], findings: &mut Findings) {
    let Call::Read { fresh } = &read.call else {
        return;
    };
    let (value, staleness_us) = match response_of(read) {
        Some(OpResponse::Value { value, staleness_us }) => (*value, *staleness_us),
        Some(OpResponse::Prediction { feature, prediction }) => {
            if *prediction != predicted(*feature) {
                findings.report_inconsistent(|| {
                    format!(
                        "{key}: not the prediction of {feature}: {}",
                        linear::describe_event(read)
                    )
                });
            }
            (*feature, 0)
        }
        _ => return,
    };
    let age_us = match fresh {
        ReadConsistency::Linearizable | ReadConsistency::OwnWrites => 0,
        ReadConsistency::Bounded(millis) => (millis * 1_000).min(staleness_us),
        ReadConsistency::Local => staleness_us,
    };
    let since = read.called_us.saturating_sub(age_us);
    let acknowledged = writes
        .iter()
        .filter(|write| write.acknowledged_us.is_some_and(|at| at < since))
        .map(|write| write.value)
        .max()
        .unwrap_or(0);
    if value < acknowledged {
        findings.report_inconsistent(|| {
            format!(
                "{key}: {acknowledged} was acknowledged {age_us} us before the call of {}",
                linear::describe_event(read)
            )
        });
    }
    let started = writes
        .iter()
        .filter(|write| write.called_us <= read.ended_us)
        .map(|write| write.value)
        .max()
        .unwrap_or(0);
    // The history does not contain a write whose outcome is still unknown to its client; its value is the one after the last.
    if value > started + 1 {
        findings.report_inconsistent(|| {
            format!(
                "{key}: only writes up to {started} had started by {}",
                linear::describe_event(read)
            )
        });
    }
}

/// The exact prediction of the linear model: integers of this size are not rounded.
#[allow(
    clippy::cast_precision_loss,
    reason = "the number of a write is far below 2^53"
)]
fn predicted(feature: u64) -> f64 {
    1.0 + 2.0 * feature as f64
}
