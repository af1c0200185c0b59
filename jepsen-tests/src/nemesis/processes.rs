//! Process and disk faults.

use std::time::Duration;

use anyhow::Result;
use futures::future::try_join_all;
use rustix::process::Signal;

use super::Effect;
use crate::fleet::{Fleet, SETTLE_TIMEOUT};
use crate::waiting::{pause, until};

/// Kills nodes at the same time, and restarts them after a while.
pub(super) async fn kill(fleet: &Fleet, victims: &[usize], duration: Duration) -> Result<Effect> {
    let killed = futures::future::join_all(victims.iter().map(|number| async move {
        let mut node = fleet.node(*number).await;
        let id = node.id();
        (id, node.kill().await)
    }))
    .await;
    pause(duration).await;
    try_join_all(victims.iter().map(|number| start(fleet, *number))).await?;
    let sigkilled = killed
        .iter()
        .filter(|(_, signal)| *signal == Some(Signal::KILL.as_raw()))
        .count();
    let ids: Vec<u32> = killed.iter().filter_map(|(id, _)| *id).collect();
    Ok(Effect {
        nodes: victims.to_vec(),
        description: format!("SIGKILL to {ids:?}, restarted after {} ms", duration.as_millis()),
        evidence: format!(
            "{sigkilled} of {} exited on signal 9 and recovered",
            victims.len()
        ),
        took_effect: sigkilled == victims.len(),
    })
}

/// Cuts the power of nodes at the same time, and restarts them after a while.
pub(super) async fn lose_power(
    fleet: &Fleet,
    victims: &[usize],
    duration: Duration,
    seed: u64,
) -> Result<Effect> {
    for number in victims {
        fleet.node(*number).await.disk.cut_power()?;
    }
    let cut = victims.iter().map(|number| async move {
        let mut node = fleet.node(*number).await;
        node.kill().await;
        node.disk.lose_power(seed.wrapping_add(*number as u64))
    });
    let lost = try_join_all(cut).await?;
    pause(duration).await;
    try_join_all(victims.iter().map(|number| start(fleet, *number))).await?;
    let bytes: u64 = lost.iter().map(|lost| lost.bytes).sum();
    let torn: u64 = lost.iter().map(|lost| lost.torn).sum();
    let names: u64 = lost.iter().map(|lost| lost.names).sum();
    Ok(Effect {
        nodes: victims.to_vec(),
        description: format!("power was cut for {} ms", duration.as_millis()),
        evidence: format!(
            "{bytes} unsynced bytes and {names} names were lost, {torn} files were torn; the nodes recovered"
        ),
        took_effect: bytes + names + torn > 0,
    })
}

/// Makes every sync of these nodes slow for a while.
pub(super) async fn slow_down(
    fleet: &Fleet,
    victims: &[usize],
    duration: Duration,
    sync_ms: u64,
) -> Result<Effect> {
    for number in victims {
        fleet
            .node(*number)
            .await
            .disk
            .slow_down(Duration::from_millis(sync_ms))?;
    }
    pause(duration).await;
    let mut delayed = Vec::new();
    for number in victims {
        delayed.push(fleet.node(*number).await.disk.speed_up()?);
    }
    Ok(Effect {
        nodes: victims.to_vec(),
        description: format!("syncs took {sync_ms} ms for {} ms", duration.as_millis()),
        evidence: format!("delayed syncs by node: {delayed:?}"),
        took_effect: delayed.iter().any(|syncs| *syncs > 0),
    })
}

/// Starts a node and waits until it responds.
pub(super) async fn start(fleet: &Fleet, number: usize) -> Result<()> {
    fleet.node(number).await.start(None).await?;
    fleet.wait_until_up(number).await
}

/// Suspends a node, and resumes it after a while.
pub(super) async fn pause_for(fleet: &Fleet, victim: usize, duration: Duration) -> Result<Effect> {
    fleet.node(victim).await.pause()?;
    pause(duration / 2).await;
    let stopped = fleet.node(victim).await.is_paused();
    pause(duration / 2).await;
    let node = fleet.node(victim).await;
    let still = node.is_paused();
    node.resume()?;
    drop(node);
    fleet.wait_until_up(victim).await?;
    Ok(Effect {
        nodes: vec![victim],
        description: format!("SIGSTOP for {} ms", duration.as_millis()),
        evidence: format!("stopped in the middle: {stopped}, at the end: {still}; it recovered"),
        took_effect: stopped && still,
    })
}

/// Fills a node's disk. After a while it frees the space and restarts the node, as an operator would.
pub(super) async fn fill(fleet: &Fleet, victim: usize, duration: Duration) -> Result<Effect> {
    let log_offset = fleet.node(victim).await.log().len();
    let bytes = fleet.node(victim).await.disk.fill().await?;
    pause(duration).await;
    let mut node = fleet.node(victim).await;
    let noticed = node
        .log()
        .get(log_offset..)
        .is_some_and(|new| new.contains("No space left on device"));
    let was_running = node.is_running();
    node.disk.free_space()?;
    node.kill().await;
    drop(node);
    start(fleet, victim).await?;
    let condition = format!("node {victim} is reachable after its disk was full");
    until(&condition, SETTLE_TIMEOUT, async || fleet.status_of(victim).await).await?;
    Ok(Effect {
        nodes: vec![victim],
        description: format!(
            "{bytes} bytes until the disk was full, for {} ms, then a restart",
            duration.as_millis()
        ),
        evidence: format!(
            "our own write got ENOSPC; the node logged it: {noticed}, was still running: {was_running}; it recovered"
        ),
        took_effect: true,
    })
}
