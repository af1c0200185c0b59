//! Hidden placeholders for the subcommands that this build omits. They explain how to get the subcommand.

use std::ffi::OsString;

use clap::{Arg, ArgMatches, Command, value_parser};
use covey_cli_core::error::CliError;

/// The omitted subcommands. Each has a Cargo feature of the same name.
const MISSING: &[&str] = &[
    #[cfg(not(feature = "bench"))]
    "bench",
    #[cfg(not(feature = "demo"))]
    "demo",
];

/// The placeholders, which accept any arguments.
pub(super) fn placeholders() -> impl Iterator<Item = Command> {
    MISSING.iter().map(|&name| {
        let arguments = Arg::new("arguments")
            .num_args(0..)
            .value_parser(value_parser!(OsString))
            .allow_hyphen_values(true)
            .trailing_var_arg(true);
        Command::new(name)
            .hide(true)
            .disable_help_flag(true)
            .override_help(error(name).to_string())
            .arg(arguments)
    })
}

/// The error to report if the command line selects a placeholder.
pub(super) fn rejection(matches: &ArgMatches) -> Option<CliError> {
    matches
        .subcommand_name()
        .filter(|name| MISSING.contains(name))
        .map(error)
}

fn error(name: &str) -> CliError {
    CliError::usage(
        format!("this build of Covey has no `{name}` subcommand"),
        format!("install a release package, or build with `make build` (Cargo feature `{name}`)"),
    )
}
