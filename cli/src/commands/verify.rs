//! `covey verify`: compares the replicas of each group, and reports which replica differs and at which key first.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, print_notice};
use covey_cli_core::progress;
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::verify_group_reply::Reply;
use covey_state::TimeSpan;
use serde_json::{Value as Json, json};

use super::group::group_number;
use crate::access::Access;

/// Options of `covey verify`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey verify                       compare the replicas of every group\n  \
    covey verify --group g3            check one group\n  \
    covey verify --group g3 --repair   rebuild replicas that differ from the majority\n\n\
    Compares checksums of each group's replicas at the same log index, while writes continue. Replicas\n\
    with corrupt storage are rebuilt automatically. Every copy of the group's artifacts is also\n\
    checksummed, and missing or corrupt copies are repaired.\n\n\
    Exit codes: 0 all replicas match, 1 some differ or an artifact is lost or cannot be repaired,\n\
    3 some could not be compared")]
pub struct Verify {
    /// Only verify this Raft group, such as g3. The control group is g0
    #[arg(long, value_parser = group_number, value_name = "GROUP")]
    group: Option<u64>,
    /// Rebuild replicas that differ from the majority
    #[arg(long)]
    repair: bool,
    /// How long to wait for a replica to be rebuilt before verifying it again
    #[arg(long, default_value = "10m", value_name = "LENGTH")]
    wait: TimeSpan,
}

impl Verify {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let groups = match self.group {
            Some(group) => vec![group],
            None => all_groups(&client).await?,
        };
        let mut verdicts = Vec::new();
        let mut missed = None;
        for group in groups {
            match self.verdict(&client, group).await {
                Ok(verdict) => verdicts.push(verdict),
                Err(error) if error.is_unavailable() => {
                    print_notice(&error.to_string());
                    missed.get_or_insert(error);
                }
                Err(error) => return Err(error),
            }
        }
        listing(&verdicts).print(access.output);
        check_verdicts(&verdicts)?;
        missed.map_or(Ok(()), Err)
    }

    /// Compares the replicas of a group. With `--repair`, rebuilds those that can be rebuilt and compares again.
    async fn verdict(&self, client: &Client, group: u64) -> Result<v1::GroupVerdict, CliError> {
        let verdict = compare(client, group, self.repair).await?;
        if !(self.repair && verdict.replicas.iter().any(can_be_rebuilt)) {
            return Ok(verdict);
        }
        print_notice(&summary(&verdict));
        wait_rebuilt(client, group, self.wait).await?;
        compare(client, group, false).await
    }
}

/// All groups of the cluster, including those whose nodes are unreachable.
async fn all_groups(client: &Client) -> Result<Vec<u64>, CliError> {
    let request = v1::GetStatusRequest {};
    let status = client.cluster().get_status(request).await?.into_inner();
    Ok(if status.group_ids.is_empty() {
        // Earlier releases report only the number.
        (0..=status.groups).collect()
    } else {
        status.group_ids
    })
}

/// Compares the replicas of one group and shows the progress.
async fn compare(client: &Client, group: u64, repair: bool) -> Result<v1::GroupVerdict, CliError> {
    let operation = format!("comparing the replicas of group g{group}");
    let spinner = progress::spinner(&operation);
    let request = v1::VerifyGroupRequest { group, repair };
    let mut replies = client.cluster().verify_group(request).await?.into_inner();
    while let Some(reply) = replies
        .message()
        .await
        .map_err(|status| CliError::from(status).during(&operation))?
    {
        match reply.reply {
            Some(Reply::Progress(update)) => {
                spinner.set_message(format!(
                    "{operation}: {} keys, {} bytes",
                    update.keys, update.bytes
                ));
                // The expected size is an estimate, which can be too small.
                if update.bytes_expected > update.bytes {
                    progress::set_progress(&spinner, update.bytes, update.bytes_expected);
                }
            }
            Some(Reply::Verdict(verdict)) => {
                spinner.finish_and_clear();
                return Ok(verdict);
            }
            None => {}
        }
    }
    spinner.finish_and_clear();
    Err(CliError::unavailable(
        format!("{operation}: the stream ended early"),
        "retry the command",
    ))
}

/// Waits until no replica of the group is reported as corrupt and all members have caught up.
async fn wait_rebuilt(client: &Client, group: u64, wait: TimeSpan) -> Result<(), CliError> {
    let label = format!("rebuilding a replica of group g{group}");
    wait_for(&label, wait.duration(), async || {
        let request = v1::GetGroupRequest { group };
        let detail = client.cluster().get_group(request).await?.into_inner();
        if let Some(corrupt) = detail.replicas.iter().find(|replica| !replica.damaged.is_empty()) {
            return Ok(PollOutcome::Pending(format!(
                "{} still has the corrupt replica",
                corrupt.node
            )));
        }
        let placement = detail.placement.unwrap_or_default();
        let leader = detail.replicas.iter().find(|replica| replica.role == "leader");
        let ready = |node: &&String| leader.is_some_and(|leader| leader.caught_up.contains(node));
        let members: Vec<&String> = placement.voters.iter().chain(&placement.learners).collect();
        let done = members.iter().filter(|node| ready(node)).count();
        Ok(if detail.settled && done == members.len() {
            PollOutcome::Reached(())
        } else {
            PollOutcome::Partial {
                done: done as u64,
                total: members.len() as u64,
                text: "members in place".to_owned(),
            }
        })
    })
    .await
}

/// Whether the replica can be rebuilt from the others.
fn can_be_rebuilt(replica: &v1::ReplicaVerdict) -> bool {
    matches!(replica.verdict.as_str(), "different" | "damaged")
}

fn listing(verdicts: &[v1::GroupVerdict]) -> Listing {
    let mut listing = Listing::new(&[
        "group",
        "index",
        "compared",
        "keys",
        "bytes",
        "verdict",
        "findings",
        "artifacts",
        "copies repaired",
        "copies missing",
        "artifacts lost",
    ]);
    for verdict in verdicts {
        let compared = verdict
            .replicas
            .iter()
            .filter(|replica| replica.verdict == "equal");
        let compared: Vec<Json> = compared.map(|replica| replica.node.clone().into()).collect();
        let findings = verdict
            .replicas
            .iter()
            .filter(|replica| replica.verdict != "equal");
        let finding = |replica: &v1::ReplicaVerdict| json!({"node": replica.node, "verdict": replica.verdict, "detail": replica.detail});
        listing.row([
            format!("g{}", verdict.group).into(),
            verdict.index.into(),
            compared.into(),
            verdict.keys.into(),
            verdict.bytes.into(),
            worst_verdict(verdict).into(),
            findings.map(finding).collect::<Vec<_>>().into(),
            verdict.artifacts.map(|health| health.files).into(),
            verdict.artifact_copies_repaired.into(),
            verdict.artifacts.map(|health| health.missing_copies).into(),
            verdict.artifacts.map(|health| health.lost_files).into(),
        ]);
    }
    listing
}

/// The worst verdict among the replicas.
fn worst_verdict(verdict: &v1::GroupVerdict) -> &str {
    let found = |word: &str| verdict.replicas.iter().any(|replica| replica.verdict == word);
    let worst = ["disputed", "different", "damaged", "missed"]
        .into_iter()
        .find(|word| found(word));
    worst.unwrap_or("equal")
}

fn summary(verdict: &v1::GroupVerdict) -> String {
    let failing = verdict
        .replicas
        .iter()
        .filter(|replica| replica.verdict != "equal");
    let details =
        failing.map(|replica| format!("{} is {}: {}", replica.node, replica.verdict, replica.detail));
    format!(
        "group g{}: {}",
        verdict.group,
        details.collect::<Vec<_>>().join("; ")
    )
}

fn describe_artifact(problem: &v1::ArtifactProblem) -> String {
    let v1::ArtifactProblem {
        owner, name, sha256, ..
    } = problem;
    let state = if problem.lost {
        "has no reachable copy".to_owned()
    } else {
        format!("could not be copied to {}", problem.missing_on.join(", "))
    };
    format!("`{name}` of {owner} {state} (SHA-256 {sha256})")
}

fn check_verdicts(verdicts: &[v1::GroupVerdict]) -> Result<(), CliError> {
    let summarize = |outcomes: &[&str]| {
        let groups = verdicts
            .iter()
            .filter(|verdict| outcomes.contains(&worst_verdict(verdict)));
        groups.map(summary).collect::<Vec<_>>().join("\n")
    };
    let mismatches = summarize(&["disputed", "different", "damaged"]);
    if !mismatches.is_empty() {
        return Err(CliError::rejected(
            mismatches,
            "a corrupt replica is rebuilt automatically, so retry later; rebuild one that differs \
             with --repair; if replicas are disputed, choose the correct one with `covey group move`",
        ));
    }
    let problems = verdicts.iter().flat_map(|verdict| &verdict.artifact_problems);
    let problems: Vec<String> = problems.map(describe_artifact).collect();
    if !problems.is_empty() {
        return Err(CliError::rejected(
            problems.join("\n"),
            "start any node that is down and check the disks; to recover a lost file, upload the same content again or restore a backup",
        ));
    }
    let missed = summarize(&["missed"]);
    if !missed.is_empty() {
        return Err(CliError::unavailable(missed, "bring the nodes back and retry"));
    }
    print_notice(&format!("the replicas of {} groups are the same", verdicts.len()));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(words: &[&str]) -> v1::GroupVerdict {
        let replica = |(number, word): (usize, &&str)| v1::ReplicaVerdict {
            node: format!("n{}", number + 1),
            verdict: (*word).to_owned(),
            detail: String::new(),
        };
        v1::GroupVerdict {
            replicas: words.iter().enumerate().map(replica).collect(),
            ..v1::GroupVerdict::default()
        }
    }

    #[test]
    fn mismatch_outranks_a_missed_replica() {
        assert_eq!(worst_verdict(&verdict(&["equal", "equal"])), "equal");
        assert_eq!(
            worst_verdict(&verdict(&["equal", "missed", "different"])),
            "different"
        );
        assert!(check_verdicts(&[verdict(&["equal"])]).is_ok());
        let missed = check_verdicts(&[verdict(&["equal"]), verdict(&["missed"])]).unwrap_err();
        assert!(missed.is_unavailable());
        let mismatches = check_verdicts(&[verdict(&["missed"]), verdict(&["damaged"])]).unwrap_err();
        assert!(!mismatches.is_unavailable());
    }
}
