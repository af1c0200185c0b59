//! `covey recover groups`: recovers the groups that have lost their quorum, in the running cluster.

mod streams;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use covey_backup::encryption::KeyFile;
use covey_cli::access::Access;
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_json, print_notice, timestamp_json};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::{Client, with_long_timeout};
use covey_proto::v1;
use covey_state::topology::split::SlotTable;
use covey_state::{ClusterVersion, GroupId, TimeSpan};
use serde_json::json;

use super::failure::to_cli_error;
use crate::run::recover_groups::{self, Source};

/// How long a group that seems lost gets to respond.
const PROBE_MS: u64 = 2_000;
const HINT: &str = "fix the error and repeat the command";

/// Options of `covey recover groups`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey recover groups                                           show what may be lost\n  \
    covey recover groups --lost-nodes n2,n3 --accept-loss          recover from the surviving replicas\n  \
    covey recover groups --lost-nodes n2,n3 --from-backup /backups/fraud --accept-loss\n\n\
    The other groups keep running. The lost nodes are removed, and are rejected if they return.")]
pub(super) struct RecoverGroups {
    /// The nodes that are permanently lost, separated by commas. Every unreachable node must be listed
    #[arg(long, value_name = "NODES", value_delimiter = ',')]
    lost_nodes: Vec<String>,
    /// Perform the recovery, accepting the loss that the dry run shows
    #[arg(long)]
    accept_loss: bool,
    /// Path or {s3,gs,abfss}://BUCKET/PREFIX of a backup or a directory of backups, for groups without a newer replica
    #[arg(long, value_name = "BACKUP")]
    from_backup: Option<PathBuf>,
    #[command(flatten)]
    key: KeyFile,
    /// Restart the groups that have neither a replica nor a backup without their data
    #[arg(long)]
    empty: bool,
    /// How long to wait until the groups have caught up with schemas and erasures. Use 0s to return immediately
    #[arg(long, default_value = "1h", value_name = "LENGTH")]
    wait: TimeSpan,
}

/// A lost group and what it is recovered from, if anything.
type Choice = (v1::LostGroup, Option<Source>);

impl RecoverGroups {
    pub(super) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.across_projects().connect().await?;
        let request = v1::PlanRecoveryRequest { probe_ms: PROBE_MS };
        let plan = client.cluster().plan_recovery(request).await?.into_inner();
        if plan.cluster_version < ClusterVersion::V4.get() {
            return Err(CliError::rejected(
                format!(
                    "cluster version {} is too old to recover single groups",
                    plan.cluster_version
                ),
                "stop the surviving nodes and run `covey recover`, or restore a backup",
            ));
        }
        let slots = recover_groups::slots(&plan).map_err(|error| to_cli_error(error, HINT))?;
        let choices = self
            .choose(&plan, &slots)
            .map_err(|error| to_cli_error(error, HINT))?;
        if !self.accept_loss {
            print(&plan, &choices, access.output);
            advise(&plan, &choices);
            return Ok(());
        }
        let load = |(lost, source): &Choice| match source {
            Some(Source::Backup(point)) => Some((lost.group, point.complete_until().micros())),
            Some(Source::Empty) => Some((lost.group, 0)),
            Some(Source::Replica) | None => None,
        };
        let loads: BTreeMap<u64, i64> = choices.iter().filter_map(load).collect();
        let request = v1::RecoverGroupsRequest {
            lost_nodes: self.lost_nodes,
            loads: loads.into_iter().collect(),
        };
        client
            .cluster()
            .recover_groups(with_long_timeout(request))
            .await?;
        load_all(&client, &plan, &choices, &slots).await?;
        print(&plan, &choices, access.output);
        wait_until_repaired(&client, self.wait.duration()).await?;
        if plan.streams.iter().any(|it| !it.incomplete_views.is_empty()) {
            print_notice(
                "streams are reconciled with their views in the background: `covey status` lists the incomplete views, and then the result",
            );
        }
        if choices.is_empty() {
            print_notice("no group was lost");
        } else {
            print_notice("next: add nodes if `covey status` lists too few, and create a backup");
        }
        Ok(())
    }

    fn choose(&self, plan: &v1::RecoveryPlan, slots: &SlotTable) -> anyhow::Result<Vec<Choice>> {
        let keys = self.key.read()?;
        let points = self
            .from_backup
            .as_ref()
            .map(|path| recover_groups::restore_points(path, &keys, plan));
        let points = points.transpose()?.unwrap_or_default();
        let choose = |lost: &v1::LostGroup| {
            let mut source = recover_groups::choose(lost, &points, &keys, slots)?;
            if source.is_none() && self.empty && lost.group != 0 {
                source = Some(Source::Empty);
            }
            Ok((lost.clone(), source))
        };
        plan.groups.iter().map(choose).collect()
    }
}

async fn load_all(
    client: &Client,
    plan: &v1::RecoveryPlan,
    choices: &[Choice],
    slots: &SlotTable,
) -> Result<(), CliError> {
    let reconciled_streams = recover_groups::reconciled_streams(plan);
    if choices
        .iter()
        .any(|(_, source)| matches!(source, Some(Source::Backup(_))))
    {
        covey_cli::residency::warn_about_copy(client, "this command's temporary copy").await;
    }
    for (lost, source) in choices {
        let point = match source {
            Some(Source::Backup(point)) => Some(&**point),
            Some(Source::Empty) => None,
            Some(Source::Replica) | None => continue,
        };
        let group = GroupId::new(lost.group);
        let loaded = recover_groups::load(client, group, slots, &reconciled_streams, point).await;
        let node = loaded.map_err(|error| to_cli_error(error, HINT).during(&format!("loading {group}")))?;
        print_notice(&format!("loaded {group} on {node}"));
    }
    Ok(())
}

async fn wait_until_repaired(client: &Client, wait: Duration) -> Result<(), CliError> {
    if wait.is_zero() {
        return Ok(());
    }
    wait_for("repairing the recovered groups", wait, async || {
        let status = client
            .cluster()
            .get_status(v1::GetStatusRequest {})
            .await?
            .into_inner();
        Ok(match status.groups_recovering.len() {
            0 => PollOutcome::Reached(()),
            count => PollOutcome::Pending(format!("{count} groups remain")),
        })
    })
    .await
}

fn print(plan: &v1::RecoveryPlan, choices: &[Choice], output: Output) {
    let mut listing = Listing::new(&[
        "group",
        "namespace",
        "source",
        "last entry",
        "complete until",
        "views",
    ]);
    for (lost, source) in choices {
        let (source, last, until) = match source {
            Some(Source::Replica) => (
                format!("replica on {}", lost.node),
                Some(lost.last_index),
                lost.complete_until_micros,
            ),
            Some(Source::Backup(point)) => (
                format!("backup {}", point.base.name),
                None,
                point.complete_until().micros(),
            ),
            Some(Source::Empty) => ("empty".to_owned(), None, 0),
            None => ("none".to_owned(), None, 0),
        };
        let group = format!("g{}", lost.group);
        let namespace = lost.namespace.clone();
        listing.row([
            group.into(),
            namespace.into(),
            source.into(),
            last.into(),
            timestamp_json(until),
            lost.views.clone().into(),
        ]);
    }
    match output {
        Output::Json => {
            let mut report = json!({"unreachable_nodes": plan.unreachable_nodes, "groups": listing.json()});
            if !plan.streams.is_empty() {
                report["streams"] = plan.streams.iter().map(streams::to_json).collect();
            }
            print_json(&report);
        }
        Output::Table if listing.is_empty() => {}
        Output::Table => listing.print(output),
    }
}

/// Explains a dry run.
fn advise(plan: &v1::RecoveryPlan, choices: &[Choice]) {
    if choices.is_empty() {
        return print_notice("every group has a quorum, so there is nothing to recover");
    }
    print_notice(
        "nothing has changed. Each group above loses the writes that were acknowledged after its time and are not in its source: \
         rows of its views, and the models, training sets, jobs and logs that it stores. The other groups keep their rows",
    );
    for loss in &plan.streams {
        print_notice(&streams::describe(
            loss,
            ClusterVersion::new(plan.cluster_version),
        ));
    }
    print_notice(
        "sources that were declared since then may be lost, and those that were changed or removed may pause: check them afterwards",
    );
    if choices.iter().any(|(lost, _)| lost.group == 0) {
        print_notice("g0 holds the definitions and access rules: check your last changes to them afterwards");
    }
    if choices.iter().any(|(_, source)| source.is_none()) {
        print_notice("a group without a source needs --from-backup, or --empty to give up its data");
    }
    let nodes = match plan.unreachable_nodes.as_slice() {
        [] => String::new(),
        nodes => format!("--lost-nodes {} ", nodes.join(",")),
    };
    print_notice(&format!(
        "next: if no lost node can come back, repeat the command with {nodes}--accept-loss"
    ));
}
