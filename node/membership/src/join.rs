//! Joins a cluster, and announces this node's addresses on every start.

use std::mem::replace;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use covey_client::{Client, ConnectError, code_of, hangs_up};
use covey_cluster::Peer;
use covey_proto::metadata::{JOIN_BLOCKED, REQUEST_ID};
use covey_proto::retry::RetryPolicy;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::config::Config;
use covey_runtime::control::{ControlState, ControlWatch};
use covey_runtime::error::{Failure, chain};
use covey_runtime::identity::{DataDir, Identity};
use covey_runtime::peers::peer_of;
use covey_state::topology::NodeSpec;
use covey_state::topology::NodeState;
use covey_state::{ClusterFeature, ClusterVersion, Command, GroupId, Rejection};
use covey_tls::Subject;
use futures::future::BoxFuture;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::{Code, Request, Status};
use uuid::Uuid;

use super::{Membership, PeerDiscovery};

/// The delays after all nodes were tried.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(200), Duration::from_secs(5));
/// How long one member may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// What a join does if a member already has the node's peer address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IfTaken {
    Fail,
    /// Take the place of that member, which has lost its data directory.
    Replace,
}

/// How this node describes itself to the cluster.
pub fn node_spec(config: &Config) -> NodeSpec {
    let subject = config.tls.as_ref().and_then(covey_tls::Identity::subject);
    NodeSpec {
        certificate: subject.as_ref().and_then(Subject::node).map(str::to_owned),
        peer_addr: config.peer_advertise.clone(),
        api_addr: config.api_advertise.clone(),
        region: config.region.clone(),
        zone: config.zone.clone(),
        binary: env!("CARGO_PKG_VERSION").to_owned(),
        serves_only: config.serve_only,
    }
}

/// Sends join requests with `token` to the comma-separated `addresses`, until a node admits this one or rejects it permanently.
pub fn join<'a>(
    config: &'a Config,
    data: &'a DataDir,
    addresses: &'a str,
    token: Option<&'a str>,
    if_taken: IfTaken,
) -> BoxFuture<'a, anyhow::Result<Identity>> {
    Box::pin(async move {
        let mut request = data.join_request()?;
        let mut backoff = RETRY.backoff();
        loop {
            for address in split_addresses(addresses) {
                let mut response = request_join(config, address, token, request, if_taken).await;
                if response.as_ref().is_err_and(is_stored_rejection) {
                    request = data.renew_join_request()?;
                    response = request_join(config, address, token, request, if_taken).await;
                }
                match response {
                    Ok(reply) => {
                        return parse_identity(reply)
                            .with_context(|| format!("{address} returned an invalid response"));
                    }
                    Err(status) if is_permanent(&status) => {
                        bail!("{address} does not let this node join: {}", status.message());
                    }
                    Err(status) => {
                        let hint = match config.tls {
                            None if hangs_up(&status) => {
                                "; if that node uses TLS, this one needs --tls-ca, --tls-cert and --tls-key"
                            }
                            _ if status.code() == Code::DeadlineExceeded => {
                                "; if most nodes have lost their data, run `covey recover groups`"
                            }
                            _ => "",
                        };
                        let reason = format!("{}{hint}", status.message());
                        tracing::warn!(address, reason, "cannot join yet; trying again");
                    }
                }
            }
            // sleep: no node could be reached, and no event signals when that changes.
            sleep(backoff.next_delay()).await;
        }
    })
}

/// Splits a comma-separated list of addresses.
pub fn split_addresses(addresses: &str) -> impl Iterator<Item = &str> {
    let addresses = addresses.split(',').map(str::trim);
    addresses.filter(|address| !address.is_empty())
}

async fn request_join(
    config: &Config,
    address: &str,
    token: Option<&str>,
    id: Uuid,
    if_taken: IfTaken,
) -> Result<v1::JoinReply, Status> {
    let mut client = Client::builder(address)
        .timeout(REQUEST_TIMEOUT)
        .without_retries();
    if let Some(token) = token {
        client = client.token(token);
    }
    if let Some(identity) = &config.tls {
        client = client.tls(identity.clone());
    }
    let client = client.connect().await.map_err(|error| match &error {
        ConnectError::Endpoint { .. } | ConnectError::Authority { .. } => {
            Status::invalid_argument(chain(&error))
        }
        ConnectError::Unreachable { .. } => Status::unavailable(chain(&error)),
    })?;
    let mut request = Request::new(v1::JoinRequest {
        replace: if_taken == IfTaken::Replace,
        ..node_spec(config).into()
    });
    let id = id.simple().to_string();
    let id = id.parse().expect("hexadecimal digits are ASCII");
    request.metadata_mut().insert(REQUEST_ID, id);
    client
        .cluster()
        .join(request)
        .await
        .map(tonic::Response::into_inner)
}

/// Whether the control group has rejected the request, possibly in an earlier attempt. It has then added no node for its id.
fn is_stored_rejection(status: &Status) -> bool {
    let codes = ["exists", "conflict", "invalid", "limit", "too_old", "wrong_state"];
    !is_blocked(status) && codes.iter().any(|code| code_of(status) == *code)
}

/// Whether an operator must act first. A single-use token then remains valid, because the request keeps its id.
fn is_blocked(status: &Status) -> bool {
    status.metadata().contains_key(JOIN_BLOCKED)
}

/// Whether a retry cannot help.
fn is_permanent(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::InvalidArgument
            | Code::AlreadyExists
            | Code::Unimplemented
            | Code::Unauthenticated
            | Code::PermissionDenied
    ) || (status.code() == Code::FailedPrecondition && code_of(status) == "node_removed")
        || is_blocked(status)
}

fn parse_identity(reply: v1::JoinReply) -> anyhow::Result<Identity> {
    let mut seeds = Vec::with_capacity(reply.nodes.len());
    for node in reply.nodes {
        seeds.push(Peer {
            node: node.id.parse()?,
            peer_addr: node.peer_addr,
            api_addr: node.api_addr,
        });
    }
    Ok(Identity {
        cluster_id: reply.cluster_id.parse()?,
        node_id: reply.node_id.parse()?,
        incarnation: 0,
        groups: reply.groups,
        founding: None,
        seeds,
        cluster_version: ClusterVersion::V1,
        encrypted: false,
        authentication: reply.authentication,
    })
}

/// Saves the peer addresses, cluster version and authentication setting in the identity whenever they change.
pub fn persist_seeds(
    control: ControlWatch,
    data: Arc<DataDir>,
    mut identity: Identity,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut changes = control.changes();
        loop {
            let is_caught_up = control.is_caught_up();
            let catalog = Arc::clone(&changes.borrow_and_update());
            let others = catalog
                .nodes
                .values()
                .filter(|node| node.state != NodeState::Removed && node.id != identity.node_id);
            let seeds: Vec<Peer> = others.map(peer_of).collect();
            let version = catalog.version();
            let seeds_changed = !seeds.is_empty() && seeds != identity.seeds;
            // After a power failure or a rebuild, the copy may be from before authentication was enabled.
            let was_on = identity.authentication && !is_caught_up;
            let authentication = was_on || catalog.access.settings.authentication;
            if seeds_changed
                || version > identity.cluster_version
                || authentication != identity.authentication
            {
                identity.authentication = authentication;
                let mut former = Vec::new();
                if seeds_changed {
                    let is_current = |address: &String| seeds.iter().any(|seed| seed.peer_addr == *address);
                    let before = identity.seeds.iter().map(|seed| seed.peer_addr.clone());
                    former = before.filter(|address| !is_current(address)).collect();
                    identity.seeds = seeds;
                }
                identity.cluster_version = version.max(identity.cluster_version);
                let data = Arc::clone(&data);
                let identity = identity.clone();
                let store = move || {
                    if former.is_empty() {
                        data.store(&identity)
                    } else {
                        data.record_former_addresses(former)
                            .and_then(|()| data.store(&identity))
                    }
                };
                match spawn_blocking(store).await {
                    Ok(Ok(())) => {}
                    Ok(Err(error)) => {
                        tracing::warn!(reason = format!("{error:#}"), "cannot store the peer addresses")
                    }
                    Err(error) => tracing::error!(%error, "the task that stores the peer addresses failed"),
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    })
}

impl Membership {
    /// Announces this node's addresses and binary version, and learns whether it is still a member. Until that succeeds, runs
    /// peer discovery, which also tries `seeds`.
    pub(super) async fn announce(self, seeds: Vec<String>) {
        let discovery = PeerDiscovery::new(self.context.clone());
        tokio::select! {
            () = self.announce_with_retry() => {}
            () = discovery.run(&seeds) => {}
        }
        self.announce_certificate().await;
    }

    /// Announces the name in this node's certificate again once the cluster can record it, which version 1 cannot.
    async fn announce_certificate(&self) {
        let node = self.context.groups.node();
        let is_missing = |catalog: &Arc<ControlState>| {
            let known = catalog.nodes.get(&node).map(|known| &known.certificate);
            catalog.version().supports(ClusterFeature::AccessControl) && known == Some(&None)
        };
        let mut changes = self.context.control.changes();
        // An error means that the node is shutting down.
        if node_spec(&self.context.config).certificate.is_some() && changes.wait_for(is_missing).await.is_ok()
        {
            self.announce_with_retry().await;
        }
    }

    async fn announce_with_retry(&self) {
        let mut backoff = RETRY.backoff();
        let mut has_warned = false;
        while let Err(failure) = self.announce_once().await {
            let reason = chain(&failure);
            if matches!(failure, Failure::Rejected(_)) && !replace(&mut has_warned, true) {
                tracing::warn!(
                    reason,
                    "the cluster rejected this node's announcement; trying again"
                );
            } else {
                tracing::debug!(
                    reason,
                    "cannot announce this node to the cluster yet; trying again"
                );
            }
            self.context.tasks.record("announce", Err(failure));
            // sleep: there is no leader, and no event signals when there is one.
            sleep(backoff.next_delay()).await;
        }
        self.context.tasks.record("announce", Ok(()));
    }

    pub(super) async fn announce_once(&self) -> Result<(), Failure> {
        let command = Command::UpdateNode(self.context.groups.node(), node_spec(&self.context.config));
        let caller = Caller::internal("announce");
        match self
            .context
            .groups
            .propose_unique(&caller, GroupId::CONTROL, command)
            .await
        {
            Ok(_) => Ok(()),
            Err(Failure::Rejected(Rejection::NodeRemoved(_))) => {
                self.expel();
                Ok(())
            }
            Err(failure) => Err(failure),
        }
    }
}
