//! Applies a command to a state that no Raft group is using.

use anyhow::Context as _;
use covey_cluster::replay::next_index;
use covey_state::governance::restore::group_time;
use covey_state::machine::decision::Position;
use covey_state::{ClusterVersion, Command, Request, RequestId};
use covey_storage::GroupState;
use uuid::Uuid;

/// Applies a command as if it were the state's last entry. `version` is that of the state's cluster.
pub(super) fn apply(state: &GroupState, version: ClusterVersion, command: Command) -> anyhow::Result<()> {
    let view = state.read();
    let request = Request {
        id: RequestId::Unique(Uuid::new_v4().as_u128(), 0),
        at: group_time(&view)?,
        by: "restore".to_owned(),
        command,
        version,
        origin: None,
    };
    let position = Position {
        group: state.id(),
        index: next_index(state)?.unwrap_or(1) - 1,
    };
    let decision = covey_plan::plan(&view, position, &request)?;
    decision.outcome?;
    let mut batch = state.batch();
    for change in decision.changes {
        batch.stage(change);
    }
    Ok(batch.commit(state.applied()?.context("the state is empty")?)?)
}
