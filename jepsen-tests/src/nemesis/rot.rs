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
use crate::fleet::rot::{Flipped, Node, database_log, flip as flip_in};
use crate::fleet::{Fleet, SETTLE_LIMIT};
use crate::waiting::pause;

/// The probability that the bit is flipped while the node runs.
const RUNNING_SHARE: f64 = 0.3;
/// After this many starts without a response, the node counts as failing to start.
const STARTS_MAX: usize = 3;
/// How often the recovery of the node is checked.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The number of characters of a log line that are kept as evidence.
const QUOTED_MAX: usize = 240;

/// The final state of a corrupted node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Came {
    /// The node is running, and its replicas equal those of the others.
    Whole,
    /// The node exits each time it is started.
    Refused,
}

/// Flips a bit and waits until the node has recovered. The fault took effect if the node or its database reported the corruption.
pub(super) async fn flip(
    fleet: &Fleet,
    victim: usize,
    lasts: Duration,
    random: &mut Xoshiro256PlusPlus,
) -> Result<Effect> {
    let state = if random.gen_bool(RUNNING_SHARE) {
        Node::Running
    } else {
        Node::Stopped
    };
    let mut node = fleet.node(victim).await;
    if state == Node::Stopped {
        node.kill().await;
    }
    let logged = node.log().len();
    let flipped = flip_in(&node.disk.data(), state, random);
    drop(node);
    pause(lasts).await;
    if state == Node::Stopped {
        fleet.node(victim).await.start(None).await?;
    }
    let flipped = flipped?;
    let mut came = wait(fleet, victim).await?;
    let mut said = words(fleet, victim, logged, &flipped).await;
    if said.is_none() && state == Node::Running && flipped.is_there()? {
        // The node may have read the data before the bit was flipped. After a restart it reads it again, and may fail to start.
        came = restart(fleet, victim, || Ok(())).await?;
        said = words(fleet, victim, logged, &flipped).await;
    }
    let outcome = conclude((fleet, victim), &flipped, came, said.is_some()).await?;
    Ok(Effect {
        nodes: vec![victim],
        what: format!(
            "bit {} of byte {} of {} ({}) was flipped; the node was {}",
            flipped.bit,
            flipped.offset,
            flipped.file_name(),
            flipped.part.name(),
            if state == Node::Running {
                "running"
            } else {
                "stopped"
            },
        ),
        took: said.is_some(),
        shown: said.map_or_else(
            || outcome.to_owned(),
            |said| format!("{outcome}; it logged: {said}"),
        ),
    })
}

/// Repairs the remaining corruption, and describes what happened to the bit.
async fn conclude(
    (fleet, victim): (&Fleet, usize),
    flipped: &Flipped,
    came: Came,
    is_named: bool,
) -> Result<&'static str> {
    let unflip = || flipped.undo().map(drop);
    Ok(match (came, is_named) {
        (Came::Refused, false) => bail!("the node exits without naming {}", flipped.path.display()),
        (Came::Refused, true) => {
            replace(fleet, victim).await?;
            "it failed to start, and was replaced"
        }
        (Came::Whole, true) => {
            // A restart rewrites the state without the corrupt group, which was deleted.
            if restart(fleet, victim, || Ok(())).await? == Came::Refused {
                replace(fleet, victim).await?;
                "it failed to restart, and was replaced"
            } else if flipped.is_there()? {
                is_whole(victim, restart(fleet, victim, unflip).await?)?;
                "all replicas are the same again; the bit was left in its file, and was flipped back"
            } else {
                "all replicas are the same again, and the corrupt file is gone"
            }
        }
        (Came::Whole, false) if flipped.is_there()? => {
            is_whole(victim, restart(fleet, victim, unflip).await?)?;
            "it was never read, so it was flipped back"
        }
        (Came::Whole, false) => "it was not read before the file was deleted or rewritten",
    })
}

/// Restarts the node whenever it exits, as a supervisor would, until all replicas are equal or it repeatedly fails to start.
async fn wait(fleet: &Fleet, victim: usize) -> Result<Came> {
    let deadline = Instant::now() + SETTLE_LIMIT;
    let mut starts = 0;
    let mut last = String::from("no response");
    while Instant::now() < deadline {
        pause(LOOK_EVERY).await;
        let mut node = fleet.node(victim).await;
        if !node.runs() {
            if starts == STARTS_MAX {
                return Ok(Came::Refused);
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
            Ok(()) => return Ok(Came::Whole),
            Err(error) => last = format!("{error:#}"),
        }
    }
    bail!("node {victim} has not recovered after {SETTLE_LIMIT:?}: {last}")
}

/// The log line, after offset `logged`, in which the node or its database reported the corruption.
async fn words(fleet: &Fleet, victim: usize, logged: usize, flipped: &Flipped) -> Option<String> {
    let log = fleet.node(victim).await.log();
    let new = log.get(logged..).unwrap_or_default();
    let in_database = database_log(&flipped.path);
    let file = flipped.file_name();
    let line = of_damage(new, "").or_else(|| of_damage(&in_database, &file))?;
    Some(line.chars().take(QUOTED_MAX).collect())
}

/// The first line that reports corruption and contains `name`.
fn of_damage<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let tells = |line: &&str| {
        ["damage", "orrupt", "checksum mismatch"]
            .iter()
            .any(|word| line.contains(word))
    };
    text.lines().find(|line| tells(line) && line.contains(name))
}

/// Stops a node, calls `meanwhile`, and restarts the node until it has recovered or fails to start.
async fn restart(fleet: &Fleet, victim: usize, meanwhile: impl FnOnce() -> Result<()>) -> Result<Came> {
    fleet.node(victim).await.kill().await;
    let done = meanwhile();
    fleet.node(victim).await.start(None).await?;
    done?;
    wait(fleet, victim).await
}

fn is_whole(victim: usize, came: Came) -> Result<()> {
    ensure!(came == Came::Whole, "node {victim} does not start again");
    Ok(())
}

/// Replaces a node that fails to start, as an operator would: a substitute takes over its replicas, the node is removed, and
/// joins again with an empty disk.
async fn replace(fleet: &Fleet, victim: usize) -> Result<()> {
    members::join(fleet, members::STAND_IN).await?;
    members::remove(fleet, victim).await?;
    members::join(fleet, victim).await?;
    members::remove(fleet, members::STAND_IN).await?;
    ensure!(
        wait(fleet, victim).await? == Came::Whole,
        "the new node {victim} does not start"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_damage_is_found_and_other_lines_are_not() {
        let log = "INFO started\nERROR table 000012.sst is corrupt: block checksum mismatch\nWARN the damaged replica is erased\n";
        assert!(of_damage(log, "").is_some_and(|line| line.starts_with("ERROR")));
        assert!(of_damage(log, "000012.sst").is_some());
        assert_eq!(of_damage(log, "000013.sst"), None);
        assert_eq!(of_damage("INFO started\n", ""), None);
    }
}
