//! Data residency in the CLI: waits for a restriction to take effect, and warns about copies that it cannot cover.

use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::warn;
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::v1;

/// Warns that `copy`, such as "the backup", may take restricted data out of its regions. A caller that may not list namespaces gets no
/// warning.
pub async fn warn_about_copy(client: &Client, copy: &str) {
    let request = v1::ListNamespacesRequest::default();
    let Ok(reply) = client.cluster().list_namespaces(request).await else {
        return;
    };
    for namespace in reply.into_inner().namespaces {
        if !namespace.regions.is_empty() {
            warn(&format!(
                "namespace `{}` is restricted to {}, and Covey cannot verify that {copy} is stored there",
                namespace.name,
                namespace.regions.join(", ")
            ));
        }
    }
}

/// Warns about each restricted namespace in whose regions no other node can take over from a draining one. A caller that may not list
/// namespaces gets no warning.
pub(crate) async fn warn_about_drain(client: &Client, node: &str) {
    let request = v1::ListNamespacesRequest::default();
    let Ok(reply) = client.cluster().list_namespaces(request).await else {
        return;
    };
    let Ok(status) = crate::commands::node::status(client).await else {
        return;
    };
    let can_lead = |it: &v1::Node| it.state() == v1::NodeState::Active && !it.dead && !it.serves_only;
    for namespace in reply.into_inner().namespaces {
        let inside = || {
            status
                .nodes
                .iter()
                .filter(|it| namespace.regions.contains(&it.region))
        };
        if inside().any(|it| it.id == node) && !inside().any(|it| it.id != node && can_lead(it)) {
            warn(&format!(
                "node {node} keeps leading namespace `{}`, which is restricted to {}, because no other active node is there\n  \
                 next: add a node there, or run `covey node undrain {node}`; stopping {node} makes the namespace unavailable",
                namespace.name,
                namespace.regions.join(", ")
            ));
        }
    }
}

/// Why some data of a namespace may still be outside its regions; empty if none is.
pub(crate) async fn pending(client: &Client, name: &str) -> Result<Vec<String>, CliError> {
    let request = v1::ListNamespacesRequest {
        check_residency: true,
    };
    let listed = client
        .cluster()
        .list_namespaces(request)
        .await?
        .into_inner()
        .namespaces;
    let found = listed.into_iter().find(|namespace| namespace.name == name);
    Ok(found
        .map(|namespace| namespace.residency_pending)
        .unwrap_or_default())
}

/// Waits until no data of a namespace is outside its regions.
pub(crate) async fn wait_until_confined(client: &Client, name: &str, wait: Duration) -> Result<(), CliError> {
    wait_for(
        &format!("moving namespace {name} into its regions"),
        wait,
        async || {
            let pending = pending(client, name).await?;
            Ok(if pending.is_empty() {
                PollOutcome::Reached(())
            } else {
                PollOutcome::Pending(pending.join("; "))
            })
        },
    )
    .await
}
