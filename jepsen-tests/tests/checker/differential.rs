//! Compares the verdicts with those of other checkers: `stateright` on small histories of registers, `adya` on histories of
//! lists.

use covey_jepsen::checker::{Limits, Operation, Verdict, check};
use covey_jepsen::model::{AppendList, CasRegister, ListCall, ListOutput, RegisterCall, RegisterOutput};
use serde_json::{Value, json};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

use crate::checker::generated::{self, ListHistory, RegisterHistory, Shape};

/// The register as a specification for `stateright`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Register(u64);

impl SequentialSpec for Register {
    type Op = RegisterCall;
    type Ret = RegisterOutput;

    fn invoke(&mut self, call: &RegisterCall) -> RegisterOutput {
        match call {
            RegisterCall::Read => RegisterOutput::Value(self.0),
            RegisterCall::Write(value) => {
                self.0 = *value;
                RegisterOutput::Done
            }
            RegisterCall::CompareAndSet { expected, new } if *expected == self.0 => {
                self.0 = *new;
                RegisterOutput::Done
            }
            RegisterCall::CompareAndSet { .. } => RegisterOutput::Mismatch,
        }
    }
}

/// The events of a history in time order: the number of an operation, and whether it begins or ends.
fn ordered_events<C, A>(history: &[Operation<C, A>]) -> Vec<(usize, bool)> {
    let mut events = Vec::new();
    for (number, operation) in history.iter().enumerate() {
        events.push((operation.called_at, number, false));
        events.extend(operation.end.as_ref().map(|(_, at)| (*at, number, true)));
    }
    events.sort_unstable();
    events
        .into_iter()
        .map(|(_, number, is_end)| (number, is_end))
        .collect()
}

/// Checks with `stateright`. Each operation is a separate thread, so that only real time orders them; an operation that never
/// ends occupies its thread forever.
fn stateright_passes(history: &RegisterHistory) -> bool {
    let mut tester = LinearizabilityTester::new(Register::default());
    for (number, is_end) in ordered_events(history) {
        let operation = &history[number];
        match (&operation.end, is_end) {
            (Some((response, _)), true) => tester.on_return(number, *response).unwrap(),
            _ => tester.on_invoke(number, operation.call).unwrap(),
        };
    }
    tester.is_consistent()
}

#[test]
fn stateright_agrees_on_small_valid_and_invalid_histories() {
    let mut valid = 0;
    let mut invalid = 0;
    for seed in 0..3_000 {
        let shape = Shape {
            clients: 3,
            operations: 7,
            unknown: 0.2,
        };
        let mut history = generated::register(seed, shape);
        let mut rng = generated::seeded_rng(seed);
        generated::mutate_reads(&mut history, &mut rng);
        let ours = check(&CasRegister, &history, Limits::default());
        assert_eq!(
            ours.passes(),
            stateright_passes(&history),
            "seed {seed}: {history:#?}"
        );
        assert!(!matches!(ours, Verdict::Unknown(_)));
        if ours.passes() {
            valid += 1;
        } else {
            invalid += 1;
        }
    }
    assert!(valid >= 500 && invalid >= 500, "{valid} valid, {invalid} invalid");
}

fn adya_passes(history: &ListHistory) -> bool {
    let transaction = |number: usize, is_end: bool| -> Value {
        match (&history[number].call, &history[number].end) {
            (ListCall::Append(item), _) => json!([["append", "list", item]]),
            (ListCall::Read, Some((ListOutput::Items(items), _))) if is_end => json!([["r", "list", items]]),
            (ListCall::Read, _) => json!([["r", "list", null]]),
        }
    };
    let lines: Vec<String> = ordered_events(history)
        .into_iter()
        .map(|(number, is_end)| {
            let kind = if is_end { "ok" } else { "invoke" };
            json!({"type": kind, "process": number, "value": transaction(number, is_end)}).to_string()
        })
        .collect();
    let parsed = adya::History::from_json(&lines.join("\n")).unwrap();
    let report = adya::check(&parsed, adya::Workload::ListAppend, &adya::Opts::default());
    assert_ne!(report.valid, adya::Valid::Unknown, "{:?}", report.anomaly_types);
    report.valid == adya::Valid::True
}

#[test]
fn every_history_that_adya_rejects_is_rejected() {
    let mut valid = 0;
    let mut invalid = 0;
    for seed in 0..600 {
        let shape = Shape {
            clients: 4,
            operations: 30,
            unknown: 0.05,
        };
        let mut history = generated::list(seed, shape);
        let mut rng = generated::seeded_rng(seed);
        if seed % 2 == 0 {
            generated::mutate_lists(&mut history, &mut rng);
        }
        let ours = check(
            &AppendList,
            &AppendList::resolve_unknown(history.clone()),
            Limits::default(),
        )
        .passes();
        let theirs = adya_passes(&history);
        // `adya` ignores appends that no read has returned, so it may accept a history that this checker rejects, but never the
        // reverse.
        assert!(theirs || !ours, "seed {seed}: {history:#?}");
        valid += usize::from(ours);
        invalid += usize::from(!theirs);
    }
    assert!(
        valid >= 200 && invalid >= 100,
        "{valid} valid, {invalid} rejected by both"
    );
}
