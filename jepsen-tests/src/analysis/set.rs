//! Checks sets: every acknowledged element is present, none is counted twice, and no rejected element is present.

use std::collections::BTreeMap;

use super::{Findings, may_have_happened, response_of};
use crate::history::{Call, Event, OpResponse, Outcome};

/// Checks the reads at the end of the run.
pub(super) fn check(events: &[&Event], findings: &mut Findings) {
    let mut counts: BTreeMap<&str, u64> = BTreeMap::new();
    for event in events {
        if let Some(OpResponse::Elements { counts: seen }) = response_of(event) {
            counts.extend(seen.iter().map(|(element, count)| (element.as_str(), *count)));
        }
    }
    for event in events {
        let Call::Add { .. } = event.call else { continue };
        let key = &event.key;
        let Some(count) = counts.get(key.as_str()).copied() else {
            findings.undecided += 1;
            findings.describe(|| format!("{key} was never read"));
            continue;
        };
        let acknowledged = matches!(event.outcome, Outcome::Ok { .. });
        findings.report_lost(usize::from(acknowledged && count == 0), || {
            format!("{key} was acknowledged but is missing")
        });
        findings.report_duplicated(usize::from(count > 1), || {
            format!("{key} is present {count} times")
        });
        let rejected = !may_have_happened(event) && count > 0;
        findings.report_duplicated(usize::from(rejected), || {
            format!("{key} is present although its push failed")
        });
        findings.checked += 1;
    }
}
