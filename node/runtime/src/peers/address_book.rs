//! The peer addresses discovered since this node started.
//!
//! The catalog has the addresses of all nodes, but if most of them change at once, there is no quorum to record the new ones. The
//! nodes then discover each other (`membership/discovery.rs`), and a discovered address applies until the catalog has a new one.

use std::collections::BTreeMap;

use covey_cluster::Peer;
use covey_state::NodeId;

/// A node that reported its own addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiscoveredPeer {
    /// The node and its addresses.
    pub peer: Peer,
    /// The node's incarnation number.
    pub incarnation: u64,
}

/// The discovered nodes, by id.
#[derive(Debug, Default)]
pub(super) struct AddressBook(BTreeMap<NodeId, AddressEntry>);

#[derive(Debug)]
struct AddressEntry {
    discovered: DiscoveredPeer,
    /// The catalog addresses first read after discovery, which predate it.
    outdated: Option<Peer>,
}

impl AddressBook {
    /// Records a discovered node. Returns false if a later incarnation is already known.
    pub(super) fn record(&mut self, discovered: DiscoveredPeer) -> bool {
        let before = self.0.get(&discovered.peer.node);
        if before.is_some_and(|before| before.discovered.incarnation > discovered.incarnation) {
            return false;
        }
        self.0.insert(
            discovered.peer.node,
            AddressEntry {
                discovered,
                outdated: None,
            },
        );
        true
    }

    /// The current addresses of a node, given those in the catalog.
    pub(super) fn resolve(&mut self, catalog: Peer) -> Peer {
        let Some(entry) = self.0.get_mut(&catalog.node) else {
            return catalog;
        };
        if *entry.outdated.get_or_insert_with(|| catalog.clone()) == catalog {
            return entry.discovered.peer.clone();
        }
        self.0.remove(&catalog.node);
        catalog
    }

    /// The peer addresses of all discovered nodes.
    pub(super) fn addresses(&self) -> Vec<String> {
        let peers = self.0.values().map(|entry| &entry.discovered.peer);
        peers.map(|peer| peer.peer_addr.clone()).collect()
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

    fn discovered_at(port: u16, incarnation: u64) -> DiscoveredPeer {
        DiscoveredPeer {
            peer: peer(port),
            incarnation,
        }
    }

    #[test]
    fn discovered_address_applies_until_the_catalog_changes() {
        let mut book = AddressBook::default();
        assert_eq!(book.resolve(peer(1)), peer(1));
        assert!(book.record(discovered_at(2, 5)));
        assert_eq!(book.resolve(peer(1)), peer(2), "the catalog is out of date");
        assert_eq!(book.resolve(peer(1)), peer(2));
        assert_eq!(
            book.resolve(peer(3)),
            peer(3),
            "it has moved again, and the catalog knows"
        );
        assert_eq!(
            book.resolve(peer(1)),
            peer(1),
            "the discovered address was dropped"
        );
    }

    #[test]
    fn older_incarnation_is_ignored() {
        let mut book = AddressBook::default();
        assert!(book.record(discovered_at(2, 5)));
        assert!(!book.record(discovered_at(3, 4)));
        assert_eq!(book.addresses(), ["host:2"]);
        assert!(book.record(discovered_at(3, 6)));
        assert_eq!(book.resolve(peer(1)), peer(3));
    }
}
