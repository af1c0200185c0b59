//! Collects each node's activity since it started.

pub mod history;

use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::NodeId;
use covey_state::topology::NodeState;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout};

use super::admin::REPORT_TIMEOUT;

/// The unit of CPU time in procfs, which is the same on all platforms that Rust supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// The activity of every node that responds, with the history of a deployment unless `history_of` is empty.
pub fn collect_all<'a>(
    context: &'a Context,
    caller: &'a Caller,
    history_of: &'a str,
) -> BoxFuture<'a, Vec<v1::NodeActivity>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let local_id = context.groups.node();
        let caller = caller.clone().with_deadline(Instant::now() + REPORT_TIMEOUT);
        let others = catalog.nodes.values();
        let others = others.filter(|node| node.state != NodeState::Removed && node.id != local_id);
        let pending = join_all(others.map(|node| fetch(context, &caller, node.id, history_of)));
        let mut nodes: Vec<v1::NodeActivity> = pending.await.into_iter().flatten().collect();
        nodes.push(report(context, history_of).await);
        nodes.sort_by_key(|activity| activity.node.parse::<NodeId>().ok());
        nodes
    })
}

async fn fetch(
    context: &Context,
    caller: &Caller,
    node: NodeId,
    history_of: &str,
) -> Option<v1::NodeActivity> {
    let mut peer = context.peers.node_peer(node).ok()?;
    let history_of = history_of.to_owned();
    let pending = peer.tell_activity(caller.request(node_v1::TellActivityRequest { history_of }));
    let activity = timeout(REPORT_TIMEOUT, pending).await.ok()?.ok()?;
    Some(activity.into_inner())
}

/// This node's part of [`collect_all`].
pub async fn report(context: &Context, history_of: &str) -> v1::NodeActivity {
    let mut activity = collect_local(context);
    if !history_of.is_empty() {
        activity.history = history::of(context, history_of).await;
    }
    activity
}

/// This node's activity.
pub fn collect_local(context: &Context) -> v1::NodeActivity {
    let times = ProcessTimes::read();
    let parts = context.memory.pool_usage();
    let total = parts.iter().find(|part| part.name == "total");
    let served = context.metrics.activity();
    v1::NodeActivity {
        queues: context.metrics.scheduler.activity(),
        node: context.groups.node().to_string(),
        running_seconds: times.uptime,
        processor_seconds: times.cpu,
        memory_bytes: total.and_then(|total| total.used).unwrap_or(0),
        calls: served.calls,
        deployments: served.deployments,
        history: None,
    }
}

/// The CPU time of this process in seconds; 0 without procfs.
pub fn cpu_seconds() -> f64 {
    ProcessTimes::read().cpu
}

/// A process's uptime and CPU time, in seconds.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
struct ProcessTimes {
    uptime: f64,
    cpu: f64,
}

impl ProcessTimes {
    fn read() -> Self {
        let read = |path| std::fs::read_to_string(path).unwrap_or_default();
        Self::parse(&read("/proc/self/stat"), &read("/proc/uptime")).unwrap_or_default()
    }

    /// Parses `/proc/self/stat` and `/proc/uptime`.
    fn parse(stat: &str, uptime: &str) -> Option<Self> {
        // The process name may contain spaces and parentheses; the third field is the first after it.
        let (_, fields) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let seconds = |field: usize| {
            let ticks: f64 = fields.get(field - 3)?.parse().ok()?;
            Some(ticks / TICKS_PER_SECOND)
        };
        let user = seconds(14)?;
        let system = seconds(15)?;
        let started = seconds(22)?;
        let up: f64 = uptime.split_whitespace().next()?.parse().ok()?;
        Some(Self {
            uptime: (up - started).max(0.0),
            cpu: user + system,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proc_stat_is_parsed_with_any_process_name() {
        let stat = "7 (co) vey) S 1 7 7 0 -1 4194304 9 0 0 0 250 50 0 0 20 0 12 0 1000 99 9";
        let times = ProcessTimes::parse(stat, "70.50 100.00\n");
        let expected = ProcessTimes {
            uptime: 60.5,
            cpu: 3.0,
        };
        assert_eq!(times, Some(expected));
        assert_eq!(ProcessTimes::parse("", ""), None);
    }
}
