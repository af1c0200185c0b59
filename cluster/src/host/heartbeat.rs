//! One timer for the heartbeats of all groups that this node leads.
//!
//! The consensus library's per-group heartbeat timers are disabled. On each tick, every locally led group queues its heartbeats,
//! and the links coalesce them into one frame per peer. The tick also detects faulted groups and replicas that may now vote, so
//! that no group needs its own task for this. Quiescent groups share one message per peer instead (`idle_heartbeats.rs`).

use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior};

use super::Inner;
use super::idle_heartbeats::IdleHeartbeats;
use crate::error::chain;

/// Heartbeats are coalesced for at most the heartbeat interval divided by this.
const COALESCE_DIVISOR: u32 = 10;

/// Starts the timer, which ends when the host shuts down or is dropped.
pub(super) fn start(inner: &Arc<Inner>) {
    tokio::spawn(run(
        Arc::downgrade(inner),
        inner.config.heartbeat,
        inner.closing(),
    ));
}

async fn run(inner: Weak<Inner>, period: Duration, mut closing: watch::Receiver<bool>) {
    let mut ticks = tokio::time::interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => return,
            _ = ticks.tick() => {}
        }
        let Some(inner) = inner.upgrade() else { return };
        tick(&inner, period / COALESCE_DIVISOR).await;
    }
}

async fn tick(inner: &Inner, timeout: Duration) {
    let now = Instant::now();
    inner.pinned.sweep(now);
    inner.transport.retry_cache.sweep(now);
    let replicas = inner.replicas();
    let mut idle = IdleHeartbeats::default();
    let mut active = Vec::new();
    let mut has_followers = false;
    for replica in &replicas {
        replica.allow_campaign();
        if let Some(fault) = replica.take_unreported_fault() {
            inner.metrics.faults.inc();
            tracing::error!(group = %replica.group, fault = %chain(&fault), "a fault has stopped this group on this node");
        }
        let plan = replica.plan_heartbeats(now);
        replica.update_timer(now);
        let Some(plan) = plan.filter(|plan| !plan.members.is_empty()) else {
            continue;
        };
        has_followers = true;
        if let Some(position) = plan.idle {
            idle.add(replica, &plan.members, position);
        }
        if !plan.is_quiescent {
            active.push((replica, plan.members.len()));
        }
    }
    idle.send(&inner.transport);
    if !active.is_empty() {
        let coalescer = &inner.transport.coalescer;
        coalescer.begin(active.iter().map(|(_, followers)| followers).sum());
        active.iter().for_each(|(replica, _)| replica.send_heartbeats());
        coalescer.finish(timeout).await;
    }
    if has_followers {
        inner.metrics.heartbeat_rounds.inc();
    }
}
