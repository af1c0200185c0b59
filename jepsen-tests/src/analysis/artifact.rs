//! Checks artifacts: every acknowledged or referenced file downloads at the end, and no download returns other content.

use std::collections::BTreeMap;

use super::{Findings, may_have_happened, response_of};
use crate::history::{Call, Event, OpResponse, Outcome};

/// Checks each file separately.
pub(super) fn check(events: &[&Event], findings: &mut Findings) {
    let mut files: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in events {
        files.entry(&event.key).or_default().push(event);
    }
    for (name, events) in files {
        check_file(name, &events, findings);
        findings.checked += 1;
    }
}

fn check_file(name: &str, events: &[&Event], findings: &mut Findings) {
    let published = events.iter().find_map(|event| {
        let Call::Publish { checksum } = event.call else {
            return None;
        };
        Some((*event, OpResponse::File { checksum }))
    });
    let Some((publish, expected)) = published else {
        findings.report_inconsistent(|| format!("{name} is referenced but was never published"));
        return;
    };
    for event in events.iter().filter(|event| !event.call.is_write()) {
        if response_of(event).is_some_and(|content| *content != expected) {
            findings.report_inconsistent(|| {
                format!("{name} was corrupt when downloaded from node {}", event.node)
            });
        }
    }
    let mut finals = events.iter().filter(|event| event.call == Call::FinalDownload);
    let versions = finals.clone().filter_map(|event| response_of(event)).count();
    match finals.next_back().map(|event| &event.outcome) {
        None => findings.report_lost(
            usize::from(response_of(publish) == Some(&OpResponse::Done)),
            || format!("{name} was acknowledged, but no version references it"),
        ),
        Some(Outcome::Failed { why } | Outcome::Unknown { why }) => {
            findings.report_lost(1, || {
                format!("{name} is referenced but cannot be downloaded: {why}")
            });
        }
        Some(Outcome::Ok { .. }) => {}
    }
    let allowed = usize::from(may_have_happened(publish));
    findings.report_duplicated(versions.saturating_sub(allowed), || {
        format!("{name} is in {versions} versions, expected at most {allowed}")
    });
}
