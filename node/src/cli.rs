//! The command line of the binary: the commands that run a node, in addition to those of `covey-cli`.

mod completion;
mod failure;
mod fit;
mod help;
mod init;
#[cfg(feature = "bench")]
mod kv_node;
mod mirror;
mod missing_feature;
mod recover;
mod recover_groups;
mod restore;
mod restore_only;
mod run_external;
mod score;
mod start;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use covey_cli::access::Access;
use covey_cli_core::error::CliError;
use covey_cli_core::output::print_notice;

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
    subcommand: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Create a cluster by initializing its first node's data directory
    Init(init::Init),
    /// Restore a backup as a new cluster, or one of its views or projects
    Restore(Box<restore::Restore>),
    /// Recover groups or the whole cluster after permanent quorum loss
    Recover(Box<recover::Recover>),
    /// Mirror a cluster to another region for disaster recovery
    #[command(
        subcommand,
        after_help = "Examples:\n  covey mirror follow --data-dir mirror --context production"
    )]
    Mirror(Box<mirror::MirrorCommand>),
    /// Run a node in the foreground
    Start(Box<start::Start>),
    #[command(flatten)]
    Client(Box<covey_cli::ClientCommand>),
    /// Run the flights demo on its own local cluster
    #[cfg(feature = "demo")]
    Demo(covey_demo::args::Demo),
    /// Run benchmarks on this machine
    #[cfg(feature = "bench")]
    Bench(covey_bench::command::Bench),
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
    /// Score rows with a model file on behalf of the Python client
    #[command(hide = true)]
    Score(score::Score),
    /// Generate a shell completion script
    Completion(completion::Completion),
}

/// Parses the command line, runs the command and returns the exit code.
pub fn main() -> ExitCode {
    let matches = help::group_subcommands(Cli::command())
        .subcommands(missing_feature::placeholders())
        .try_get_matches();
    if let Some(failure) = matches.as_ref().ok().and_then(missing_feature::rejection) {
        return report(&failure);
    }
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
        Err(failure) => report(&failure),
    }
}

fn report(failure: &CliError) -> ExitCode {
    print_notice(&failure.to_string());
    failure.exit_code()
}

fn run(cli: Cli) -> Result<(), CliError> {
    if matches!(cli.subcommand, NodeCommand::Start(_)) {
        covey_runtime::scheduler::prefer_low_latency();
    }
    let cores = std::thread::available_parallelism().map_or(WORKERS_MIN, std::num::NonZero::get);
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores.max(WORKERS_MIN))
        .thread_name("covey")
        .enable_all()
        .build()
        .map_err(|error| {
            CliError::rejected(
                format!("cannot start threads: {error}"),
                "raise the limit on processes",
            )
        })?;
    runtime.block_on(dispatch(cli))
}

async fn dispatch(cli: Cli) -> Result<(), CliError> {
    let Cli { access, subcommand } = cli;
    match subcommand {
        NodeCommand::Init(subcommand) => subcommand.run(access.output),
        NodeCommand::Restore(subcommand) => subcommand.run(&access).await,
        NodeCommand::Recover(subcommand) => subcommand.run(&access).await,
        NodeCommand::Mirror(subcommand) => subcommand.run(&access).await,
        NodeCommand::Start(subcommand) => subcommand.run(access.token).await,
        NodeCommand::Client(subcommand) => subcommand.run(&access).await,
        #[cfg(feature = "demo")]
        NodeCommand::Demo(subcommand) => subcommand.run().await,
        #[cfg(feature = "bench")]
        NodeCommand::Bench(subcommand) => subcommand.run().await,
        #[cfg(feature = "bench")]
        NodeCommand::KvNode(subcommand) => subcommand.run().await,
        NodeCommand::Fit(subcommand) => subcommand.run(),
        NodeCommand::RunExternal(subcommand) => subcommand.run().await,
        NodeCommand::Score(subcommand) => subcommand.run(),
        NodeCommand::Completion(subcommand) => subcommand.run(),
    }
}

#[cfg(test)]
mod tests {
    use clap::Arg;
    use covey_runtime::config::KeySource;

    use super::*;

    #[test]
    fn cli_definition_is_valid() {
        Cli::command().debug_assert();
    }

    #[test]
    fn disk_key_variable_is_not_bound_to_an_option() {
        let command = Cli::command();
        let start = command.find_subcommand("start").unwrap();
        let options = command.get_arguments().chain(start.get_arguments());
        let variables: Vec<_> = options.filter_map(Arg::get_env).collect();
        assert!(
            variables.iter().any(|name| *name == "COVEY_KEY_FILE"),
            "{variables:?}"
        );
        assert!(
            variables.iter().all(|name| *name != KeySource::VARIABLE),
            "{variables:?}"
        );
    }
}
