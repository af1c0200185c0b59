//! The command line of the binary: the commands that run a node, in addition to those of `covey-cli`.

mod completion;
mod fit;
mod help;
mod init;
#[cfg(feature = "bench")]
mod kv_node;
mod mirror;
mod recover;
mod restore;
mod run_external;
mod start;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use covey_cli::access::Access;
use covey_cli_core::error::CliError;
use covey_cli_core::output::remark;

/// The smallest number of worker threads; with at least two, one long poll does not block all tasks.
const WORKERS_MIN: usize = 2;

/// Feature store, model registry, trainer, model server and drift monitor in one replicated binary.
#[derive(Debug, Parser)]
#[command(
    name = "covey",
    version,
    arg_required_else_help = true,
    after_help = "Examples:\n  \
        covey demo                                       run an end-to-end demo locally\n  \
        covey init --data-dir n1                         create a cluster\n  \
        covey start --data-dir n1                        start its first node\n  \
        covey apply -f entities.yaml -f views.yaml       define entities and feature views\n  \
        covey status                                     check cluster health\n\n\
        Exit codes: 0 success, 1 rejected or failed, 2 usage error, 3 temporarily unavailable"
)]
struct Cli {
    #[command(flatten)]
    access: Access,
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Create a cluster by initializing its first node's data directory
    Init(init::Init),
    /// Restore a backup into the first node of a new cluster
    Restore(Box<restore::Restore>),
    /// Create a cluster from a surviving node after permanent quorum loss
    Recover(Box<recover::Recover>),
    /// Mirror a cluster to another region for disaster recovery
    #[command(
        subcommand,
        after_help = "Examples:\n  covey mirror follow --data-dir mirror --context production"
    )]
    Mirror(Box<mirror::MirrorVerb>),
    /// Run a node in the foreground
    Start(Box<start::Start>),
    #[command(flatten)]
    Client(Box<covey_cli::Verb>),
    /// Run the flights demo on its own local cluster
    #[cfg(feature = "demo")]
    Demo(covey_demo::verb::Demo),
    /// Run benchmarks on this machine
    #[cfg(feature = "bench")]
    Bench(covey_bench::verb::Bench),
    /// Run a key-value node for `covey bench consensus`
    #[cfg(feature = "bench")]
    #[command(hide = true)]
    KvNode(kv_node::KvNode),
    /// Train a model with an external library on behalf of the parent node
    #[command(hide = true)]
    Fit(fit::Fit),
    /// Run an external model or custom job on behalf of the parent node
    #[command(hide = true)]
    RunExternal(run_external::RunExternal),
    /// Generate a shell completion script
    Completion(completion::Completion),
}

/// Parses the command line, runs the command and returns the exit code.
pub fn main() -> ExitCode {
    let matches = help::group_subcommands(Cli::command()).try_get_matches();
    let cli = match matches.and_then(|mut matches| Cli::from_arg_matches_mut(&mut matches)) {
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
        #[cfg(feature = "demo")]
        Verb::Demo(verb) => verb.run().await,
        #[cfg(feature = "bench")]
        Verb::Bench(verb) => verb.run().await,
        #[cfg(feature = "bench")]
        Verb::KvNode(verb) => verb.run().await,
        Verb::Fit(verb) => verb.run(),
        Verb::RunExternal(verb) => verb.run().await,
        Verb::Completion(verb) => verb.run(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Arg;
    use covey_runtime::config::KeySource;

    use super::*;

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
