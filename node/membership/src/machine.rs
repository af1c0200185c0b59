//! The machine details and settings that a node reports to operators.

use covey_proto::node::v1 as node_v1;
use covey_runtime::context::Context;
use covey_runtime::memory::{
    memory_there_is, open_files_of_this_process, opened_by_this_process, resident_of_this_process,
};

/// The machine of this node.
pub(super) fn of_this_node(context: &Context) -> node_v1::Machine {
    let (volume, disk_full) = context.disks.here();
    node_v1::Machine {
        disk_bytes: volume.bytes,
        disk_free_bytes: volume.free,
        disk_full,
        open_files: opened_by_this_process(),
        open_files_max: open_files_of_this_process().into(),
        memory_bytes: context.config.memory.0,
        memory_of_machine_bytes: memory_there_is().0,
        memory_used_bytes: resident_of_this_process().unwrap_or(0),
        settings: context.config.same_everywhere(),
    }
}
