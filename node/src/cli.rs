//! The command line of the binary: the verbs that run a node, in addition to those of `covey-cli`.

mod completion;
mod fit;
mod init;
mod kv_node;
mod mirror;
mod recover;
mod restore;
mod run_external;
mod start;

use std::process::ExitCode;

use clap::{Parser, Subcommand};
use covey_cli::access::Access;
use covey_cli::error::CliError;
use covey_cli::output::remark;

use crate::error::Failure;

/// The smallest number of worker threads; with at least two, one long poll does not block all tasks.
const WORKERS_MIN: usize = 2;

/// Feature store, model registry, trainer, model server and drift monitor in one replicated binary.
#[derive(Debug, Parser)]
#[command(
    name = "covey",
    version,
    arg_required_else_help = true,
    after_help = "Examples:\n  \
        covey demo                                       see everything at work on this machine\n  \
        covey init --data-dir n1                         make a cluster\n  \
        covey start --data-dir n1                        run its first node\n  \
        covey apply -f entities.yaml -f views.yaml       declare what features are about, and the features\n  \
        covey status                                     see how it is\n\n\
        Exit codes: 0 done, 1 refused or failed, 2 wrong usage, 3 not available now"
)]
struct Cli {
    #[command(flatten)]
    access: Access,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Make a new cluster: write the identity of its first node
    Init(init::Init),
    /// Make a new cluster from a backup: write everything into the data directory of its first node
    Restore(Box<restore::Restore>),
    /// Make a new cluster of a node that is left when most others are lost for good
    Recover(Box<recover::Recover>),
    /// Follow a cluster from another region, and take over from it
    #[command(
        subcommand,
        after_help = "Examples:\n  covey mirror follow --data-dir mirror --context production"
    )]
    Mirror(Box<mirror::MirrorVerb>),
    /// Run a node until it is told to stop
    Start(Box<start::Start>),
    #[command(flatten)]
    Client(Box<covey_cli::Verb>),
    /// Run a node of the database that `bench consensus` measures
    #[command(hide = true)]
    KvNode(kv_node::KvNode),
    /// Fit a model by a library, for the node that started this
    #[command(hide = true)]
    Fit(fit::Fit),
    /// Run an external model, for the node that started this
    #[command(hide = true)]
    RunExternal(run_external::RunExternal),
    /// Print a shell's completion script
    Completion(completion::Completion),
}

/// Parses the command line, runs the command and returns the exit code.
pub(crate) fn main() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        Err(error) => {
            let code = u8::try_from(error.exit_code()).unwrap_or(2);
            let _ = error.print();
            return ExitCode::from(code);
        }
    };
    match run(cli) {
        Ok(()) => ExitCode::SUCCESS,
        Err(trouble) => {
            remark(&trouble.to_string());
            trouble.exit_code()
        }
    }
}

fn run(cli: Cli) -> Result<(), CliError> {
    let cores = std::thread::available_parallelism().map_or(WORKERS_MIN, std::num::NonZero::get);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores.max(WORKERS_MIN))
        .thread_name("covey")
        .enable_all()
        .build()
        .map_err(|error| {
            CliError::refused(
                format!("cannot start threads: {error}"),
                "raise the limit on processes",
            )
        })?;
    runtime.block_on(dispatch(cli))
}

async fn dispatch(cli: Cli) -> Result<(), CliError> {
    let Cli { access, verb } = cli;
    match verb {
        Verb::Init(verb) => verb.run(access.output),
        Verb::Restore(verb) => verb.run(access.output).await,
        Verb::Recover(verb) => verb.run(access.output).await,
        Verb::Mirror(verb) => verb.run(&access).await,
        Verb::Start(verb) => verb.run(access.token).await,
        Verb::Client(verb) => verb.run(&access).await,
        Verb::KvNode(verb) => verb.run().await,
        Verb::Fit(verb) => verb.run(),
        Verb::RunExternal(verb) => verb.run().await,
        Verb::Completion(verb) => verb.run(),
    }
}

impl From<Failure> for CliError {
    fn from(failure: Failure) -> Self {
        Self::from(tonic::Status::from(failure))
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, CommandFactory};

    use super::*;
    use crate::config::KeySource;

    #[test]
    fn the_definition_of_the_command_line_is_sound() {
        Cli::command().debug_assert();
    }

    #[test]
    fn the_variable_with_the_key_of_a_nodes_files_belongs_to_no_option() {
        let command = Cli::command();
        let start = command.find_subcommand("start").unwrap();
        let options = command.get_arguments().chain(start.get_arguments());
        let taken: Vec<_> = options.filter_map(Arg::get_env).collect();
        assert!(taken.iter().any(|name| *name == "COVEY_KEY_FILE"), "{taken:?}");
        assert!(taken.iter().all(|name| *name != KeySource::VARIABLE), "{taken:?}");
    }
}
