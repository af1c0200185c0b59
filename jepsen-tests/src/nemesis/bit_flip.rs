//! Flips a bit on one node's disk. The node must report the corruption and be rebuilt from its peers: automatically, or by an
//! operator who replaces it if it fails to start.
//!
//! Invariant: no other bit is flipped before the node has recovered, so at most one node is corrupt at a time.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use rand::Rng;
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::time::Instant;

use super::{Effect, members};
use crate::divergence;
use crate::fleet::bit_rot::{BitFlip, Node, database_log, flip as flip_in};
use crate::fleet::{Fleet, SETTLE_TIMEOUT};
use crate::waiting::pause;

/// The probability that the bit is flipped while the node runs.
const RUNNING_PROBABILITY: f64 = 0.3;
/// After this many starts without a response, the node counts as failing to start.
const STARTS_MAX: usize = 3;
/// How often the recovery of the node is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The number of characters of a log line that are kept as evidence.
const QUOTED_MAX: usize = 240;

/// The final state of a corrupted node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RecoveryOutcome {
    /// The node is running, and its replicas equal those of the others.
    Recovered,
    /// The node exits each time it is started.
    FailedToStart,
}

/// Flips a bit and waits until the node has recovered. The fault took effect if the node or its database reported the corruption.
pub(super) async fn flip(
    fleet: &Fleet,
    victim: usize,
    duration: Duration,
    rng: &mut Xoshiro256PlusPlus,
) -> Result<Effect> {
    let state = if rng.gen_bool(RUNNING_PROBABILITY) { Node::Running } else { Node::Stopped };
    let mut node = fleet.node(victim).await;
    if state == Node::Stopped {
        node.kill().await;
    }
    let log_offset = node.log().len();
    let flipped = flip_in(&node.disk.data(), state, rng);
    drop(node);
    pause(duration).await;
    if state == Node::Stopped {
        fleet.node(victim).await.start(None).await?;
    }
    let flipped = flipped?;
    let mut recovery = supervise(fleet, victim).await?;
    let mut report = corruption_report(fleet, victim, log_offset, &flipped).await;
    if report.is_none() && state == Node::Running && flipped.is_present()? {
        // The node may have read the data before the bit was flipped. After a restart it reads it again, and may fail to start.
        recovery = restart(fleet, victim, || Ok(())).await?;
        report = corruption_report(fleet, victim, log_offset, &flipped).await;
    }
    let outcome = conclude(fleet, victim, &flipped, recovery, report.is_some()).await?;
    Ok(Effect {
        nodes: vec![victim],
        description: format!(
            "bit {} of byte {} of {} ({}) was flipped; the node was {}",
            flipped.bit,
            flipped.offset,
            flipped.file_name(),
            flipped.role.name(),
            if state == Node::Running { "running" } else { "stopped" },
        ),
        took_effect: report.is_some(),
        evidence: report.map_or_else(
            || outcome.to_owned(),
            |report| format!("{outcome}; it logged: {report}"),
        ),
    })
}

/// Repairs the remaining corruption, and describes what happened to the bit.
async fn conclude(
    fleet: &Fleet,
    victim: usize,
    flipped: &BitFlip,
    recovery: RecoveryOutcome,
    is_reported: bool,
) -> Result<&'static str> {
    let unflip = || flipped.undo().map(drop);
    Ok(match (recovery, is_reported) {
        (RecoveryOutcome::FailedToStart, false) => {
            bail!("the node exits without naming {}", flipped.path.display())
        }
        (RecoveryOutcome::FailedToStart, true) => {
            replace(fleet, victim).await?;
            "it failed to start, and was replaced"
        }
        (RecoveryOutcome::Recovered, true) => {
            // A restart rewrites the state without the corrupt group, which was deleted.
            if restart(fleet, victim, || Ok(())).await? == RecoveryOutcome::FailedToStart {
                replace(fleet, victim).await?;
                "it failed to restart, and was replaced"
            } else if flipped.is_present()? {
                ensure_recovered(victim, restart(fleet, victim, unflip).await?)?;
                "all replicas are the same again; the bit was left in its file, and was flipped back"
            } else {
                "all replicas are the same again, and the corrupt file is gone"
            }
        }
        (RecoveryOutcome::Recovered, false) if flipped.is_present()? => {
            ensure_recovered(victim, restart(fleet, victim, unflip).await?)?;
            "it was never read, so it was flipped back"
        }
        (RecoveryOutcome::Recovered, false) => "it was not read before the file was deleted or rewritten",
    })
}

/// Restarts the node whenever it exits, as a supervisor would, until all replicas are equal or it repeatedly fails to start.
async fn supervise(fleet: &Fleet, victim: usize) -> Result<RecoveryOutcome> {
    let deadline = Instant::now() + SETTLE_TIMEOUT;
    let mut starts = 0;
    let mut last = String::from("no response");
    while Instant::now() < deadline {
        pause(POLL_INTERVAL).await;
        let mut node = fleet.node(victim).await;
        if !node.is_running() {
            if starts == STARTS_MAX {
                return Ok(RecoveryOutcome::FailedToStart);
            }
            starts += 1;
            node.start(None).await?;
            continue;
        }
        drop(node);
        if fleet.status_of(victim).await.is_none() {
            continue;
        }
        starts = 0;
        match divergence::compare_groups(fleet).await {
            Ok(()) => return Ok(RecoveryOutcome::Recovered),
            Err(error) => last = format!("{error:#}"),
        }
    }
    bail!("node {victim} has not recovered after {SETTLE_TIMEOUT:?}: {last}")
}

/// The log line, after offset `log_offset`, in which the node or its database reported the corruption.
async fn corruption_report(
    fleet: &Fleet,
    victim: usize,
    log_offset: usize,
    flipped: &BitFlip,
) -> Option<String> {
    let log = fleet.node(victim).await.log();
    let new = log.get(log_offset..).unwrap_or_default();
    let in_database = database_log(&flipped.path);
    let file = flipped.file_name();
    let line = find_corruption_line(new, "").or_else(|| find_corruption_line(&in_database, &file))?;
    Some(line.chars().take(QUOTED_MAX).collect())
}

/// The first line that reports corruption and contains `name`.
fn find_corruption_line<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let reports_corruption = |line: &&str| {
        ["damage", "orrupt", "checksum mismatch"]
            .iter()
            .any(|word| line.contains(word))
    };
    text.lines()
        .find(|line| reports_corruption(line) && line.contains(name))
}

/// Stops a node, calls `while_stopped`, and restarts the node until it has recovered or fails to start.
async fn restart(
    fleet: &Fleet,
    victim: usize,
    while_stopped: impl FnOnce() -> Result<()>,
) -> Result<RecoveryOutcome> {
    fleet.node(victim).await.kill().await;
    let result = while_stopped();
    fleet.node(victim).await.start(None).await?;
    result?;
    supervise(fleet, victim).await
}

fn ensure_recovered(victim: usize, recovery: RecoveryOutcome) -> Result<()> {
    ensure!(
        recovery == RecoveryOutcome::Recovered,
        "node {victim} does not start again"
    );
    Ok(())
}

/// Replaces a node that fails to start, as an operator would: a substitute takes over its replicas, the node is removed, and
/// joins again with an empty disk.
async fn replace(fleet: &Fleet, victim: usize) -> Result<()> {
    members::join(fleet, members::SPARE_NODE).await?;
    members::remove(fleet, victim).await?;
    members::join(fleet, victim).await?;
    members::remove(fleet, members::SPARE_NODE).await?;
    ensure!(
        supervise(fleet, victim).await? == RecoveryOutcome::Recovered,
        "the new node {victim} does not start"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_corruption_lines_are_matched() {
        let log = "INFO started\nERROR table 000012.sst is corrupt: block checksum mismatch\nWARN erasing the corrupt replica\n";
        assert!(find_corruption_line(log, "").is_some_and(|line| line.starts_with("ERROR")));
        assert!(find_corruption_line(log, "000012.sst").is_some());
        assert_eq!(find_corruption_line(log, "000013.sst"), None);
        assert_eq!(find_corruption_line("INFO started\n", ""), None);
    }
}
