//! Checks that the first seeds of the stream simulation pass, reach every fault and outcome, and are deterministic.

use covey_sim::run::Verbosity;
use covey_sim::streams::{Tally, run};

const SEEDS: u64 = 30;

#[test]
fn first_seeds_pass_and_reach_every_fault_and_outcome() {
    let mut tally = Tally::default();
    for seed in 1..=SEEDS {
        let report = run(seed, Verbosity::Silent);
        assert!(report.failure.is_none(), "{report}");
        tally.add(&report.tally);
    }
    assert_eq!(tally.missing(), Vec::<&str>::new(), "\n{tally}");
}

/// Old backups bring back two earlier states of an event that only views have, each in another entity.
#[test]
fn a_kept_event_returns_to_only_one_entity() {
    let report = run(97, Verbosity::Silent);
    assert!(report.failure.is_none(), "{report}");
}

#[test]
fn same_seed_produces_the_same_report() {
    let reports = [1, 2, 3].map(|seed| run(seed, Verbosity::Silent));
    for report in &reports {
        assert_eq!(run(report.seed, Verbosity::Silent), *report);
    }
    assert_ne!(reports[0].hash, reports[1].hash);
}
