//! Collects each node's activity since it started.

use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::NodeId;
use covey_state::topology::NodeState;
use futures::future::join_all;
use tokio::time::{Instant, timeout};

use super::operate::REPORT_LIMIT;

/// The unit of CPU time in procfs, which is the same on all platforms that Rust supports.
const TICKS_PER_SECOND: f64 = 100.0;

/// The activity of every node that responds.
pub async fn everywhere(context: &Context, caller: &Caller) -> Vec<v1::NodeActivity> {
    let copy = context.control.current();
    let here_id = context.groups.node();
    let caller = caller.clone().by_deadline(Instant::now() + REPORT_LIMIT);
    let others = copy.nodes.values();
    let others = others.filter(|node| node.state != NodeState::Removed && node.id != here_id);
    let asked = join_all(others.map(|node| ask(context, &caller, node.id)));
    let mut nodes: Vec<v1::NodeActivity> = asked.await.into_iter().flatten().collect();
    nodes.push(here(context));
    nodes.sort_by_key(|told| told.node.parse::<NodeId>().ok());
    nodes
}

async fn ask(context: &Context, caller: &Caller, node: NodeId) -> Option<v1::NodeActivity> {
    let mut peer = context.peers.node_peer(node).ok()?;
    let asked = peer.tell_activity(caller.request(node_v1::TellActivityRequest {}));
    let told = timeout(REPORT_LIMIT, asked).await.ok()?.ok()?;
    Some(told.into_inner())
}

/// This node's activity.
pub fn here(context: &Context) -> v1::NodeActivity {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let times = Times::of(&read("/proc/self/stat"), &read("/proc/uptime")).unwrap_or_default();
    let parts = context.memory.parts();
    let total = parts.iter().find(|part| part.name == "total");
    let served = context.metrics.served();
    v1::NodeActivity {
        node: context.groups.node().to_string(),
        running_seconds: times.running,
        processor_seconds: times.computing,
        memory_bytes: total.and_then(|total| total.used).unwrap_or(0),
        calls: served.calls,
        deployments: served.deployments,
    }
}

/// A process's uptime and CPU time, in seconds.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
struct Times {
    running: f64,
    computing: f64,
}

impl Times {
    /// Parses `/proc/self/stat` and `/proc/uptime`.
    fn of(stat: &str, uptime: &str) -> Option<Self> {
        // The process name may contain spaces and parentheses; the third field is the first after it.
        let (_, fields) = stat.rsplit_once(')')?;
        let fields: Vec<&str> = fields.split_whitespace().collect();
        let seconds = |field: usize| {
            let ticks: f64 = fields.get(field - 3)?.parse().ok()?;
            Some(ticks / TICKS_PER_SECOND)
        };
        let (in_program, in_kernel, started) = (seconds(14)?, seconds(15)?, seconds(22)?);
        let up: f64 = uptime.split_whitespace().next()?.parse().ok()?;
        Some(Self {
            running: (up - started).max(0.0),
            computing: in_program + in_kernel,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_line_about_a_process_is_understood_whatever_its_name() {
        let stat = "7 (co) vey) S 1 7 7 0 -1 4194304 9 0 0 0 250 50 0 0 20 0 12 0 1000 99 9";
        let times = Times::of(stat, "70.50 100.00\n");
        let expected = Times {
            running: 60.5,
            computing: 3.0,
        };
        assert_eq!(times, Some(expected));
        assert_eq!(Times::of("", ""), None);
    }
}
