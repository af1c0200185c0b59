//! Checks banks. Every read, however stale, shows the state after one of the transfers. The total amount never changes. A
//! linearizable read includes every transfer that was acknowledged before it.

use std::collections::BTreeMap;

use super::{Findings, linear, response_of};
use crate::history::{Call, Event, OpResponse, Outcome, ReadConsistency};
use crate::workload::{ACCOUNTS_PER_BANK, OPENING_BALANCE};

/// The balances after each transfer; the first entry is the state before any.
type States = Vec<Vec<i64>>;

/// Checks banks.
pub(super) fn check(events: &[&Event], findings: &mut Findings) {
    let mut banks: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    for event in events {
        banks.entry(&event.key).or_default().push(event);
    }
    for (key, events) in banks {
        let Some(states) = replay(&events) else {
            findings.undecided += 1;
            findings.describe(|| format!("{key}: the transfer numbers have a gap"));
            continue;
        };
        findings.checked += 1;
        for read in &events {
            check_read(key, read, &states, &events, findings);
        }
    }
}

/// Computes the states from the transfers of a bank's only client. The last transfer may have an unknown outcome.
fn replay(events: &[&Event]) -> Option<States> {
    let mut transfers: Vec<(u64, usize, usize, i64)> = events
        .iter()
        .filter_map(|event| match event.call {
            Call::Transfer {
                step,
                from,
                to,
                amount,
            } => Some((step, from, to, amount)),
            _ => None,
        })
        .collect();
    transfers.sort_unstable();
    let mut states = vec![vec![OPENING_BALANCE; ACCOUNTS_PER_BANK]];
    for (step, from, to, amount) in transfers {
        if usize::try_from(step) != Ok(states.len()) {
            return None;
        }
        let mut balances = states[states.len() - 1].clone();
        *balances.get_mut(from)? -= amount;
        *balances.get_mut(to)? += amount;
        states.push(balances);
    }
    Some(states)
}

fn check_read(key: &str, read: &Event, states: &States, events: &[&Event], findings: &mut Findings) {
    let (Some(OpResponse::Accounts { balances, steps }), Call::Read { fresh }) =
        (response_of(read), &read.call)
    else {
        return;
    };
    let step = steps.iter().copied().max().unwrap_or(0);
    let total: i64 = balances.iter().sum();
    let opening = OPENING_BALANCE * i64::try_from(ACCOUNTS_PER_BANK).unwrap_or(0);
    if total != opening {
        findings.report_inconsistent(|| {
            format!("{key}: {total} of {opening} in {}", linear::describe_event(read))
        });
    } else if usize::try_from(step).ok().and_then(|step| states.get(step)) != Some(balances) {
        findings.report_inconsistent(|| {
            format!(
                "{key}: not the state after {step} transfers: {}",
                linear::describe_event(read)
            )
        });
    }
    let acknowledged = events
        .iter()
        .filter(|event| matches!(event.outcome, Outcome::Ok { .. }) && event.ended_us < read.called_us)
        .filter_map(|event| match event.call {
            Call::Transfer { step, .. } => Some(step),
            _ => None,
        })
        .max()
        .unwrap_or(0);
    if *fresh == ReadConsistency::Linearizable && step < acknowledged {
        findings.report_inconsistent(|| {
            format!(
                "{key}: {acknowledged} transfers were acknowledged before {}",
                linear::describe_event(read)
            )
        });
    }
}
