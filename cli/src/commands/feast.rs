//! `covey feast`: migration from Feast.
//!
//! A Feast repository is Python code, so the Python package reads it.

use std::path::PathBuf;
use std::process::Command;

use covey_cli_core::error::CliError;

/// The module of the Python package.
const MODULE: &str = "covey.feast";

/// Subcommands of `covey feast`.
#[derive(Debug, clap::Subcommand)]
pub enum Feast {
    /// Convert a Feast repository to definitions for `covey apply`
    #[command(after_help = "Examples:\n  covey feast import feature_repo --to definitions.yaml")]
    Import {
        /// Directory containing feature_store.yaml
        repository: PathBuf,
        /// Output file [default: standard output]
        #[arg(long, value_name = "FILE")]
        to: Option<PathBuf>,
        /// Python interpreter with `covey` and `feast` installed [default: the interpreter next to this binary, or python3]
        #[arg(long, value_name = "PROGRAM")]
        python: Option<PathBuf>,
    },
}

impl Feast {
    pub(crate) fn run(self) -> Result<(), CliError> {
        let Self::Import {
            repository,
            to,
            python,
        } = self;
        let python = python
            .or_else(sibling_python)
            .unwrap_or_else(|| PathBuf::from("python3"));
        let mut import = Command::new(&python);
        import.args(["-m", MODULE, "import"]).arg(repository);
        if let Some(to) = to {
            import.arg("--to").arg(to);
        }
        let hint =
            "install the packages `covey` and `feast` there, or choose another interpreter with --python";
        match import.status() {
            Ok(status) if status.success() => Ok(()),
            Ok(status) => {
                let message = format!("`{} -m {MODULE}` ended with {status}", python.display());
                Err(CliError::rejected(message, hint))
            }
            Err(error) => {
                let message = format!("cannot run `{}`: {error}", python.display());
                Err(CliError::rejected(message, hint))
            }
        }
    }
}

/// The interpreter of the environment in which `pip` installed this binary.
pub(super) fn sibling_python() -> Option<PathBuf> {
    let python = std::env::current_exe().ok()?.with_file_name("python3");
    python.exists().then_some(python)
}
