//! Checks that removing a node loses neither a replica nor an artifact. The state machine only knows where data should be; the
//! nodes know whether it has moved.

use covey_runtime::artifacts::Check;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::topology::{NodeState, Placement};
use covey_state::{GroupId, NodeId, Rejection};
use futures::stream::{self, StreamExt as _};

use super::admin::{REPORT_TIMEOUT, fresh_catalog};
use super::report::Reports;
use crate::durability::Survey;

/// Groups surveyed concurrently. Each takes several round trips, and all must fit in one request.
const SURVEYS_MAX: usize = 16;

/// Fails while `node` is still needed. With `allow_artifact_loss`, an unreachable node may hold the last copy of a file.
pub(super) async fn check(
    context: &Context,
    caller: &Caller,
    node: NodeId,
    allow_artifact_loss: bool,
) -> Result<(), Failure> {
    let catalog = fresh_catalog(context, caller).await?;
    let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
    let leaders = reports.leaders();
    let leaderless = catalog
        .placements
        .keys()
        .filter(|group| !leaders.contains_key(*group));
    let holding: Vec<String> = reports
        .groups_of(node)
        .iter()
        .chain(leaderless)
        .map(GroupId::to_string)
        .collect();
    if !holding.is_empty() {
        let state = format!("still needed by {}", holding.join(", "));
        return Err(rejection(
            node,
            state,
            "decommission it and wait until its replicas have moved",
        ));
    }
    if catalog
        .nodes
        .get(&node)
        .is_none_or(|known| known.state == NodeState::Removed || known.serves_only)
    {
        return Ok(());
    }
    let unreachable = &reports.unreachable(&catalog);
    let survey = |(group, placement): (GroupId, Placement)| async move {
        let survey = Survey::new(context, group, placement.voters.clone(), Check::Presence);
        let findings = survey.skip(unreachable).repair().await?;
        findings.check_replicated(group, &placement.voters)?;
        Ok::<_, Failure>((group, findings))
    };
    let mut surveys = stream::iter(catalog.placements.clone())
        .map(survey)
        .buffer_unordered(SURVEYS_MAX);
    while let Some((group, findings)) = surveys.next().await.transpose()? {
        if findings.health.lost_files > 0 && findings.unreachable.contains(&node) && !allow_artifact_loss {
            let state = format!("unreachable and may hold the only copy of artifacts in group {group}");
            let hint =
                "`covey verify` lists them; start the node, or give them up with --allow-artifact-loss";
            return Err(rejection(node, state, hint));
        }
    }
    Ok(())
}

fn rejection(node: NodeId, state: String, hint: &str) -> Failure {
    Failure::Rejected(Rejection::WrongState {
        kind: "node".to_owned(),
        name: node.to_string(),
        state,
        hint: hint.to_owned(),
    })
}
