//! Collects the progress of a job from the nodes that work on it.

use std::time::Duration;

use covey_ml::algorithm::Algorithm;
use covey_ml::training::task::Task;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_runtime::context::Context;
use covey_state::NodeId;
use covey_state::jobs::job::{Job, JobState};
use covey_state::topology::NodeState;
use futures::future::join_all;
use tokio::time::timeout;

/// The timeout for a node's response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);

/// The progress of a running job, if any node reports it.
pub async fn collect(context: &Context, job: &Job) -> Option<v1::JobProgress> {
    if job.state != JobState::Running {
        return None;
    }
    if let Some(local) = local_progress(context, &job.id) {
        return Some(local);
    }
    let catalog = context.control.current();
    let others = catalog
        .nodes
        .values()
        .filter(|node| node.state == NodeState::Active);
    let others = others
        .map(|node| node.id)
        .filter(|node| *node != context.groups.node());
    let requests = others.map(|node| fetch(context, node, &job.id));
    join_all(requests).await.into_iter().flatten().next()
}

/// The progress of a job on this node, for `NodePeer.TellProgress`.
pub fn local_progress(context: &Context, job: &str) -> Option<v1::JobProgress> {
    let mut progress = context.jobs.progress(job)?;
    progress.node = context.groups.node().to_string();
    Some(progress)
}

async fn fetch(context: &Context, node: NodeId, job: &str) -> Option<v1::JobProgress> {
    let mut peer = context.peers.node_peer(node).ok()?;
    let request = node_v1::TellProgressRequest { job: job.to_owned() };
    // A node that is unreachable, or of release 0.1, reports nothing.
    let response = timeout(REQUEST_TIMEOUT, peer.tell_progress(request)).await.ok()?;
    response.ok()?.into_inner().progress
}

/// The initial progress of tree training.
pub(crate) fn for_trees(rows: u64) -> v1::JobProgress {
    v1::JobProgress {
        stage: "trees".to_owned(),
        rows,
        ..v1::JobProgress::default()
    }
}

/// The progress of a distributed task. Library-based training is reported by the node that runs it.
pub(crate) fn for_task(task: &Task, rows: u64) -> Option<v1::JobProgress> {
    let (stage, done, total) = match task {
        Task::Preprocess { .. } => ("reading", 0, 0),
        Task::Gram { .. } => ("fitting", 0, 0),
        Task::Gradient { spec, round, .. } => match spec.algorithm.base() {
            Algorithm::LogisticRegression { iterations_max, .. } => ("iterations", *round, *iterations_max),
            _ => ("iterations", *round, 0),
        },
        Task::Bins { .. } | Task::Pool { .. } | Task::Sample { .. } | Task::Draw { .. } => ("reading", 0, 0),
        Task::Moments { .. } => ("fitting", 0, 0),
        Task::Cluster {
            rounds: (done, total),
            ..
        } => ("rounds", *done, *total),
        // They report their progress themselves.
        Task::Local { .. } | Task::Grow { .. } => return None,
        Task::Evaluate { .. } | Task::Profile { .. } | Task::Report { .. } => ("measuring", 0, 0),
    };
    Some(v1::JobProgress {
        stage: stage.to_owned(),
        done: done.into(),
        total: total.into(),
        rows,
        ..v1::JobProgress::default()
    })
}
