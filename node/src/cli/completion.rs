//! `covey completion`: prints a shell script that completes subcommands and options.

use clap::CommandFactory;
use clap_complete::Shell;
use covey_cli_core::error::CliError;

use super::Cli;

/// Options of `covey completion`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey completion bash > ~/.local/share/bash-completion/completions/covey\n  \
    covey completion zsh > ~/.zfunc/_covey\n  \
    covey completion fish > ~/.config/fish/completions/covey.fish")]
pub(super) struct Completion {
    /// Shell to generate completions for
    shell: Shell,
}

impl Completion {
    #[allow(clippy::unnecessary_wraps)] // All commands share this signature.
    pub(super) fn run(self) -> Result<(), CliError> {
        let mut script = Vec::new();
        clap_complete::generate(self.shell, &mut Cli::command(), "covey", &mut script);
        covey_cli_core::output::print_line(&String::from_utf8_lossy(&script));
        Ok(())
    }
}
