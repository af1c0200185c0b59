//! Waits until namespaces exist in their groups.

use std::time::Duration;

use covey_client::Client;
use covey_proto::retry::RetryPolicy;
use covey_proto::v1;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::Status;

use crate::status::{is_temporary, with_next_step};

/// How often a wait polls the cluster.
const POLL: RetryPolicy = RetryPolicy::new(Duration::from_millis(20), Duration::from_millis(300));

/// Creates or changes a namespace. Fails if the node is too old to know about its regions.
pub async fn put_namespace(
    client: &Client,
    request: v1::PutNamespaceRequest,
) -> Result<v1::Namespace, Status> {
    let regions = request.regions.clone().map(|it| crate::regions(it.names));
    let reply = client.cluster().put_namespace(request).await?;
    let namespace = reply.into_inner().namespace.unwrap_or_default();
    if regions.is_some_and(|regions| regions.names != namespace.regions) {
        let message = format!("the node ignored the regions of namespace `{}`", namespace.name);
        return Err(with_next_step(
            Status::unimplemented(message),
            "upgrade the cluster to release 0.3 or later",
        ));
    }
    Ok(namespace)
}

/// Declares a namespace and waits for its groups. Returns a warning if its data has not moved into its regions by the deadline.
pub(crate) async fn declare_namespace(
    client: &Client,
    request: &v1::PutNamespaceRequest,
    deadline: Instant,
) -> Result<Option<String>, Status> {
    let is_restricted = !put_namespace(client, request.clone()).await?.regions.is_empty();
    let name = &request.name;
    let find = |check_residency| async move {
        let reply = client
            .cluster()
            .list_namespaces(v1::ListNamespacesRequest { check_residency })
            .await?;
        Ok::<_, Status>(
            reply
                .into_inner()
                .namespaces
                .into_iter()
                .find(|it| it.name == *name)
                .unwrap_or_default(),
        )
    };
    let groups =
        || async { Ok(if find(false).await?.made { "" } else { "some are still pending" }.to_owned()) };
    wait(
        &format!("creating the groups of namespace {name}"),
        deadline,
        groups,
    )
    .await?;
    if !is_restricted {
        return Ok(None);
    }
    let outside = || async { Ok(find(true).await?.residency_pending.join("; ")) };
    // The restriction is in force, and a large move can take much longer.
    let moved = wait(
        &format!("moving namespace {name} into its regions"),
        deadline,
        outside,
    )
    .await;
    Ok(moved
        .err()
        .map(|status| format!("{}; see `covey namespace show {name}`", status.message())))
}

/// Polls until `pending` returns an empty description. Temporary unavailability is not an error.
async fn wait<F>(label: &str, deadline: Instant, pending: impl Fn() -> F) -> Result<(), Status>
where
    F: Future<Output = Result<String, Status>>,
{
    let began = Instant::now();
    let mut backoff = POLL.backoff();
    let mut state = "temporarily unavailable".to_owned();
    let polling = async {
        loop {
            match pending().await {
                Ok(pending) if pending.is_empty() => return Ok(()),
                Ok(pending) => state = pending,
                Err(status) if is_temporary(&status) => {}
                Err(status) => return Err(status),
            }
            // sleep: the API has no stream of these states.
            sleep(backoff.next_delay()).await;
        }
    };
    let finished = timeout_at(deadline, polling).await;
    finished.unwrap_or_else(|_| {
        let message = format!(
            "{label}: not done after {:.0} s: {state}",
            began.elapsed().as_secs_f64()
        );
        Err(with_next_step(
            Status::deadline_exceeded(message),
            "the operation continues in the background; apply the same definitions again shortly",
        ))
    })
}
