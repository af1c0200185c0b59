//! Serves a group's log to mirrors, and fences the cluster on failover (ADR 0044).
//!
//! Invariant: only applied entries are served, and each page reports a time up to which no acknowledged write is missing.

use covey_cluster::Consistency;
use covey_cluster::replay::request_of;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::{Command, GroupId, Timestamp};
use futures::future::try_join_all;
use uuid::Uuid;

/// The total entry size at which a page is full.
const PAGE_BYTES: usize = 2 << 20;

/// A page of a group's log from this node, or else from the nearest one that has the group.
pub async fn read(
    context: &Context,
    caller: &Caller,
    request: v1::ReadLogRequest,
) -> Result<v1::LogPage, Failure> {
    let group = GroupId::new(request.group);
    if !context.control.current().placements.contains_key(&group) {
        return Err(Failure::not_found("group", group.to_string()));
    }
    let mut last_error = match read_local(context, caller, request).await {
        Err(failure) => failure,
        page => return page,
    };
    for node in context.groups.nearest(group, Consistency::Linearizable) {
        let response = async {
            let reply = context
                .peers
                .transfer_peer(node)?
                .read_log(caller.request(request))
                .await;
            reply.map_err(|status| Failure::from_peer(node, status))
        };
        match response.await {
            Ok(page) => return Ok(page.into_inner()),
            Err(failure) => last_error = failure,
        }
    }
    Err(last_error)
}

/// A page of the log of the replica on this node.
pub async fn read_local(
    context: &Context,
    caller: &Caller,
    request: v1::ReadLogRequest,
) -> Result<v1::LogPage, Failure> {
    let (group, host, requested_at) = (
        GroupId::new(request.group),
        context.groups.host().clone(),
        context.clock.now(),
    );
    let point = host
        .read(group, Consistency::Linearizable, caller.deadline)
        .await?;
    let mut page = v1::LogPage::default();
    if group == GroupId::CONTROL {
        page.groups = created_groups(context, caller, point.index)
            .await?
            .into_iter()
            .map(GroupId::get)
            .collect();
    }
    page.cluster_id = local_cluster_id(context)?;
    let fill = move || {
        let Some(entries) = host.log(group, request.first..point.index + 1, PAGE_BYTES)? else {
            return Ok(v1::LogPage { cut: true, ..page });
        };
        let mut latest = Timestamp::MIN;
        for entry in &entries {
            if let Some(request) = request_of(entry)? {
                latest = latest.max(request.at);
                page.files.extend(
                    request
                        .command
                        .files()
                        .into_iter()
                        .cloned()
                        .map(v1::Artifact::from),
                );
            }
        }
        // An entry is acknowledged after all before it in the log were proposed.
        let more = request.first + entries.len() as u64 <= point.index;
        let complete_until_micros = if more {
            latest.min(requested_at)
        } else {
            requested_at
        }
        .micros();
        Ok::<_, Failure>(v1::LogPage {
            entries,
            more,
            complete_until_micros,
            ..page
        })
    };
    let filled = tokio::task::spawn_blocking(fill).await;
    filled.map_err(|error| Failure::internal("reading a log", error))?
}

/// Fences every group, or lifts the fences. The control group comes first, so that no group is created meanwhile.
pub async fn fence(context: &Context, caller: &Caller, request: v1::SetFenceRequest) -> Result<(), Failure> {
    let (expected, id) = (&request.cluster_id, local_cluster_id(context)?);
    if !expected.is_empty() && *expected != id {
        return Err(Failure::invalid(
            "cluster_id",
            format!("`{expected}` is not this cluster, which is {id}"),
        ));
    }
    let propose = |group| {
        context
            .groups
            .propose_unique(caller, group, Command::Fence(request.fenced))
    };
    let index = propose(GroupId::CONTROL).await?.position.index;
    let others = created_groups(context, caller, index)
        .await?
        .into_iter()
        .filter(|group| *group != GroupId::CONTROL);
    try_join_all(others.map(propose)).await?;
    tracing::warn!(fenced = request.fenced, by = %caller.by, "cluster fence updated");
    Ok(())
}

/// The existing groups as of at least this control group index.
async fn created_groups(context: &Context, caller: &Caller, index: u64) -> Result<Vec<GroupId>, Failure> {
    let is_applied = |control: &ControlState| control.index >= index;
    Ok(context
        .control
        .wait_for(is_applied, caller.deadline)
        .await?
        .created_groups()
        .collect())
}

fn local_cluster_id(context: &Context) -> Result<String, Failure> {
    let id = context
        .control
        .current()
        .cluster
        .as_ref()
        .map(|cluster| Uuid::from_u128(cluster.id));
    Ok(id.ok_or_else(|| Failure::unavailable("the catalog"))?.to_string())
}
