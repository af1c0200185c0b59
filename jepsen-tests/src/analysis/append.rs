//! Checks lists: they are linearizable, each item names the one before it, no item occurs twice, and at the end no acknowledged
//! item is missing.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, linear, response_of};
use crate::history::{Call, Event, OpResponse, Outcome};

/// Checks the histories of aliases.
pub(super) fn check(events: &[&Event], findings: &mut Findings) {
    linear::lists(events, findings);
    // The last read of each key, by the time of its call.
    let mut last: BTreeMap<&str, &Event> = BTreeMap::new();
    for event in events {
        let Some(OpResponse::Items { items, previous }) = response_of(event) else {
            continue;
        };
        check_chain(event, items, previous, findings);
        let newest = last.entry(&event.key).or_insert(event);
        if newest.called_us < event.called_us {
            *newest = event;
        }
    }
    for (key, read) in last {
        let Some(OpResponse::Items { items, .. }) = response_of(read) else {
            continue;
        };
        let seen: BTreeSet<u64> = items.iter().copied().collect();
        let missing: Vec<u64> = events
            .iter()
            .filter(|event| event.key == key && event.ended_us < read.called_us)
            .filter_map(|event| match (&event.call, &event.outcome) {
                (Call::Append { item }, Outcome::Ok { .. }) => {
                    Some(*item).filter(|item| !seen.contains(item))
                }
                _ => None,
            })
            .collect();
        findings.report_lost(missing.len(), || {
            format!("{key}: {missing:?} were acknowledged and are not in {items:?}")
        });
    }
}

fn check_chain(event: &Event, items: &[u64], previous: &[u64], findings: &mut Findings) {
    let distinct: BTreeSet<&u64> = items.iter().collect();
    let duplicates = items.len() - distinct.len();
    findings.report_duplicated(duplicates, || {
        format!("{}: duplicate items in {items:?}", event.key)
    });
    let expected: Vec<u64> = std::iter::once(0)
        .chain(items.iter().copied())
        .take(items.len())
        .collect();
    if expected != previous {
        findings.report_inconsistent(|| {
            format!(
                "{}: items {items:?} have inconsistent predecessors {previous:?}",
                event.key
            )
        });
    }
}
