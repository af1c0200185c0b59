//! Identifies caller and receiver in every call, and checks both on arrival.
//!
//! This covers both consensus and application calls on the same channels.
//!
//! Invariant: a call is served only by its intended node and cluster. The caller must be in the same cluster, must not be
//! fenced or have an older incarnation than one already seen, and must not present another node's certificate.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use covey_state::NodeId;
use covey_tls::TlsConnectInfo;
use parking_lot::Mutex;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::service::Interceptor;
use tonic::{Request, Status};
use uuid::Uuid;

use super::certificates::Certificates;
use crate::identity::Identity;
use crate::recovery::fence::Fence;

const CLUSTER: &str = "covey-cluster";
const FROM: &str = "covey-from";
const INCARNATION: &str = "covey-incarnation";
const TO: &str = "covey-to";

/// Adds caller and receiver to the metadata of every call.
#[derive(Debug, Clone)]
pub struct IdentityInterceptor {
    fields: [(&'static str, MetadataValue<Ascii>); 4],
}

impl IdentityInterceptor {
    /// Creates an interceptor for calls from this node to `to`.
    pub fn new(identity: &Identity, to: NodeId) -> Self {
        let field = |text: String| {
            MetadataValue::try_from(text).expect("digits, letters and hyphens are allowed in metadata")
        };
        Self {
            fields: [
                (CLUSTER, field(identity.cluster.to_string())),
                (FROM, field(identity.node.to_string())),
                (INCARNATION, MetadataValue::from(identity.incarnation)),
                (TO, field(to.to_string())),
            ],
        }
    }
}

impl Interceptor for IdentityInterceptor {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (name, value) in &self.fields {
            request.metadata_mut().insert(*name, value.clone());
        }
        Ok(request)
    }
}

/// Verifies the identity metadata of every call.
#[derive(Debug)]
pub(crate) struct PeerVerifier {
    identity: Identity,
    certificates: Certificates,
    fence: Arc<Fence>,
    /// The highest incarnation seen of each peer.
    seen: Mutex<BTreeMap<NodeId, u64>>,
}

impl PeerVerifier {
    pub(crate) fn new(identity: Identity, certificates: Certificates, fence: Arc<Fence>) -> Self {
        Self {
            identity,
            certificates,
            fence,
            seen: Mutex::default(),
        }
    }

    /// Like [`Self::admit`], for an application call; `None` if it names no caller, as in release 0.1.
    pub(crate) fn admit_if_named<T>(&self, request: &Request<T>) -> Result<Option<NodeId>, Status> {
        let metadata = request.metadata();
        let is_named = metadata.contains_key(FROM) || metadata.contains_key(CLUSTER);
        is_named.then(|| self.admit(request)).transpose()
    }

    /// Returns the caller, if the call is meant for this node.
    pub(crate) fn admit<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let from = self.admit_named(request.metadata())?;
        // There is no certificate without TLS or in the simulation.
        let connection = request.extensions().get::<TlsConnectInfo>();
        if let Some(presented) = connection.and_then(|connection| connection.subject.as_ref())
            && let Err(mismatch) = self.certificates.check(from, presented)
        {
            tracing::warn!(caller = %from, reason = %mismatch, "rejected a call with another node's certificate");
            return Err(Status::permission_denied(mismatch.to_string()));
        }
        Ok(from)
    }

    fn admit_named(&self, metadata: &MetadataMap) -> Result<NodeId, Status> {
        let cluster: Uuid = field(metadata, CLUSTER)?;
        let from: NodeId = field(metadata, FROM)?;
        let incarnation: u64 = field(metadata, INCARNATION)?;
        let to: NodeId = field(metadata, TO)?;
        if cluster != self.identity.cluster || to != self.identity.node {
            let message = format!(
                "this is {}, the call is for node {to} of cluster {cluster}",
                self.identity
            );
            tracing::warn!(caller = %from, %cluster, %to, "rejected a call that is not for this node");
            return Err(if cluster == self.identity.cluster {
                Status::failed_precondition(message)
            } else {
                disowned(message)
            });
        }
        if self.fence.contains(from) {
            let mut status = disowned(format!(
                "the cluster was recovered without node {from}, or has replaced it"
            ));
            let flag = MetadataValue::from_static("true");
            status.metadata_mut().insert(covey_proto::metadata::FENCED, flag);
            return Err(status);
        }
        let mut seen = self.seen.lock();
        let newest = seen.entry(from).or_insert(incarnation);
        if incarnation < *newest {
            tracing::warn!(caller = %from, incarnation, newest, "rejected a call from an old copy of a node's data");
            return Err(disowned(format!(
                "node {from} calls as incarnation {incarnation}, but incarnation {newest} was already seen"
            )));
        }
        *newest = incarnation;
        Ok(from)
    }
}

/// Rejects a caller that must not serve its data in degraded mode.
fn disowned(message: String) -> Status {
    let mut status = Status::failed_precondition(message);
    let flag = MetadataValue::from_static("true");
    status
        .metadata_mut()
        .insert(covey_proto::metadata::DISOWNED, flag);
    status
}

fn field<T: FromStr>(metadata: &MetadataMap, name: &'static str) -> Result<T, Status> {
    metadata
        .get(name)
        .and_then(|value| value.to_str().ok())
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| Status::unauthenticated(format!("metadata field `{name}` is missing or malformed")))
}

#[cfg(test)]
mod tests {
    use covey_tls::{Holder, Subject};

    use super::*;

    fn identity(node: u64, incarnation: u64) -> Identity {
        Identity {
            cluster: Uuid::from_u128(7),
            node: NodeId::new(node),
            incarnation,
        }
    }

    fn gate() -> PeerVerifier {
        PeerVerifier::new(identity(2, 1), Certificates::default(), Arc::default())
    }

    fn call(from: Identity, to: u64) -> Request<()> {
        IdentityInterceptor::new(&from, NodeId::new(to))
            .call(Request::new(()))
            .unwrap()
    }

    #[test]
    fn a_call_for_this_node_is_admitted() {
        let gate = gate();
        assert_eq!(gate.admit(&call(identity(1, 5), 2)).unwrap(), NodeId::new(1));
    }

    #[test]
    fn call_for_another_node_or_cluster_is_rejected() {
        let gate = gate();
        let elsewhere = Identity {
            cluster: Uuid::from_u128(8),
            ..identity(1, 1)
        };
        for request in [call(identity(1, 1), 3), call(elsewhere, 2)] {
            let status = gate.admit(&request).unwrap_err();
            assert_eq!(status.code(), tonic::Code::FailedPrecondition);
            assert!(status.message().contains("this is node n2"), "{status}");
        }
    }

    #[test]
    fn older_incarnation_is_rejected() {
        let gate = gate();
        gate.admit(&call(identity(1, 5), 2)).unwrap();
        assert!(gate.admit(&call(identity(1, 4), 2)).is_err());
        gate.admit(&call(identity(1, 6), 2)).unwrap();
    }

    #[test]
    fn call_without_identity_is_rejected() {
        assert!(gate().admit(&Request::new(())).is_err());
    }

    #[test]
    fn call_with_another_nodes_certificate_is_rejected() {
        let certificates = Certificates::default();
        certificates.replace([(NodeId::new(3), "covey-3".to_owned())].into());
        let gate = PeerVerifier::new(identity(2, 1), certificates, Arc::default());
        let subject = Subject {
            cluster: "ours".to_owned(),
            holder: Holder::Node("covey-3".to_owned()),
            expires_at: i64::MAX,
        };
        let admit_from = |from| {
            let mut request = call(identity(from, 1), 2);
            request.extensions_mut().insert(TlsConnectInfo {
                from: ([10, 0, 0, 3], 7401).into(),
                subject: Some(Arc::new(subject.clone())),
            });
            gate.admit(&request)
        };
        assert_eq!(admit_from(3).unwrap(), NodeId::new(3));
        let error = admit_from(1).unwrap_err();
        assert_eq!(error.code(), tonic::Code::PermissionDenied);
        assert!(error.message().contains("belongs to node n3"), "{error}");
    }
}
