//! Authorizes requests before they reach a service, using each call's entry in the access table.
//!
//! Invariants: while authentication is on, a call without an entry is denied; every message of a stream is authorized.

mod concealment;
mod translation;

use std::sync::Arc;

use axum::RequestExt as _;
use axum::extract::{RawPathParams, Request};
use axum::http::{Extensions, HeaderMap};
use covey_auth::{Authorizer, ConnectionInfo, FileAccess, OwnerCharge, PiiPolicy, Requester, Visibility};
use covey_proto::access::{self, AccessRequirement};
use covey_proto::metadata::PROJECT;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_state::access::project::Scope;
use covey_state::access::{Action, Object};
use covey_tls::TlsConnectInfo;
use tonic::transport::server::TcpConnectInfo;

pub use self::concealment::ErrorFilter;
use super::Call;

/// Calls that nodes make on the peer port before they belong to a group.
const BOOTSTRAP_CALLS: [&str; 2] = ["covey.v1.Cluster/Meet", "covey.v1.Cluster/GetStatus"];
/// The service that only nodes use. It checks its callers itself.
const PEER_SERVICE_PREFIX: &str = "covey.node.v1.NodePeer/";

/// The authorization state of one request.
#[derive(Clone)]
pub struct Guard {
    authorizer: Authorizer,
    requester: Requester,
    caller: Caller,
    rule: &'static access::Call,
    /// Whether the messages must be inspected, because they name the target objects.
    reads: bool,
    /// Whether a permission on all objects of a kind means those in the request's project.
    is_confined: bool,
    /// Whether the names in the messages are translated.
    translates: bool,
    /// The use of a project's quota, if the request may address a project that it has not selected.
    charge: Option<OwnerCharge>,
}

/// The port that a request arrived on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PortKind {
    Clients,
    Peers,
}

impl PortKind {
    /// Whether this is a node-to-node call on the peer port, which is trusted like Raft traffic.
    fn is_peer_call(self, method: &str) -> bool {
        self == Self::Peers && (method.starts_with(PEER_SERVICE_PREFIX) || BOOTSTRAP_CALLS.contains(&method))
    }
}

impl Guard {
    /// Authenticates the request, records the name and project in `caller` and authorizes the path. Messages are authorized as
    /// they arrive. Returns `None` if the call needs no authorization.
    pub(super) async fn for_request(
        authorizer: &Authorizer,
        port: PortKind,
        call: &Call,
        request: &mut Request,
        caller: &mut Caller,
    ) -> Result<Option<Arc<Self>>, Failure> {
        if port.is_peer_call(&call.method) {
            return Ok(None);
        }
        // Its route authorizes its requests, and only the client port has that route.
        if port == PortKind::Peers && call.is_read_stream() {
            let reason = format!("`{}` is served only on the client port", call.method);
            return Err(Failure::Denied { reason });
        }
        let Some(rule) = call.rule else {
            return check_unlisted(authorizer, call).map(|()| None);
        };
        if rule.requirement == AccessRequirement::Public {
            return Ok(None);
        }
        let arrival = connection_info(request.extensions());
        let requester = authorizer.identify(request.headers(), &caller.by, arrival)?;
        caller.set_identity(&requester.principal.name, authorizer.sender(&requester));
        let is_confined = authorizer.enter_project(&requester, request.headers(), caller)?;
        // Without authentication, permissions are needed only for the audit trail, which excludes predictions and online reads.
        let needs_check = requester.is_authenticated() || !(call.is_online_read || rule.only_predicts());
        let guard = Self {
            // Without authentication, names are read only if the message is buffered anyway.
            reads: needs_check
                && rule.reads_messages()
                && !call.is_http
                && (requester.is_authenticated() || call.is_limited),
            is_confined,
            translates: translation::is_needed(authorizer, call, request.headers(), caller.scope()),
            charge: if call.is_limited { authorizer.owner_charge(&requester) } else { None },
            authorizer: authorizer.clone(),
            requester,
            caller: caller.clone(),
            rule,
        };
        if !needs_check {
            return Ok(Some(Arc::new(guard)));
        }
        if call.is_http {
            let parameters = request.extract_parts::<RawPathParams>().await.ok();
            let named = |wanted: &str| {
                let mut all = parameters.iter().flatten();
                all.find(|(name, _)| *name == wanted).map(|(_, value)| value)
            };
            guard.authorize(&rule.route_permissions(guard.confinement(), named))?;
        } else if !guard.reads {
            // These permissions apply to all objects of a kind, or to a singleton.
            guard.authorize(&rule.permissions_in(guard.confinement(), &[]).unwrap_or_default())?;
        }
        Ok(Some(Arc::new(guard)))
    }

    /// Authenticates one request of a read stream by the stream's headers and connection, and records the name in `caller`.
    pub(super) fn for_stream_request(
        authorizer: &Authorizer,
        call: &Call,
        (headers, connection): (&HeaderMap, ConnectionInfo),
        caller: &mut Caller,
    ) -> Result<Self, Failure> {
        let rule = call.rule.ok_or_else(|| Failure::Denied {
            reason: format!("`{}` has no access rule", call.method),
        })?;
        let requester = authorizer.identify(headers, &caller.by, connection)?;
        caller.set_identity(&requester.principal.name, authorizer.sender(&requester));
        let is_confined = authorizer.enter_project(&requester, headers, caller)?;
        Ok(Self {
            reads: requester.is_authenticated(),
            is_confined,
            translates: translation::is_needed(authorizer, call, headers, caller.scope()),
            charge: authorizer.owner_charge(&requester),
            authorizer: authorizer.clone(),
            requester,
            caller: caller.clone(),
            rule,
        })
    }

    /// Whether the messages must be authorized or translated.
    pub(super) fn reads_messages(&self) -> bool {
        self.reads || self.translates && !self.rule.request_names.is_empty()
    }

    /// Whether the response must pass through [`Self::display_names`].
    pub(super) const fn translates(&self) -> bool {
        self.translates
    }

    /// The project of the request.
    pub(super) const fn scope(&self) -> &Scope {
        self.caller.scope()
    }

    /// The use of the quota of a project that the request addresses without selecting it.
    pub(super) const fn charge(&self) -> Option<&OwnerCharge> {
        self.charge.as_ref()
    }

    fn confinement(&self) -> Option<&Scope> {
        self.is_confined.then(|| self.caller.scope())
    }

    /// Authorizes a message of the request, given its encoded bytes with stored names.
    pub fn check(&self, message: &[u8]) -> Result<(), Failure> {
        if !self.reads {
            return Ok(());
        }
        match self.rule.permissions_in(self.confinement(), message) {
            Ok(permissions) => self.authorize(&permissions),
            // The decoder rejects it too.
            Err(_) if !self.requester.is_authenticated() => Ok(()),
            Err(malformed) => Err(Failure::invalid("the request", malformed.to_string())),
        }
    }

    fn authorize(&self, permissions: &[(Action, Object)]) -> Result<(), Failure> {
        let holds_some = |action, kind| self.authorizer.allows_some(&self.requester, action, kind);
        let has_alternative = self.rule.alternative.is_some_and(|(action, kind)| {
            self.own_visibility()
                .allows(action, &Object::in_project(kind, self.scope().project()))
        });
        let required = if has_alternative { &[] } else { permissions };
        let enforced = self.rule.enforced(required, holds_some);
        self.authorizer
            .authorize(&self.requester, self.caller.request_id, &enforced)
            .map_err(|failure| match (failure, self.rule.alternative) {
                (Failure::Denied { reason }, Some((Action::Erase, _))) => Failure::Denied {
                    reason: format!(
                        "{reason}; so would `erase entity`, which the built-in role `eraser` has"
                    ),
                },
                (other, _) => other,
            })?;
        if let Some((action, object)) = permissions.first() {
            self.caller.set_operation(*action, object.clone());
        }
        if let Some(charge) = &self.charge {
            for (_, object) in enforced.iter() {
                self.authorizer
                    .charge_owner(charge, &self.requester, self.scope(), object)?;
            }
        }
        Ok(())
    }

    /// Consumes the request's single-use token, if any.
    pub(super) async fn consume_token(&self) -> Result<(), Failure> {
        self.authorizer.consume_token(&self.requester, &self.caller).await
    }

    /// The request's PII policy.
    pub fn pii_policy(extensions: &Extensions) -> PiiPolicy {
        // Only node-to-node calls on the peer port have no guard.
        let guard = extensions.get::<Arc<Self>>();
        guard.map_or_else(PiiPolicy::unrestricted, |guard| guard.own_pii_policy())
    }

    /// The PII policy of this guard's request, by the current rules and `pii` marks.
    pub fn own_pii_policy(&self) -> PiiPolicy {
        PiiPolicy::for_request(&self.authorizer, &self.requester, self.caller.request_id)
    }

    /// The request's access to stored files. A request that did not pass a guard has none.
    pub fn files(extensions: &Extensions) -> Result<FileAccess, Failure> {
        let guard = extensions.get::<Arc<Self>>().ok_or_else(|| Failure::Denied {
            reason: "this route has no access to stored files".to_owned(),
        })?;
        Ok(FileAccess::new(
            &guard.authorizer,
            &guard.requester,
            &guard.caller,
        ))
    }

    /// The objects that the request may see. A request that did not pass a guard sees none.
    pub fn visibility(extensions: &Extensions) -> Result<Visibility, Failure> {
        let guard = extensions.get::<Arc<Self>>().ok_or_else(|| Failure::Denied {
            reason: "this route has no access to stored objects".to_owned(),
        })?;
        Ok(guard.own_visibility())
    }

    /// The objects that this guard's request may see, by the current rules.
    pub fn own_visibility(&self) -> Visibility {
        Visibility::new(&self.authorizer, &self.requester, &self.caller).charging(self.charge.clone())
    }

    /// The sender of the request.
    pub fn requester(&self) -> &Requester {
        &self.requester
    }
}

/// Denies an existing call that has no access rule. Unknown paths are left for the router to reject.
fn check_unlisted(authorizer: &Authorizer, call: &Call) -> Result<(), Failure> {
    if !call.is_known || !authorizer.is_auth_enabled() {
        return Ok(());
    }
    let reason = format!("`{}` is not allowed on this port", call.method);
    Err(Failure::Denied { reason })
}

/// Authorizes a request for one of the node's HTTP pages. `page` is its key in the access table. Unless the request selects
/// a project, the page covers all that the caller may describe.
pub(crate) fn check_page(
    authorizer: &Authorizer,
    page: &str,
    (headers, extensions): (&HeaderMap, &Extensions),
) -> Result<Visibility, Failure> {
    let requester = authorizer.identify(headers, "anonymous", connection_info(extensions))?;
    let permissions = access::call(page).and_then(|rule| rule.permissions(&[]).ok());
    let permissions = permissions.ok_or_else(|| Failure::Denied {
        reason: format!("`{page}` has no access rule"),
    })?;
    authorizer.authorize(&requester, 0, &permissions)?;
    let mut caller = Caller::internal(page);
    authorizer.enter_project(&requester, headers, &mut caller)?;
    if !headers.contains_key(PROJECT) {
        caller.list_all_projects();
    }
    Ok(Visibility::new(authorizer, &requester, &caller))
}

/// A request's source address and client certificate.
pub fn connection_info(extensions: &Extensions) -> ConnectionInfo {
    if let Some(tls) = extensions.get::<TlsConnectInfo>() {
        return ConnectionInfo {
            source: tls.from.ip().to_string(),
            certificate: tls.subject.clone(),
        };
    }
    let address = extensions
        .get::<TcpConnectInfo>()
        .and_then(TcpConnectInfo::remote_addr);
    ConnectionInfo {
        source: address.map_or_else(String::new, |address| address.ip().to_string()),
        certificate: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_calls_are_trusted_only_on_the_peer_port_and_join_needs_a_token() {
        let node_peer = "covey.node.v1.NodePeer/Predict";
        assert!(PortKind::Peers.is_peer_call(node_peer));
        assert!(!PortKind::Clients.is_peer_call(node_peer));
        assert!(PortKind::Peers.is_peer_call("covey.v1.Cluster/Meet"));
        for call in ["covey.v1.Cluster/Join", "covey.v1.Cluster/SetNodeState"] {
            assert!(!PortKind::Peers.is_peer_call(call), "{call}");
        }
    }
}
