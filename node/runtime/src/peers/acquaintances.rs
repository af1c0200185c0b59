//! The peer addresses discovered since this node started.
//!
//! The catalog has the addresses of all nodes, but if most of them change at once, there is no quorum to record the new ones. The
//! nodes then discover each other (`membership/discovery.rs`), and a discovered address applies until the catalog has a new one.

use std::collections::BTreeMap;

use covey_cluster::Peer;
use covey_state::NodeId;

/// A node that reported its own addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Met {
    /// The node and its addresses.
    pub peer: Peer,
    /// The node's incarnation number.
    pub incarnation: u64,
}

/// The discovered nodes, by id.
#[derive(Debug, Default)]
pub(super) struct Acquaintances(BTreeMap<NodeId, Known>);

#[derive(Debug)]
struct Known {
    met: Met,
    /// The catalog addresses first read after discovery, which predate it.
    outdated: Option<Peer>,
}

impl Acquaintances {
    /// Records a discovered node. Returns false if a later incarnation is already known.
    pub(super) fn note(&mut self, met: Met) -> bool {
        let before = self.0.get(&met.peer.node);
        if before.is_some_and(|before| before.met.incarnation > met.incarnation) {
            return false;
        }
        self.0.insert(met.peer.node, Known { met, outdated: None });
        true
    }

    /// The current addresses of a node, given those in the catalog.
    pub(super) fn whereabouts(&mut self, catalog: Peer) -> Peer {
        let Some(known) = self.0.get_mut(&catalog.node) else {
            return catalog;
        };
        if *known.outdated.get_or_insert_with(|| catalog.clone()) == catalog {
            return known.met.peer.clone();
        }
        self.0.remove(&catalog.node);
        catalog
    }

    /// The peer addresses of all discovered nodes.
    pub(super) fn addresses(&self) -> Vec<String> {
        let met = self.0.values().map(|known| &known.met.peer);
        met.map(|peer| peer.peer_addr.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peer(port: u16) -> Peer {
        Peer {
            node: NodeId::new(2),
            peer_addr: format!("host:{port}"),
            api_addr: String::new(),
        }
    }

    fn met(port: u16, incarnation: u64) -> Met {
        Met {
            peer: peer(port),
            incarnation,
        }
    }

    #[test]
    fn a_node_is_where_it_was_met_until_the_catalog_says_something_new() {
        let mut known = Acquaintances::default();
        assert_eq!(known.whereabouts(peer(1)), peer(1));
        assert!(known.note(met(2, 5)));
        assert_eq!(known.whereabouts(peer(1)), peer(2), "the catalog is out of date");
        assert_eq!(known.whereabouts(peer(1)), peer(2));
        assert_eq!(
            known.whereabouts(peer(3)),
            peer(3),
            "it has moved again, and the catalog knows"
        );
        assert_eq!(
            known.whereabouts(peer(1)),
            peer(1),
            "the discovered address was dropped"
        );
    }

    #[test]
    fn an_earlier_start_of_a_node_is_not_believed_after_a_later_one() {
        let mut known = Acquaintances::default();
        assert!(known.note(met(2, 5)));
        assert!(!known.note(met(3, 4)));
        assert_eq!(known.addresses(), ["host:2"]);
        assert!(known.note(met(3, 6)));
        assert_eq!(known.whereabouts(peer(1)), peer(3));
    }
}
