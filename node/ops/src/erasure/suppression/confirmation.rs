//! Confirms in each data group that an erasure has left nothing there. Since cluster version 5.
//!
//! For example, a card is erased, and one of its old payments is then pushed again. A group that is recovered from a later backup has the
//! confirmation, so its repair does not erase that payment. Likewise, a view can return the payment to a stream that has lost it.
//!
//! Invariant: nothing is confirmed during a recovery, because a view may still have erased events that its stream has lost.

use std::collections::BTreeSet;
use std::time::Duration;

use covey_features::stream::stored;
use covey_features::suppression::{header, list};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupWalk;
use covey_state::rows::suppression::events::is_tombstone;
use covey_state::rows::suppression::{SUPPRESSION_BATCH_MAX, SuppressionCommand};
use covey_state::{ClusterFeature, Command, Digest, GroupId};
use futures::future::try_join_all;
use tokio::time::Instant;

use super::all_roots;

/// How long it may take to confirm the whole list.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Confirms the erasures that a recovery has repeated or completed. It runs on the leader of the control group.
#[derive(Default)]
pub(crate) struct Confirmer {
    /// The last history in which this node has done so.
    history: Option<u128>,
}

impl Confirmer {
    pub(crate) async fn confirm_after_recovery(&mut self, ctx: &Context) -> Result<(), Failure> {
        let known = ctx.control.current();
        let recovered = known.cluster.as_ref().filter(|it| it.restored_from.is_some());
        let Some(history) = recovered.map(|it| it.history()) else {
            return Ok(());
        };
        if self.history == Some(history) || !ctx.groups.leads(GroupId::CONTROL) || !may_confirm(&known) {
            return Ok(());
        }
        let caller = &Caller::internal("erasure").restart(Instant::now() + TIMEOUT);
        let catalog = ctx.groups.sync_catalog(caller).await?;
        // Read after the catalog, so that an entry that is set again meanwhile is later than the confirmation.
        let entries = list(ctx, caller).await?.entries;
        let ended = entries
            .iter()
            .filter(|(hash, it)| !it.is_pending && !is_tombstone(hash));
        let hashes = Vec::from_iter(ended.map(|(hash, _)| *hash));
        confirm(ctx, caller, &catalog, &hashes).await?;
        self.history = Some(history);
        Ok(())
    }
}

/// Confirms erasures that had ended when this catalog was current, unless the cluster was recovering.
pub(super) async fn confirm(
    ctx: &Context,
    caller: &Caller,
    catalog: &ControlState,
    hashes: &[Digest],
) -> Result<(), Failure> {
    if hashes.is_empty() || !may_confirm(catalog) {
        return Ok(());
    }
    let known_at = catalog.log_time().time;
    let confirm_family = async |root| {
        let mut walk = GroupWalk::new(root);
        while let Some(group) = walk.current() {
            if header(ctx, caller, group).await?.is_some() {
                for batch in hashes.chunks(SUPPRESSION_BATCH_MAX) {
                    let batch = BTreeSet::from_iter(batch.iter().copied());
                    let command = Command::Suppress(SuppressionCommand::Confirm(batch, known_at));
                    ctx.groups.propose_unique(caller, group, command).await?;
                }
            }
            walk.advance(&ctx.groups, caller).await?;
        }
        Ok::<_, Failure>(())
    };
    let mut families = Vec::new();
    for root in all_roots(ctx, catalog) {
        families.push(confirm_family(root));
    }
    try_join_all(families).await.map(drop)
}

fn may_confirm(catalog: &ControlState) -> bool {
    let has_repairs = catalog
        .cluster
        .as_ref()
        .is_some_and(|it| !it.recoveries.repairs.is_empty());
    let is_recovering = has_repairs || stored(catalog).any(|it| catalog.awaits_reconciliation(it));
    catalog.version().supports(ClusterFeature::StreamRecovery) && !catalog.is_fenced && !is_recovering
}
