//! Maps nodes to their certificates.
//!
//! A certificate carries an operator-assigned name, and the catalog records which node joined with it. Both client and server
//! check this mapping.
//!
//! Invariant: one node's certificate is never accepted for another.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use covey_state::NodeId;
use covey_tls::Subject;

/// The known certificate name of each node. Clones share them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Certificates(Arc<RwLock<BTreeMap<NodeId, String>>>);

/// A peer presented a certificate that is not its own.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Impostor {
    /// The node joined with a different certificate.
    #[error("node {node} has joined with the certificate of `{own}`, but presented that of `{shown}`")]
    Other {
        node: NodeId,
        own: String,
        shown: String,
    },
    /// Another node joined with this certificate.
    #[error("the certificate of `{shown}` belongs to node {owner}, not to {node}")]
    Taken {
        node: NodeId,
        owner: NodeId,
        shown: String,
    },
    /// It is a user certificate.
    #[error("the certificate belongs to {0}, not to a node")]
    User(String),
}

impl Certificates {
    /// Replaces the known names.
    pub(crate) fn replace(&self, known: BTreeMap<NodeId, String>) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = known;
    }

    /// Rejects a certificate that belongs to another subject. An unknown node may present any unclaimed certificate.
    pub(crate) fn check(&self, node: NodeId, shown: &Subject) -> Result<(), Impostor> {
        let Some(name) = shown.node() else {
            return Err(Impostor::User(shown.to_string()));
        };
        let known = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(own) = known.get(&node) {
            return match own == name {
                true => Ok(()),
                false => Err(Impostor::Other {
                    node,
                    own: own.clone(),
                    shown: name.to_owned(),
                }),
            };
        }
        match known.iter().find(|(_, taken)| *taken == name) {
            None => Ok(()),
            Some((owner, _)) => Err(Impostor::Taken {
                node,
                owner: *owner,
                shown: name.to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_tls::Holder;

    use super::*;

    fn of(holder: Holder) -> Subject {
        Subject {
            cluster: "ours".to_owned(),
            holder,
            ends_at: i64::MAX,
        }
    }

    #[test]
    fn a_node_shows_its_own_certificate_and_a_new_one_that_of_nobody_else() {
        let known = Certificates::default();
        let two = of(Holder::Node("covey-2".to_owned()));
        let [second, third] = [2, 3].map(NodeId::new);
        assert_eq!(known.check(third, &two), Ok(()), "nothing is known yet");
        known.replace([(second, "covey-2".to_owned())].into());
        assert_eq!(known.check(second, &two), Ok(()));
        let told = known.check(third, &two).unwrap_err().to_string();
        assert_eq!(told, "the certificate of `covey-2` belongs to node n2, not to n3");
        known.replace([(second, "covey-2".to_owned()), (third, "covey-3".to_owned())].into());
        let told = known.check(third, &two).unwrap_err().to_string();
        assert_eq!(
            told,
            "node n3 has joined with the certificate of `covey-3`, but presented that of `covey-2`"
        );
    }

    #[test]
    fn a_user_is_no_node() {
        let user = of(Holder::User {
            name: "covey-2".to_owned(),
            groups: Vec::new(),
        });
        let refused = Certificates::default().check(NodeId::new(2), &user);
        assert!(matches!(refused, Err(Impostor::User(_))), "{refused:?}");
    }
}
