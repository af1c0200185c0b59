//! Assertions on child processes and their output.

use std::process::{Command, Output};

/// Runs a command that must succeed; otherwise the test fails with its output.
#[track_caller]
pub fn succeed(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    assert!(
        output.status.success(),
        "{command:?}\n{}",
        combined_output(&output)
    );
}

/// Asserts that a process exited successfully.
#[track_caller]
pub fn assert_success(output: &Output) {
    assert!(output.status.success(), "{}", combined_output(output));
}

/// Asserts that a process printed `text`, to stdout or stderr.
#[track_caller]
pub fn assert_prints(output: &Output, text: &str) {
    let printed = combined_output(output);
    assert!(printed.contains(text), "no `{text}` in {printed}");
}

/// The stdout of a process, followed by its stderr.
pub fn combined_output(output: &Output) -> String {
    let streams = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    streams.concat()
}
