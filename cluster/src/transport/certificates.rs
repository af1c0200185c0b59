//! Maps nodes to their certificates.
//!
//! A certificate carries an operator-assigned name, and the catalog records which node joined with it. Both client and server
//! check this mapping.
//!
//! Invariant: one node's certificate is never accepted for another.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::NodeId;
use covey_tls::Subject;
use parking_lot::RwLock;

/// The known certificate name of each node. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Certificates(Arc<RwLock<BTreeMap<NodeId, String>>>);

/// A peer presented a certificate that is not its own.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CertificateMismatch {
    /// The node joined with a different certificate.
    #[error(
        "node {node} has joined with the certificate of `{expected}`, but presented that of `{presented}`"
    )]
    Other {
        node: NodeId,
        expected: String,
        presented: String,
    },
    /// Another node joined with this certificate.
    #[error("the certificate of `{presented}` belongs to node {owner}, not to {node}")]
    Taken {
        node: NodeId,
        owner: NodeId,
        presented: String,
    },
    #[error("the certificate belongs to {0}, not to a node")]
    User(String),
}

impl Certificates {
    /// Replaces the known names.
    pub(crate) fn replace(&self, known: BTreeMap<NodeId, String>) {
        *self.0.write() = known;
    }

    /// Rejects a certificate that belongs to another subject. An unknown node may present any unclaimed certificate.
    pub(crate) fn check(&self, node: NodeId, presented: &Subject) -> Result<(), CertificateMismatch> {
        let Some(name) = presented.node() else {
            return Err(CertificateMismatch::User(presented.to_string()));
        };
        let known = self.0.read();
        if let Some(expected) = known.get(&node) {
            return if expected == name {
                Ok(())
            } else {
                Err(CertificateMismatch::Other {
                    node,
                    expected: expected.clone(),
                    presented: name.to_owned(),
                })
            };
        }
        match known.iter().find(|(_, registered)| *registered == name) {
            None => Ok(()),
            Some((owner, _)) => Err(CertificateMismatch::Taken {
                node,
                owner: *owner,
                presented: name.to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_tls::Holder;

    use super::*;

    fn subject(holder: Holder) -> Subject {
        Subject {
            cluster: "ours".to_owned(),
            holder,
            expires_at: i64::MAX,
        }
    }

    #[test]
    fn node_cannot_present_another_nodes_certificate() {
        let known = Certificates::default();
        let two = subject(Holder::Node("covey-2".to_owned()));
        let [second, third] = [2, 3].map(NodeId::new);
        assert_eq!(known.check(third, &two), Ok(()), "nothing is known yet");
        known.replace([(second, "covey-2".to_owned())].into());
        assert_eq!(known.check(second, &two), Ok(()));
        let message = known.check(third, &two).unwrap_err().to_string();
        assert_eq!(
            message,
            "the certificate of `covey-2` belongs to node n2, not to n3"
        );
        known.replace([(second, "covey-2".to_owned()), (third, "covey-3".to_owned())].into());
        let message = known.check(third, &two).unwrap_err().to_string();
        assert_eq!(
            message,
            "node n3 has joined with the certificate of `covey-3`, but presented that of `covey-2`"
        );
    }

    #[test]
    fn user_certificate_is_rejected() {
        let user = subject(Holder::User {
            name: "covey-2".to_owned(),
            groups: Vec::new(),
        });
        let result = Certificates::default().check(NodeId::new(2), &user);
        assert!(matches!(result, Err(CertificateMismatch::User(_))), "{result:?}");
    }
}
