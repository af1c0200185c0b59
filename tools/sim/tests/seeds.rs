//! Checks that the first seeds pass, and that runs are deterministic.

use std::process::Command;

/// The number of seeds that `make test-faults` always runs, however long they take. `make sim` runs any number.
const SEEDS_MIN: u64 = 12;

/// The number of seeds that it runs on a fast enough machine.
const SEEDS_MAX: u64 = 200;

/// No further seeds are started after this many seconds.
const TIME_BUDGET_SECONDS: u64 = 60;

/// Runs the simulator, asserts that it passes, and returns its output.
fn run_sim(arguments: &[String]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_covey-sim"));
    let output = command.args(arguments).output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{stdout}");
    stdout
}

fn arguments(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

/// Extracts the trace hash.
fn trace(stdout: &str) -> &str {
    stdout.rsplit(' ').next().unwrap()
}

#[test]
fn same_seed_produces_the_same_trace() {
    for seed in 1..=3 {
        let run = arguments(&format!("run --seed {seed}"));
        let one = run_sim(&run);
        let other = run_sim(&run);
        assert_eq!(trace(&one), trace(&other), "seed {seed}");
        let groups = if seed == 3 { ", 16 groups" } else { ", 1 groups" };
        assert!(one.contains(groups), "{one}");
    }
}

#[test]
fn first_seeds_pass() {
    let stdout = run_sim(&arguments(&format!("many --seeds {SEEDS_MIN}")));
    let all = format!("{SEEDS_MIN} seeds, 0 failed");
    assert!(stdout.starts_with(&all), "{stdout}");
    let next = SEEDS_MIN + 1;
    let more = SEEDS_MAX - SEEDS_MIN;
    run_sim(&arguments(&format!(
        "many --first {next} --seeds {more} --seconds {TIME_BUDGET_SECONDS}"
    )));
}
