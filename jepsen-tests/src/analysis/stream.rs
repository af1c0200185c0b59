//! Checks a stored stream. It has every acknowledged version, and none that was rejected or never sent. The rows and window sums of
//! every derived view equal a recount of the stream's rows.

use std::collections::{BTreeMap, BTreeSet};

use super::{Findings, may_have_happened, response_of};
use crate::history::{Call, DerivedView, Event, OpResponse, StreamRow, StreamState};

/// Checks the final reads of a stream.
pub(super) fn check(events: &[&Event], findings: &mut Findings) {
    let state = events.iter().rev().find_map(|event| match response_of(event) {
        Some(OpResponse::Stream { state }) => Some(state),
        _ => None,
    });
    let Some(state) = state.filter(|state| !state.views.is_empty()) else {
        findings.undecided += 1;
        findings.describe(|| "the stream and its views were not read at the end".to_owned());
        return;
    };
    let mut sent: BTreeMap<i64, Versions<'_>> = BTreeMap::new();
    for event in events {
        if let Call::PushVersion { id, version, row, .. } = &event.call {
            sent.entry(*id)
                .or_default()
                .insert(*version, (row.as_ref(), *event));
        }
    }
    check_current_rows(&sent, state, findings);
    check_versions(&sent, state, findings);
    for view in &state.views {
        check_view(&state.rows, view, findings);
    }
    findings.checked += sent.len();
}

/// Whether every view equals a recount of the stream.
pub(crate) fn views_match_stream(state: &StreamState) -> bool {
    let mut findings = Findings::default();
    for view in &state.views {
        check_view(&state.rows, view, &mut findings);
    }
    findings.passes()
}

/// The versions of an event by number, each with its row, unless it is a deletion, and its push.
type Versions<'a> = BTreeMap<i64, (Option<&'a StreamRow>, &'a Event)>;

/// What the event may be as of version `until`: the last acknowledged version, or a later one with an unknown outcome.
fn allowed_rows<'a>(versions: &Versions<'a>, until: i64) -> Vec<Option<&'a StreamRow>> {
    let mut allowed = Vec::new();
    for (_, (row, push)) in versions.range(..=until).rev() {
        if may_have_happened(push) {
            allowed.push(*row);
        }
        if response_of(push).is_some() {
            return allowed;
        }
    }
    allowed.push(None);
    allowed
}

/// Whether a push that may have taken effect had such a row.
fn was_sent(versions: &Versions<'_>, is_match: impl Fn(&StreamRow) -> bool) -> bool {
    versions
        .values()
        .any(|(row, push)| may_have_happened(push) && row.is_some_and(&is_match))
}

fn check_current_rows(sent: &BTreeMap<i64, Versions<'_>>, state: &StreamState, findings: &mut Findings) {
    let mut stored: BTreeMap<i64, &StreamRow> = BTreeMap::new();
    for row in &state.rows {
        if stored.insert(row.id, row).is_some() {
            findings.report_duplicated(1, || format!("the stream has event {} twice", row.id));
        } else if !sent.contains_key(&row.id) {
            findings.report_duplicated(1, || format!("the stream has {row:?}, which was never sent"));
        }
    }
    for (id, versions) in sent {
        let found = stored.get(id).copied();
        let allowed = allowed_rows(versions, i64::MAX);
        if allowed.contains(&found) {
            continue;
        }
        let message = || format!("event {id} is {found:?} in the stream, but must be one of {allowed:?}");
        if found.is_none_or(|found| was_sent(versions, |row| row == found)) {
            findings.report_lost(1, message);
        } else {
            findings.report_duplicated(1, message);
        }
    }
}

/// Checks the versions that were replaced too, by the amount of their event just after their created time.
fn check_versions(sent: &BTreeMap<i64, Versions<'_>>, state: &StreamState, findings: &mut Findings) {
    let amounts: BTreeMap<i64, i64> = state.amounts.iter().copied().collect();
    for (id, versions) in sent {
        for number in versions.keys() {
            let Some(&found) = amounts.get(number) else {
                findings.undecided += 1;
                findings.describe(|| format!("version {number} of event {id} was not read at the end"));
                continue;
            };
            let rows = allowed_rows(versions, *number).into_iter();
            let allowed: Vec<i64> = rows.map(|row| row.map_or(0, |row| row.amount)).collect();
            if allowed.contains(&found) {
                continue;
            }
            let message = || {
                format!(
                    "as of version {number}, event {id} has the amount {found}, but must have one of {allowed:?}"
                )
            };
            if found == 0 || was_sent(versions, |row| row.amount == found) {
                findings.report_lost(1, message);
            } else {
                findings.report_duplicated(1, message);
            }
        }
    }
}

fn check_view(stream: &[StreamRow], view: &DerivedView, findings: &mut Findings) {
    let entity = &view.entity;
    let mut missing = BTreeSet::new();
    let mut sums = BTreeMap::<&String, i64>::new();
    for row in stream {
        let Some(key) = row.keys.get(entity) else { continue };
        let keys = BTreeMap::from([(entity.clone(), key.clone())]);
        missing.insert(StreamRow { keys, ..*row });
        if row.event_time_us >= view.window_start_us {
            *sums.entry(key).or_default() += row.amount;
        }
    }
    for row in &view.rows {
        if !missing.remove(row) {
            findings.report_duplicated(1, || format!("the {entity} view has the extra row {row:?}"));
        }
    }
    for row in missing {
        findings.report_lost(1, || format!("the {entity} view lacks {row:?}"));
    }
    let keys: BTreeSet<&String> = sums.keys().copied().chain(view.sums.keys()).collect();
    for key in keys {
        let found = view.sums.get(key);
        let recount = sums.get(key).copied().unwrap_or(0);
        if found != Some(&recount) {
            findings
                .report_inconsistent(|| format!("{key} has the sum {found:?}, but the recount is {recount}"));
        }
    }
}
