//! Gives a recovered group its schemas and erasures. It follows `node/ops/src/repair.rs`, which needs a whole node.

use covey_state::time_span::HOUR;
use covey_state::topology::recovery::RecoveryCommand;
use covey_state::{Command, GroupId, Timestamp};
use covey_streams::{Error, Groups as _, erased};

use super::erasure;
use super::network::Access;
use super::node::trace_error;

/// Repairs the listed groups while the node leads the control group.
pub(super) async fn run(access: Access) {
    let mut confirmed_in = None;
    loop {
        access.sim.pause(1_000, 1_000).await;
        if !access.leads(GroupId::CONTROL) {
            continue;
        }
        let control = access.control();
        for (group, as_of) in &control.cluster_record().recoveries.repairs {
            if let Err(error) = repair(&access, *group, *as_of).await {
                trace_error(&access, "repair", &error);
            }
        }
        let cluster = control.cluster_record();
        if cluster.restored_from.is_some() && confirmed_in != Some(cluster.history()) {
            match erasure::suppression::confirm_ended(&access).await {
                Ok(true) => confirmed_in = Some(cluster.history()),
                Ok(false) => {}
                Err(error) => trace_error(&access, "confirmation", &error),
            }
        }
    }
}

async fn repair(access: &Access, group: GroupId, as_of: Timestamp) -> Result<(), Error> {
    let control = access.fresh().sync_control().await?;
    let repairs = &control.cluster_record().recoveries.repairs;
    if repairs.get(&group) != Some(&as_of) {
        return Ok(());
    }
    for view in control.views.values() {
        access
            .fresh()
            .commit(group, Command::InstallSchema(view.clone()))
            .await?;
    }
    erasure::repeat(access, Some(group), as_of.plus_micros(-HOUR)).await?;
    for view in control.views.values() {
        erased::erase_tombstoned(access, &*control, view, group, as_of).await?;
    }
    if repairs.len() == 1 {
        erasure::repeat(access, None, Timestamp::MAX).await?;
    }
    access.fresh().children(group).await?;
    let current = access.fresh().sync_control().await?;
    if current.cluster_record().history() != control.cluster_record().history() {
        return Ok(());
    }
    let repaired = Command::Recover(RecoveryCommand::Repaired(group, as_of).into());
    access.fresh().commit(GroupId::CONTROL, repaired).await.map(drop)
}
