//! The machine details and settings that a node reports to operators.

use covey_proto::node::v1 as node_v1;
use covey_runtime::context::Context;
use covey_runtime::memory::{open_file_count, open_file_limit, resident_memory, total_memory};

/// The machine of this node.
pub(super) fn describe_local(context: &Context) -> node_v1::Machine {
    let (volume, disk_full) = context.disks.local();
    let catalog = context.control.current();
    let mut overloads = context.metrics.scheduler.overloads();
    overloads.retain(|it| it.deployment.is_empty() || catalog.deployments.contains_key(&it.deployment));
    node_v1::Machine {
        held_chunks: context.artifacts.ledger().held_chunks(),
        reclaimable_bytes: crate::reclaim::reclaimable_bytes(context),
        disk_bytes: volume.bytes,
        disk_free_bytes: volume.free,
        disk_full,
        failing_tasks: context.tasks.failing(),
        overloads,
        open_files: open_file_count(),
        open_files_max: open_file_limit().into(),
        memory_bytes: context.config.memory.0,
        memory_of_machine_bytes: total_memory().0,
        memory_used_bytes: resident_memory().unwrap_or(0),
        settings: context.config.cluster_wide_settings(),
    }
}
