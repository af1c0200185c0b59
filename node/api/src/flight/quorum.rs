//! Flight calls without a quorum: joins and scoring may opt in to the replicas' current state, and the rest fails promptly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_features::snapshot;
use covey_runtime::error::Failure;
use covey_state::{GroupId, Key};

use super::Session;

/// How long a bulk read on a degraded node waits for a quorum, which may exist if only a local replica lags.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);

/// The log indexes for a join or scoring: those of the nearest replicas if the caller allows stale reads and there is no quorum.
pub(super) async fn pin_online(
    session: &Session,
    roots: BTreeSet<GroupId>,
) -> Result<BTreeMap<GroupId, u64>, Failure> {
    if !session.accepts_stale {
        return pin_bulk(session, roots).await;
    }
    let Session { ctx, caller, .. } = session;
    let catalog = ctx.control.current();
    let mut groups = BTreeSet::<GroupId>::new();
    for root in &roots {
        groups.extend(catalog.slots.family(*root));
    }
    let mut consistency = Consistency::Linearizable;
    for group in groups {
        consistency = ctx.groups.choose_consistency(caller, group, consistency).await?;
    }
    snapshot::pin_with(ctx, caller, roots, consistency).await
}

/// The log indexes for a bulk read, which include every acknowledged write.
pub(super) async fn pin_bulk(
    session: &Session,
    roots: BTreeSet<GroupId>,
) -> Result<BTreeMap<GroupId, u64>, Failure> {
    promptly(
        session,
        Box::pin(snapshot::pin(&session.ctx, &session.caller, roots)),
    )
    .await
}

/// Fails if the node is degraded and the control group has no quorum.
pub(super) async fn require(session: &Session) -> Result<(), Failure> {
    let Session { ctx, caller, .. } = session;
    if ctx.groups.degraded().is_some() {
        let read = ctx
            .groups
            .get(caller, GroupId::CONTROL, Key::Clock, Consistency::Linearizable);
        promptly(session, Box::pin(read)).await?;
    }
    Ok(())
}

async fn promptly<T>(
    session: &Session,
    read: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    if session.ctx.groups.degraded().is_none() {
        return read.await;
    }
    let timeout = QUORUM_TIMEOUT.min(session.caller.remaining() / 2);
    match tokio::time::timeout(timeout, read).await {
        Ok(Err(Failure::DeadlineExceeded { .. })) | Err(_) => Err(Failure::Unavailable {
            what: "this Flight call, which needs a quorum,".to_owned(),
            source: Some(
                "this node reaches no quorum; joins and scoring can send `covey-allow-stale: true`".into(),
            ),
        }),
        Ok(result) => result,
    }
}
