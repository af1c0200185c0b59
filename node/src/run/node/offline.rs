//! A node without ports and background services, for changing the data of a new single-node cluster before it serves requests.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use covey_runtime::clock::{Clock, TimedMachine};
use covey_runtime::config::Config;
use covey_runtime::context::Context;
use covey_runtime::control::{ControlWatch, confirm_caught_up};
use covey_runtime::identity::Identity;
use covey_runtime::metrics::Metrics;
use covey_runtime::scheduler::Bulk;
use covey_runtime::supervisor::RootSupervisor;
use tokio::time::timeout;

use super::{NodeStores, build_context, spawn_catalog_watch, start_host};

/// How long the control group may take to elect this node.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(120);

/// Runs `work` on a node that is the only member of all its groups. Its changes are durable when this returns.
pub(in crate::run) async fn run<T>(
    config: &Config,
    identity: &Identity,
    stores: NodeStores,
    work: impl AsyncFnOnce(&Context) -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let config = Arc::new(config.clone());
    let metrics = Arc::new(Metrics::new()?);
    let clock = Clock::new(identity.node_id, config.max_clock_skew);
    // There are no other clocks to compare with.
    clock.mark_compared();
    let machine = Arc::new(TimedMachine::new(covey_plan::plan, clock.clone()));
    let bulk = Bulk::on_current_runtime();
    let host = start_host(&config, &metrics, identity, &stores, machine, &bulk).await?;
    let (catalog_tx, catalog) = ControlWatch::channel();
    let context = build_context(
        config,
        metrics,
        identity,
        (host.clone(), stores, catalog),
        clock,
        bulk,
    )?;
    let root = RootSupervisor::start(identity.node_id).await?;
    spawn_catalog_watch(&context, &root, catalog_tx);
    let caught_up = confirm_caught_up(host.clone(), context.control.clone());
    let result = match timeout(ELECTION_TIMEOUT, caught_up).await {
        Ok(()) => work(&context).await,
        Err(elapsed) => Err(elapsed).context("the control group has no leader"),
    };
    root.stop().await;
    host.shutdown().await;
    let flushed = context.groups.statedb().flush();
    let output = result?;
    flushed.context("cannot write the states")?;
    Ok(output)
}
