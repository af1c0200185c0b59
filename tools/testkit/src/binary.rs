//! Locates the server binary at run time, so that this crate does not depend on the server.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The `covey` binary of the running test's profile. Cargo rebuilds it only for the integration tests of its own package.
///
/// # Panics
/// If it has not been built.
pub fn covey() -> PathBuf {
    let test = std::env::current_exe().unwrap();
    // Tests are in `deps/`, which is next to the binary.
    let covey = test.parent().unwrap().with_file_name("covey");
    assert!(
        covey.is_file(),
        "{} is missing; run `cargo test -p covey --no-run`",
        covey.display()
    );
    covey
}

/// A command for a `covey` binary that inherits no `COVEY_` settings from the test's environment.
pub(crate) fn command(covey: &Path) -> Command {
    let mut command = Command::new(covey);
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("COVEY_")) {
        command.env_remove(name);
    }
    command
}
