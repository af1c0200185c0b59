//! A node: its copy of the catalog, its background tasks, and its crashes. All its state is volatile.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_state::GroupId;
use covey_streams::backfill::{Backfill, TURN};
use covey_streams::{Catalog as _, Error, outbox};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::cluster::{Cluster, Sim};
use super::group::Control;
use super::network::{Access, TIMEOUT};
use super::repair;

pub(super) struct Node {
    /// Its copy of the catalog, which lags.
    pub(super) control: Arc<Control>,
    /// The groups that it leads, as far as it knows.
    pub(super) led: BTreeSet<GroupId>,
    /// How far its clock is ahead.
    pub(super) skew_micros: i64,
    /// The number of its crashes.
    pub(super) life: u64,
    pub(super) outbox: outbox::Handle,
    /// It reaches no group before this time.
    pub(super) isolated_until: Instant,
    /// Before this time, it learns of new catalogs and leaders only on request.
    pub(super) stale_until: Instant,
    /// Empty while it is down.
    tasks: Vec<AbortHandle>,
}

impl Node {
    /// A node that is down.
    pub(super) fn new(skew_micros: i64) -> Self {
        Self {
            control: Arc::default(),
            led: BTreeSet::new(),
            skew_micros,
            life: 0,
            outbox: outbox::Handle::default(),
            isolated_until: Instant::now(),
            stale_until: Instant::now(),
            tasks: Vec::new(),
        }
    }

    pub(super) const fn is_up(&self) -> bool {
        !self.tasks.is_empty()
    }

    pub(super) fn is_isolated(&self) -> bool {
        Instant::now() < self.isolated_until
    }

    /// Takes a catalog, unless its own is newer.
    pub(super) fn learn(&mut self, control: &Arc<Control>) {
        if control.log_time().index > self.control.log_time().index {
            self.control = Arc::clone(control);
        }
    }
}

/// Starts a node that is down.
pub(super) fn start(sim: &Sim, cluster: &mut Cluster, node: usize) {
    let handle = outbox::Handle::default();
    cluster.nodes[node].control = Arc::clone(&cluster.control);
    cluster.nodes[node].outbox = handle.clone();
    spawn(sim, cluster, node, follow_cluster);
    spawn(sim, cluster, node, |access| async move {
        let mut driver = outbox::Driver::new(Box::new(access.clone()), handle);
        loop {
            if let Err(error) = driver.run_interval().await {
                trace_error(&access, "outbox", &error);
            }
        }
    });
    spawn(sim, cluster, node, |access| async move {
        // Without memory, a run has only a few events, so that faults fall between runs too.
        let mut backfill = Backfill::new(0);
        loop {
            if let Err(error) = backfill.take_turns(&access.fresh()).await {
                trace_error(&access, "backfill", &error);
            }
            // sleep: the clock is simulated.
            sleep(TURN).await;
        }
    });
    spawn(sim, cluster, node, repair::run);
}

/// Runs a task until it ends, or until its node crashes.
pub(super) fn spawn<F: Future<Output = ()> + Send + 'static>(
    sim: &Sim,
    cluster: &mut Cluster,
    node: usize,
    task: impl FnOnce(Access) -> F,
) {
    let access = Access {
        sim: sim.clone(),
        node,
        life: cluster.nodes[node].life,
        deadline: Instant::now() + TIMEOUT,
    };
    let tasks = &mut cluster.nodes[node].tasks;
    tasks.retain(|it| !it.is_finished());
    tasks.push(sim.spawn(task(access)));
}

/// A random node that is up, if the chosen one is.
pub(super) fn any_running(cluster: &mut Cluster) -> Option<usize> {
    let node = cluster.any_node();
    cluster.nodes[node].is_up().then_some(node)
}

/// Drops all tasks of a node where they wait, and starts it again a few seconds later.
pub(super) fn crash(sim: &Sim, cluster: &mut Cluster, node: usize) {
    let crashed = &mut cluster.nodes[node];
    if !crashed.is_up() {
        return;
    }
    crashed.life += 1;
    crashed.led.clear();
    for task in crashed.tasks.drain(..) {
        task.abort();
    }
    depose(cluster, node);
    let restarting = sim.clone();
    sim.spawn(async move {
        restarting.pause(200, 4_000).await;
        start(&restarting, &mut restarting.lock(), node);
    });
}

/// Makes the groups that a node leads elect other leaders.
pub(super) fn depose(cluster: &mut Cluster, node: usize) {
    let led = cluster.groups.iter().filter(|(_, it)| it.leader == node);
    for group in Vec::from_iter(led.map(|(group, _)| *group)) {
        change_leader(cluster, group);
    }
}

/// The former leader learns of it later, so two nodes do the leader's work for a while.
pub(super) fn change_leader(cluster: &mut Cluster, group: GroupId) {
    let election = cluster.duration(0, 1_000);
    let nodes = cluster.nodes.len();
    let step = cluster.pick(&Vec::from_iter(1..nodes));
    let hosted = cluster.hosted(group);
    hosted.leader = (hosted.leader + step) % nodes;
    hosted.elected_at = Instant::now() + election;
}

pub(super) fn trace_error(access: &Access, task: &str, error: &Error) {
    let node = access.node;
    access
        .sim
        .lock()
        .trace(format_args!("node {node}: {task}: {error}"));
}

/// Lets a node learn of new catalogs and leaders, after a delay.
async fn follow_cluster(access: Access) {
    loop {
        access.sim.pause(50, 900).await;
        let cluster = &mut *access.sim.lock();
        let node = &mut cluster.nodes[access.node];
        if !node.is_isolated() && node.stale_until <= Instant::now() {
            node.learn(&cluster.control);
            let led = cluster.groups.iter().filter(|(_, it)| it.leader == access.node);
            node.led = led.map(|(group, _)| *group).collect();
        }
    }
}
