//! Group placement and membership: the leader of group 0 assigns groups to nodes, every node runs the reconciliation passes of
//! [`covey_cluster::Membership`], and the nodes exchange their addresses and state.

pub mod activity;
pub mod backup;
mod calls;
mod clocks;
mod disk;
pub mod durability;
pub mod groups;
mod join;
mod machine;
mod meet;
pub mod namespaces;
pub mod operate;
mod plan;
mod removal;
pub mod replication;
pub mod report;
pub mod upgrade;
pub mod verify;
mod watch;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use covey_cluster::membership::Part;
use covey_state::topology::{Node, NodeState};
use covey_state::{GroupId, NodeId};
use tokio::time::timeout;

pub use calls::ask_dismissal;
pub use join::{each_address, join, keep_seeds, spec_of};
pub use meet::Meeting;

use covey_runtime::context::Context;
use covey_runtime::error::chain;
use covey_runtime::supervisor::RootSupervisor;

use self::calls::NodeCalls;

/// How often each pass runs when the catalog does not change. No event signals that a replica has caught up, that a leader is
/// responding again, or that corruption was found.
const CHANGE_EVERY: Duration = Duration::from_millis(500);
const RELEASE_EVERY: Duration = Duration::from_secs(1);
const REPAIR_EVERY: Duration = Duration::from_secs(1);
const FOUND_EVERY: Duration = Duration::from_secs(2);

/// Manages group membership on this node. Clones share state.
#[derive(Clone)]
pub struct Membership {
    context: Context,
    members: covey_cluster::Membership<NodeCalls>,
    expelled: Arc<AtomicBool>,
}

impl Membership {
    /// The membership of the node that `context` belongs to.
    pub fn new(context: Context) -> Self {
        let calls = NodeCalls::new(context.clone());
        Self {
            members: covey_cluster::Membership::new(context.groups.host().clone(), calls),
            context,
            expelled: Arc::default(),
        }
    }

    /// The members of the groups on this node.
    pub fn members(&self) -> &covey_cluster::Membership<NodeCalls> {
        &self.members
    }

    /// Starts the membership reconciliation tasks. `places` are used to discover the other nodes if their addresses have changed.
    pub fn spawn(&self, root: &RootSupervisor, places: Vec<String>) {
        let this = self.clone();
        root.run("addresses", move || this.clone().keep_addresses());
        let this = self.clone();
        root.run("announce", move || this.clone().announce(places.clone()));
        let this = self.clone();
        root.run("clocks", move || this.clone().keep_clocks_compared());
        let this = self.clone();
        root.run("disk", move || this.clone().keep_disk_watched());
        let this = self.clone();
        root.run("liveness", move || this.clone().keep_watched());
        let this = self.clone();
        root.run("placement", move || this.clone().keep_placed());
        self.repeat(root, ("members", CHANGE_EVERY), async |this| {
            this.members.change_led()
        });
        self.repeat(root, ("founding", FOUND_EVERY), async |this| {
            // A catalog that is being replayed passes through states from before a group existed, which would bootstrap it again.
            if this.context.control.is_caught_up() {
                this.members.found().await;
            }
        });
        self.repeat(root, ("repair", REPAIR_EVERY), async |this| {
            this.members.repair().await
        });
        self.repeat(root, ("release", RELEASE_EVERY), async |this| {
            this.members.release().await;
            this.ask_for_own_removal().await;
        });
    }

    /// Runs a pass when the catalog changes, and at least once per `every`.
    fn repeat<F, P>(&self, root: &RootSupervisor, (name, every): (&'static str, Duration), pass: F)
    where
        F: Fn(Self) -> P + Clone + Send + 'static,
        P: Future<Output = ()> + Send,
    {
        let this = self.clone();
        root.run(name, move || {
            let (this, pass) = (this.clone(), pass.clone());
            async move {
                let mut changes = this.context.control.changes();
                loop {
                    pass(this.clone()).await;
                    // The channel closes when the node shuts down.
                    if let Ok(Err(_)) = timeout(every, changes.changed()).await {
                        return;
                    }
                }
            }
        });
    }

    /// This node, if it no longer belongs to the cluster.
    pub fn expelled(&self) -> Option<NodeId> {
        let node = self.context.groups.node();
        let copy = self.context.control.current();
        let removed = copy
            .nodes
            .get(&node)
            .is_some_and(|known| known.state == NodeState::Removed);
        (removed || self.expelled.load(Ordering::Relaxed)).then_some(node)
    }

    /// Updates the gauges of the groups on this node.
    pub fn observe(&self) {
        self.context.groups.host().observe();
    }

    fn expel(&self) {
        if !self.expelled.swap(true, Ordering::Relaxed) {
            let node = self.context.groups.node();
            tracing::error!(%node, "this node has been removed from the cluster; its data directory can no longer be used");
        }
    }

    /// Asks the cluster whether it has removed this node. A node that has left the control group learns of its removal only in
    /// this way.
    async fn ask_for_own_removal(&self) {
        let node = self.context.groups.node();
        let state = self
            .context
            .control
            .current()
            .nodes
            .get(&node)
            .map(|node| node.state);
        let is_leaving = matches!(state, Some(NodeState::Decommissioning | NodeState::Removed));
        if !is_leaving || !self.members.is_placed_elsewhere(GroupId::CONTROL) {
            return;
        }
        if self.members.part_here(GroupId::CONTROL).await == Part::Stranger
            && let Err(failure) = self.announce_once().await
        {
            tracing::debug!(
                reason = chain(&failure),
                "cannot determine whether this node has been removed"
            );
        }
    }

    /// Passes the addresses of all nodes and the names in their certificates to the host, whenever the catalog changes.
    async fn keep_addresses(self) {
        let mut changes = self.context.control.changes();
        loop {
            let copy = Arc::clone(&changes.borrow_and_update());
            let nodes = copy.nodes.values();
            let present = nodes.filter(|node| node.state != NodeState::Removed);
            let named = |node: &Node| Some((node.id, node.certificate.clone()?));
            let names = present.clone().filter_map(named).collect();
            self.context.groups.host().knows_certificates(names);
            for node in present {
                if let Err(failure) = self.context.peers.listed(node) {
                    tracing::warn!(node = %node.id, reason = chain(&failure), "the node's address is not usable");
                }
            }
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
