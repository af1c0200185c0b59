//! `covey recover`: creates a cluster from the directories of surviving nodes.

use std::path::PathBuf;

use covey_cli::access::Access;
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_json, print_line, print_notice};
use covey_files::format_timestamp;
use covey_runtime::config::{Config, Options};
use serde_json::{Value as Json, json};

use super::recover_groups::RecoverGroups;
use crate::run::{self, RecoveryReport};

/// Options of `covey recover`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey recover groups                                     recover lost groups in the running cluster\n  \
    covey recover --data-dir /var/lib/covey                  inspect the node without changing it\n  \
    covey recover --data-dir /var/lib/covey --accept-loss    create a cluster from the node\n  \
    covey recover --data-dir n1 --from n4 --from n5          combine several survivors\n\n\
    Prefer `covey recover groups`, which keeps the cluster running. Without it, stop all surviving\n\
    nodes first. Each group is taken from the directory with its newest replica. Copy --data-dir before\n\
    recovering it. Data stored only on the lost nodes cannot be recovered.\n\n\
    The result is a single-node cluster with a new ID. Other nodes must rejoin with empty data\n\
    directories.")]
pub(super) struct Recover {
    #[command(subcommand)]
    live: Option<Live>,
    /// Data directory of another stopped survivor, which is only read. Repeatable
    #[arg(long, value_name = "DIR")]
    from: Vec<PathBuf>,
    /// Perform the recovery, accepting the loss of data stored only on the lost nodes
    #[arg(long)]
    accept_loss: bool,
    #[command(flatten)]
    regions: run::RegionCheck,
    #[command(flatten)]
    options: Options,
}

#[derive(Debug, clap::Subcommand)]
enum Live {
    /// Recover the groups that have lost their quorum, while the cluster runs
    Groups(RecoverGroups),
}

impl Recover {
    pub(super) async fn run(self, access: &Access) -> Result<(), CliError> {
        if let Some(Live::Groups(command)) = self.live {
            return command.run(access).await;
        }
        let output = access.output;
        let config = Config::resolve(self.options).map_err(tonic::Status::from)?;
        let to_cli_error = |error: anyhow::Error| {
            CliError::rejected(format!("{error:#}"), "fix the error and repeat the command")
        };
        if !self.accept_loss {
            show(
                &run::inspect(&config, &self.from).await.map_err(to_cli_error)?,
                output,
            );
            return Ok(());
        }
        let identity = run::recover(&config, &self.from, self.regions)
            .await
            .map_err(to_cli_error)?;
        let data_dir = config.data_dir.display().to_string();
        Card::default()
            .with("cluster", identity.cluster_id.to_string())
            .with("node", identity.node_id.to_string())
            .with("data dir", data_dir.clone())
            .print(output);
        print_notice(&format!(
            "next: covey start --data-dir {data_dir}, with the same options"
        ));
        Ok(())
    }
}

fn show(survey: &RecoveryReport, output: Output) {
    if output == Output::Json {
        return print_json(&survey_json(survey));
    }
    for (found, at) in &survey.groups {
        let uncommitted = found.last - found.committed.unwrap_or(0).min(found.last);
        print_line(&format!(
            "{}: up to entry {}, written {}; the last {uncommitted} may never have been acknowledged",
            found.group,
            found.last,
            format_timestamp(at.micros())
        ));
    }
    for group in &survey.missing {
        print_line(&format!("{group}: not on this node"));
    }
    for cut in &survey.missing_cuts {
        print_line(&format!(
            "{}: split from {} at entry {}, which is not on this node",
            cut.child, cut.parent, cut.index
        ));
    }
    if survey.files_missing > 0 {
        print_line(&format!(
            "{} model, dataset and run files are incomplete on this node",
            survey.files_missing
        ));
    }
    print_notice(
        "nothing has changed. Writes acknowledged after these entries may be missing. Add the other survivors with --from, \
         copy this directory, then repeat the command with --accept-loss",
    );
}

fn survey_json(survey: &RecoveryReport) -> Json {
    let groups = survey.groups.iter().map(|(found, at)| {
        let voters: Vec<String> = found.voters.iter().map(ToString::to_string).collect();
        json!({
            "group": found.group.to_string(),
            "last": found.last,
            "committed": found.committed,
            "at": format_timestamp(at.micros()),
            "voters": voters,
        })
    });
    let missing: Vec<String> = survey.missing.iter().map(ToString::to_string).collect();
    let missing_splits = survey.missing_cuts.iter().map(|cut| cut.child.to_string());
    json!({
        "groups": groups.collect::<Vec<_>>(),
        "missing": missing,
        "missing_splits": missing_splits.collect::<Vec<_>>(),
        "files_missing": survey.files_missing,
    })
}
