//! Checks that the first seeds pass, and that runs are deterministic.

use std::process::Command;

/// The number of seeds that `make test` always runs, however long they take. `make sim` runs any number.
const SEEDS_MIN: u64 = 12;

/// The number of seeds that it runs on a fast enough machine.
const SEEDS_MAX: u64 = 200;

/// No further seeds are started after this many seconds.
const PATIENCE_SECONDS: u64 = 60;

/// Runs the simulator, asserts that it passes, and returns its output.
fn held(arguments: &[String]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_covey-sim"));
    let output = command.args(arguments).output().unwrap();
    let words = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success(), "{words}");
    words
}

fn arguments(words: &str) -> Vec<String> {
    words.split(' ').map(str::to_owned).collect()
}

/// Extracts the trace hash.
fn trace(words: &str) -> &str {
    words.rsplit(' ').next().unwrap()
}

#[test]
fn a_seed_makes_the_same_world_every_time() {
    for seed in 1..=3 {
        let run = arguments(&format!("run --seed {seed}"));
        let (one, other) = (held(&run), held(&run));
        assert_eq!(trace(&one), trace(&other), "seed {seed}");
    }
}

#[test]
fn the_first_seeds_hold() {
    let words = held(&arguments(&format!("many --seeds {SEEDS_MIN}")));
    let all = format!("{SEEDS_MIN} seeds, 0 failed");
    assert!(words.starts_with(&all), "{words}");
    let (next, more) = (SEEDS_MIN + 1, SEEDS_MAX - SEEDS_MIN);
    held(&arguments(&format!(
        "many --first {next} --seeds {more} --seconds {PATIENCE_SECONDS}"
    )));
}
