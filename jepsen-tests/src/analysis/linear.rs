//! Converts histories for the linearizability checker, and records its verdicts.

use std::collections::BTreeMap;
use std::time::Duration;

use super::{Findings, may_have_happened, response_of};
use crate::checker::{History, Limits, Model, Operation, Verdict, check_each};
use crate::history::{Call, Event, OpResponse, Outcome};
use crate::model::{
    AppendList, CasRegister, Counter, CounterCall, CounterOutput, ListCall, ListOutput, RegisterCall,
    RegisterOutput,
};

/// Time limit of the checker for one workload.
const CHECK_TIMEOUT: Duration = Duration::from_secs(120);

/// Checks registers.
pub(super) fn registers(events: &[&Event], findings: &mut Findings) {
    let translate = |event: &Event| {
        let call = match event.call {
            Call::Read { .. } => RegisterCall::Read,
            Call::Write { value } => RegisterCall::Write(value),
            Call::CompareAndSet { expected, new } => RegisterCall::CompareAndSet { expected, new },
            _ => return None,
        };
        let response = match response_of(event) {
            Some(OpResponse::Value { value, .. }) => Some(RegisterOutput::Value(*value)),
            Some(OpResponse::Done) => Some(RegisterOutput::Done),
            Some(OpResponse::Mismatch) => Some(RegisterOutput::Mismatch),
            _ => None,
        };
        Some((call, response))
    };
    check(
        &CasRegister,
        events,
        findings,
        translate,
        CasRegister::resolve_unknown,
    );
}

/// Checks lists.
pub(super) fn lists(events: &[&Event], findings: &mut Findings) {
    let translate = |event: &Event| {
        let call = match event.call {
            Call::Read { .. } => ListCall::Read,
            Call::Append { item } => ListCall::Append(item),
            _ => return None,
        };
        let response = match response_of(event) {
            Some(OpResponse::Items { items, .. }) => Some(ListOutput::Items(items.clone())),
            Some(OpResponse::Done) => Some(ListOutput::Done),
            _ => None,
        };
        Some((call, response))
    };
    check(
        &AppendList,
        events,
        findings,
        translate,
        AppendList::resolve_unknown,
    );
}

/// Checks counters.
pub(super) fn counters(events: &[&Event], findings: &mut Findings) {
    let translate = |event: &Event| {
        let call = match event.call {
            Call::Read { .. } => CounterCall::Read,
            Call::Add { size } => CounterCall::Add(size),
            _ => return None,
        };
        let response = match response_of(event) {
            Some(OpResponse::Total { count, sum }) => Some(CounterOutput::Total {
                count: *count,
                sum: *sum,
            }),
            Some(OpResponse::Done) => Some(CounterOutput::Done),
            _ => None,
        };
        Some((call, response))
    };
    check(&Counter, events, findings, translate, |history| history);
}

/// A call and its response, or `None` if the outcome is unknown.
type Translated<M> = (<M as Model>::Call, Option<<M as Model>::Output>);

fn check<M: Model>(
    model: &M,
    events: &[&Event],
    findings: &mut Findings,
    translate: impl Fn(&Event) -> Option<Translated<M>>,
    resolve: impl Fn(History<M>) -> History<M>,
) {
    let mut histories: BTreeMap<&str, History<M>> = BTreeMap::new();
    let mut events_by_key: BTreeMap<&str, Vec<&Event>> = BTreeMap::new();
    // Failed operations are skipped. If one took effect nevertheless, nothing explains the value that a client read.
    for event in events.iter().filter(|event| may_have_happened(event)) {
        let Some((call, response)) = translate(event) else {
            findings.report_inconsistent(|| format!("unexpected operation: {}", describe_event(event)));
            continue;
        };
        let operation = match response {
            Some(response) => Operation::answered(call, event.called_us, response, event.ended_us),
            None => Operation::unknown(call, event.called_us),
        };
        histories.entry(&event.key).or_default().push(operation);
        events_by_key.entry(&event.key).or_default().push(event);
    }
    let histories = histories
        .into_iter()
        .map(|(key, history)| (key, resolve(history)))
        .collect();
    let limits = Limits {
        time: CHECK_TIMEOUT,
        ..Limits::default()
    };
    for (key, verdict) in check_each(model, &histories, limits) {
        findings.checked += 1;
        match verdict {
            Verdict::Linearizable => {}
            Verdict::Violation(violation) => findings.report_inconsistent(|| {
                let events = &events_by_key[key];
                let last = violation.order.last().map(|last| describe_event(events[*last]));
                format!(
                    "{key}: no order of {} operations explains {}; {} of them were linearized, the last is {}",
                    events.len(),
                    describe_event(events[violation.stuck_at]),
                    violation.order.len(),
                    last.unwrap_or_else(|| "none".to_owned()),
                )
            }),
            Verdict::Unknown(why) => {
                findings.undecided += 1;
                findings.describe(|| format!("{key}: {why} after {} operations", histories[key].len()));
            }
        }
    }
}

/// A short description of an operation.
pub(super) fn describe_event(event: &Event) -> String {
    let outcome = match &event.outcome {
        Outcome::Ok { answer } => format!("{answer:?}"),
        Outcome::Failed { why } => format!("failed, {why}"),
        Outcome::Unknown { why } => format!("unknown, {why}"),
    };
    let from = event.called_us;
    let until = event.ended_us;
    format!(
        "{:?} by {} at node {} from {from} to {until} us: {outcome}",
        event.call, event.client, event.node
    )
}
