//! The checker's verdict on correct histories and on the smallest incorrect ones, and its limits.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_jepsen::checker::{Exhausted, Limits, Operation, Verdict, check, check_each};
use covey_jepsen::model::{
    AppendList, CasRegister, Counter, CounterCall, CounterOutput, RegisterCall, RegisterOutput,
};

use crate::checker::generated::{self, Shape};

#[test]
fn histories_of_correct_objects_are_linearizable() {
    for seed in 0..100 {
        let shape = Shape {
            clients: 6,
            operations: 150,
            unknown: 0.05,
        };
        let verdict = check(&CasRegister, &generated::register(seed, shape), Limits::default());
        assert_eq!(verdict, Verdict::Linearizable, "seed {seed}");
        let history = AppendList::resolve_unknown(generated::list(seed, shape));
        let verdict = check(&AppendList, &history, Limits::default());
        assert_eq!(verdict, Verdict::Linearizable, "seed {seed}");
    }
}

#[test]
fn an_operation_without_an_outcome_may_take_effect_late_or_never() {
    let pending = Operation::unknown(RegisterCall::Write(7), 0);
    let read = |value, at| Operation::answered(RegisterCall::Read, at, RegisterOutput::Value(value), at + 1);
    let limits = Limits::default();
    let never = [pending.clone(), read(0, 10), read(0, 20)];
    assert!(check(&CasRegister, &never, limits).passes());
    let late = [pending.clone(), read(0, 10), read(7, 20)];
    assert!(check(&CasRegister, &late, limits).passes());
    let once = [pending.clone(), read(7, 10), read(0, 20)];
    assert!(!check(&CasRegister, &once, limits).passes());
    let before_its_call = [
        Operation {
            called_at: 30,
            ..pending
        },
        read(7, 10),
    ];
    assert!(!check(&CasRegister, &before_its_call, limits).passes());
}

#[test]
fn violation_reports_the_stuck_operation_and_the_linearized_prefix() {
    let history = [
        Operation::answered(CounterCall::Add(5), 0, CounterOutput::Done, 10),
        Operation::answered(
            CounterCall::Read,
            20,
            CounterOutput::Total { count: 1, sum: 5 },
            30,
        ),
        Operation::answered(CounterCall::Add(5), 35, CounterOutput::Done, 40),
        Operation::answered(
            CounterCall::Read,
            50,
            CounterOutput::Total { count: 3, sum: 15 },
            60,
        ),
    ];
    match check(&Counter, &history, Limits::default()) {
        Verdict::Violation(violation) => {
            assert_eq!((violation.order, violation.stuck_at), (vec![0, 1, 2], 3))
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_check_without_time_or_memory_does_not_pass() {
    let shape = Shape {
        clients: 8,
        operations: 400,
        unknown: 0.1,
    };
    let history = generated::register(1, shape);
    let no_time = Limits {
        time: Duration::ZERO,
        ..Limits::default()
    };
    let verdict = check(&CasRegister, &history, no_time);
    assert_eq!(verdict, Verdict::Unknown(Exhausted::Time));
    assert!(!verdict.passes());
    let small_cache = Limits {
        states: 10,
        ..Limits::default()
    };
    assert_eq!(
        check(&CasRegister, &history, small_cache),
        Verdict::Unknown(Exhausted::States)
    );
}

#[test]
fn keys_are_checked_independently() {
    let write = Operation::answered(RegisterCall::Write(1), 0, RegisterOutput::Done, 10);
    let read = |value| Operation::answered(RegisterCall::Read, 20, RegisterOutput::Value(value), 30);
    let histories = BTreeMap::from([
        ("good", vec![write.clone(), read(1)]),
        ("stale", vec![write, read(0)]),
        ("untouched", vec![read(0)]),
    ]);
    let verdicts = check_each(&CasRegister, &histories, Limits::default());
    let passes: Vec<(&str, bool)> = verdicts
        .iter()
        .map(|(key, verdict)| (*key, verdict.passes()))
        .collect();
    assert_eq!(passes, [("good", true), ("stale", false), ("untouched", true)]);
}

#[test]
fn resolving_unknown_outcomes_preserves_the_verdict() {
    let shape = Shape {
        clients: 4,
        operations: 16,
        unknown: 0.3,
    };
    let mut valid = 0;
    let mut invalid = 0;
    for seed in 0..1_500 {
        let mut rng = generated::seeded_rng(seed);
        let mut registers = generated::register(seed, shape);
        let mut lists = generated::list(seed, shape);
        if seed % 2 == 0 {
            generated::mutate_reads(&mut registers, &mut rng);
            generated::mutate_lists(&mut lists, &mut rng);
        }
        let limits = Limits::default();
        let plain = check(&CasRegister, &registers, limits).passes();
        let resolved = check(&CasRegister, &CasRegister::resolve_unknown(registers), limits).passes();
        assert_eq!(plain, resolved, "registers of seed {seed}");
        let list = check(&AppendList, &lists, limits).passes();
        let resolved = check(&AppendList, &AppendList::resolve_unknown(lists), limits).passes();
        assert_eq!(list, resolved, "lists of seed {seed}");
        valid += usize::from(plain) + usize::from(list);
        invalid += usize::from(!plain) + usize::from(!list);
    }
    assert!(valid > 500 && invalid > 300, "{valid} valid, {invalid} invalid");
}
