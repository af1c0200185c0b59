//! Enables the planted bug named in the environment, to check that fault injection finds it. This file is compiled only with
//! the feature `planted-bugs`, which no release has.

use covey_storage::planted::{Bug, UnknownBug, plant};

/// The environment variable with the name of the bug.
const VARIABLE: &str = "COVEY_PLANTED_BUG";

/// Enables the bug named in the environment, if any, and logs it.
pub fn from_environment() -> Result<(), UnknownBug> {
    let Some(name) = std::env::var_os(VARIABLE) else {
        return Ok(());
    };
    let bug: Bug = name.to_string_lossy().parse()?;
    eprintln!("this process has a planted bug: {bug}");
    plant(bug);
    Ok(())
}
