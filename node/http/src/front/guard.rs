//! Authorizes requests before they reach a service, using each call's entry in the access table.
//!
//! Invariants: while authentication is on, a call without an entry is denied; every message of a stream is authorized.

use std::sync::Arc;

use axum::RequestExt as _;
use axum::extract::{RawPathParams, Request};
use axum::http::{Extensions, HeaderMap};
use covey_auth::{Arrival, Door, FileAccess, Sight, Visitor};
use covey_proto::access::{self, Needs};
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object};
use covey_tls::Arrived;
use tonic::transport::server::TcpConnectInfo;

use super::Call;

/// Calls that nodes make on the peer port before they belong to a group.
const ASKED_BY_NODES: [&str; 2] = ["covey.v1.Cluster/Meet", "covey.v1.Cluster/GetStatus"];
/// The service that only nodes use. It checks its callers itself.
const OF_NODES: &str = "covey.node.v1.NodePeer/";

/// The authorization state of one request.
#[derive(Clone)]
pub struct Guard {
    door: Door,
    visitor: Visitor,
    caller: Caller,
    row: &'static access::Call,
    /// Whether the messages must be inspected, because they name the target objects.
    reads: bool,
}

/// The port that a request arrived on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Entrance {
    Clients,
    Peers,
}

impl Entrance {
    /// Whether this is a node-to-node call on the peer port, which is trusted like Raft traffic.
    fn is_for_nodes(self, method: &str) -> bool {
        self == Self::Peers && (method.starts_with(OF_NODES) || ASKED_BY_NODES.contains(&method))
    }
}

impl Guard {
    /// Authenticates the request, records the name in `caller` and authorizes the path. Messages are authorized as they arrive.
    /// Returns `None` if the call needs no authorization.
    pub(super) async fn of(
        (door, entrance): (&Door, Entrance),
        call: &Call,
        request: &mut Request,
        caller: &mut Caller,
    ) -> Result<Option<Arc<Self>>, Failure> {
        if entrance.is_for_nodes(&call.method) {
            return Ok(None);
        }
        let Some(row) = call.row else {
            return check_unlisted(door, call).map(|()| None);
        };
        if row.needs == Needs::Nothing {
            return Ok(None);
        }
        let arrival = arrival(request.extensions());
        let visitor = door.identify(request.headers(), &caller.by, arrival)?;
        caller.known_as(&visitor.principal.name, door.sender(&visitor));
        // Without authentication, permissions are needed only for the audit trail, which excludes predictions.
        let is_judged = visitor.is_proved() || !row.only_predicts();
        let guard = Self {
            // Without authentication, names are read only if the message is buffered anyway.
            reads: is_judged
                && row.reads_messages()
                && !call.is_http
                && (visitor.is_proved() || call.is_limited),
            door: door.clone(),
            visitor,
            caller: caller.clone(),
            row,
        };
        if !is_judged {
            return Ok(Some(Arc::new(guard)));
        }
        if call.is_http {
            let parameters = request.extract_parts::<RawPathParams>().await.ok();
            let named = |wanted: &str| {
                let mut all = parameters.iter().flatten();
                all.find(|(name, _)| *name == wanted).map(|(_, value)| value)
            };
            guard.judge(&row.rights_of_route(named))?;
        } else if !guard.reads {
            // These permissions apply to all objects of a kind, or to a singleton.
            guard.judge(&row.rights(&[]).unwrap_or_default())?;
        }
        Ok(Some(Arc::new(guard)))
    }

    /// Whether the messages must be authorized.
    pub(super) fn reads_messages(&self) -> bool {
        self.reads
    }

    /// Authorizes a message of the request, given its encoded bytes.
    pub fn check(&self, message: &[u8]) -> Result<(), Failure> {
        if !self.reads {
            return Ok(());
        }
        match self.row.rights(message) {
            Ok(rights) => self.judge(&rights),
            // The decoder rejects it too.
            Err(_) if !self.visitor.is_proved() => Ok(()),
            Err(malformed) => Err(Failure::invalid("the request", malformed.to_string())),
        }
    }

    fn judge(&self, rights: &[(Action, Object)]) -> Result<(), Failure> {
        self.door.judge(&self.visitor, self.caller.request_id, rights)?;
        if let Some((action, object)) = rights.first() {
            self.caller.does(*action, object.clone());
        }
        Ok(())
    }

    /// Consumes the request's single-use token, if any.
    pub(super) async fn spend(&self) -> Result<(), Failure> {
        self.door.spend(&self.visitor, &self.caller).await
    }

    /// The request's PII policy.
    pub fn sight(extensions: &Extensions) -> Sight {
        // Only node-to-node calls on the peer port have no guard.
        let guard = extensions.get::<Arc<Self>>();
        guard.map_or_else(Sight::full, |guard| {
            Sight::of(&guard.door, &guard.visitor, guard.caller.request_id)
        })
    }

    /// The request's access to stored files. A request that did not pass a guard has none.
    pub fn files(extensions: &Extensions) -> Result<FileAccess, Failure> {
        let guard = extensions.get::<Arc<Self>>().ok_or_else(|| Failure::Denied {
            reason: "this route has no access to stored files".to_owned(),
        })?;
        Ok(FileAccess::new(&guard.door, &guard.visitor, &guard.caller))
    }

    /// The sender of the request.
    pub fn visitor(&self) -> &Visitor {
        &self.visitor
    }
}

/// Denies an existing call that has no access rule. Unknown paths are left for the router to reject.
fn check_unlisted(door: &Door, call: &Call) -> Result<(), Failure> {
    if !call.is_known || !door.is_guarded() {
        return Ok(());
    }
    let reason = format!("`{}` is not allowed on this port", call.method);
    Err(Failure::Denied { reason })
}

/// Authorizes a request for one of the node's HTTP pages. `page` is its key in the access table.
pub(crate) fn check_page(
    door: &Door,
    page: &str,
    (headers, extensions): (&HeaderMap, &Extensions),
) -> Result<(), Failure> {
    let visitor = door.identify(headers, "anonymous", arrival(extensions))?;
    let rights = access::call(page).and_then(|row| row.rights(&[]).ok());
    let rights = rights.ok_or_else(|| Failure::Denied {
        reason: format!("`{page}` has no access rule"),
    })?;
    door.judge(&visitor, 0, &rights)
}

/// A request's source address and client certificate.
pub fn arrival(extensions: &Extensions) -> Arrival {
    if let Some(secured) = extensions.get::<Arrived>() {
        return Arrival {
            source: secured.from.ip().to_string(),
            certificate: secured.subject.clone(),
        };
    }
    let address = extensions
        .get::<TcpConnectInfo>()
        .and_then(TcpConnectInfo::remote_addr);
    Arrival {
        source: address.map_or_else(String::new, |address| address.ip().to_string()),
        certificate: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_are_let_in_at_their_own_port_only_and_nobody_joins_there_without_a_token() {
        let node_peer = "covey.node.v1.NodePeer/Predict";
        assert!(Entrance::Peers.is_for_nodes(node_peer));
        assert!(!Entrance::Clients.is_for_nodes(node_peer));
        assert!(Entrance::Peers.is_for_nodes("covey.v1.Cluster/Meet"));
        for call in ["covey.v1.Cluster/Join", "covey.v1.Cluster/SetNodeState"] {
            assert!(!Entrance::Peers.is_for_nodes(call), "{call}");
        }
    }
}
