//! Takes a reserved split through its steps (`docs/internals/design/placement.md`).
//!
//! Invariant: the next step follows from the parent's own record, so any node can resume a split after any crash.

use std::future::Future;

use covey_state::GroupId;
use covey_state::topology::split::{Cut, Shard, ShardState, SplitCommand};

use super::MembershipError;

/// The seam between a split and the network: `node.v1` in production, the simulated network in `sim`.
pub trait SplitCalls: Sync {
    /// Proposes a step under a new request ID. Returns the number in the response, or 0 if it has none.
    fn propose(
        &self,
        group: GroupId,
        step: SplitCommand,
    ) -> impl Future<Output = Result<u64, MembershipError>> + Send;

    /// Reads a group's shard record linearizably. Waits briefly for a new group's first election.
    fn shard_state(
        &self,
        group: GroupId,
    ) -> impl Future<Output = Result<Option<ShardState>, MembershipError>> + Send;

    /// Whether enough replicas of `parent` have copied the child's data for the cut to delay no write.
    fn is_copied(&self, parent: GroupId, child: GroupId) -> impl Future<Output = bool> + Send;
}

/// Takes every step that is possible now. `shard` is the parent's shard before the split. Returns whether the split is published.
///
/// # Errors
/// When a group is unavailable or rejects a step; the caller repeats the call in its next pass.
pub async fn advance_split(
    calls: &impl SplitCalls,
    parent: GroupId,
    child: GroupId,
    shard: Shard,
) -> Result<bool, MembershipError> {
    let state = calls.shard_state(parent).await?;
    let earlier = state
        .as_ref()
        .and_then(|state| state.children.iter().find(|cut| cut.child == child).copied());
    let cut = match earlier {
        Some(cut) => cut,
        None => {
            let Some((_, given)) = shard.halves() else {
                let reason = format!("{parent} owns slots {shard}, which cannot be halved");
                return Err(MembershipError::Rejected(reason));
            };
            if state.and_then(|state| state.pending) != Some(child) {
                calls.propose(parent, SplitCommand::Begin(child, shard)).await?;
            }
            if !calls.is_copied(parent, child).await {
                return Ok(false);
            }
            Cut {
                parent,
                child,
                shard: given,
                index: calls.propose(parent, SplitCommand::Cut(child)).await?,
            }
        }
    };
    // Writes to the child's slots wait from the cut until the end of this function.
    calls.shard_state(child).await?;
    calls
        .propose(GroupId::CONTROL, SplitCommand::Publish(cut))
        .await?;
    Ok(true)
}
