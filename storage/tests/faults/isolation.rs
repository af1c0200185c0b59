//! Process isolation for tests that set fail points, which would otherwise fire in the tests that `cargo test` runs concurrently.

use std::process::Command;

/// Set in the subprocess.
const ISOLATED: &str = "COVEY_TEST_ISOLATED";

/// Runs the calling test in a subprocess, and panics if it fails there. Returns false if the test already has its own process, as
/// under nextest; the caller then runs the test body.
pub(super) fn passed_in_subprocess() -> bool {
    if std::env::var_os(ISOLATED).is_some() || std::env::var_os("NEXTEST").is_some() {
        return false;
    }
    let thread = std::thread::current();
    let test = thread
        .name()
        .expect("the harness names each thread after its test");
    let output = Command::new(std::env::current_exe().unwrap())
        .args(["--exact", test])
        .env(ISOLATED, "1")
        .output()
        .unwrap();
    let stdout = String::from_utf8_lossy(&output.stdout);
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success() && stdout.contains(" 1 passed;"),
        "{stdout}{stderr}"
    );
    true
}
