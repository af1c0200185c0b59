//! Group placement and membership: the leader of group 0 assigns groups to nodes, every node runs the reconciliation passes of
//! [`covey_cluster::Membership`], and the nodes exchange their addresses and state.
//!
//! A group's *placement* is the set of nodes that should hold its replicas, and its *membership* is the set that does. For example,
//! when node `n3` is decommissioned, the placement of its groups changes. Each group's leader adds the replacement as a learner (a
//! non-voting replica), waits for it to catch up and store the group's artifacts, makes it a voter, and removes `n3`.

pub mod activity;
pub mod admin;
mod admission;
pub mod backup;
mod calls;
mod clocks;
mod discovery;
mod disk;
pub mod durability;
mod failures;
pub mod groups;
mod join;
mod machine;
pub mod namespaces;
mod plan;
pub mod reclaim;
pub mod recovery;
mod removal;
pub mod replication;
pub mod report;
mod residency;
pub mod skip;
pub mod splits;
pub mod upgrade;
pub mod verify;
mod watch;

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use covey_cluster::membership::MemberStatus;
use covey_state::topology::{Node, NodeState};
use covey_state::{GroupId, NodeId};
use tokio::sync::watch::Sender;

pub use admission::admit;
pub use calls::request_dismissal;
pub use discovery::PeerDiscovery;
pub use join::{IfTaken, join, node_spec, persist_seeds, split_addresses};

use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::periodic::Pass;
use covey_runtime::supervisor::RootSupervisor;

use self::calls::{NodeCalls, to_failure};

/// How often each pass runs when the catalog does not change. No event signals that a replica has caught up, that a leader is
/// responding again, or that corruption was found.
const CHANGE_INTERVAL: Duration = Duration::from_millis(500);
const RELEASE_INTERVAL: Duration = Duration::from_secs(1);
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);
const BOOTSTRAP_INTERVAL: Duration = Duration::from_secs(2);
const SPLIT_INTERVAL: Duration = Duration::from_millis(250);

/// Manages group membership on this node. Clones share state.
#[derive(Clone)]
pub struct Membership {
    context: Context,
    members: covey_cluster::Membership<NodeCalls>,
    expelled: Arc<AtomicBool>,
    /// Why the latest membership change of each led group failed.
    step_failures: Sender<BTreeMap<GroupId, String>>,
}

impl Membership {
    /// The membership of the node that `context` belongs to.
    pub fn new(context: Context) -> Self {
        let calls = NodeCalls::new(context.clone());
        Self {
            members: covey_cluster::Membership::new(context.groups.host().clone(), calls),
            context,
            expelled: Arc::default(),
            step_failures: Sender::new(BTreeMap::new()),
        }
    }

    /// The members of the groups on this node.
    pub fn members(&self) -> &covey_cluster::Membership<NodeCalls> {
        &self.members
    }

    /// Starts the membership reconciliation tasks. `seeds` are used to discover the other nodes if their addresses have changed.
    pub fn spawn(&self, root: &RootSupervisor, seeds: Vec<String>) {
        let this = self.clone();
        root.run("addresses", move || this.clone().sync_addresses());
        let this = self.clone();
        root.run("announce", move || this.clone().announce(seeds.clone()));
        let this = self.clone();
        root.run("clocks", move || this.clone().monitor_clocks());
        let this = self.clone();
        root.run("disk", move || this.clone().monitor_disk());
        let this = self.clone();
        root.run("reclaim", move || reclaim::run(this.context.clone()));
        let this = self.clone();
        root.run("skips", move || skip::run(this.context.clone()));
        let this = self.clone();
        root.run("liveness", move || this.clone().monitor_liveness());
        let this = self.clone();
        root.run("placement", move || this.clone().run_placement());
        let this = self.clone();
        root.run("split-planner", move || this.clone().run_split_planner());
        self.spawn_periodic(root, "splits", SPLIT_INTERVAL, |this| {
            Box::pin(this.advance_splits())
        });
        self.spawn_periodic(root, "rejoin", REPAIR_INTERVAL, |this| {
            Box::pin(this.rejoin_children())
        });
        self.spawn_periodic(root, "members", CHANGE_INTERVAL, |this| {
            let result = this.members.reconcile(&this.step_failures);
            Box::pin(ready(result.map_err(to_failure)))
        });
        self.spawn_periodic(root, "founding", BOOTSTRAP_INTERVAL, |this| {
            Box::pin(this.bootstrap_groups())
        });
        self.spawn_periodic(root, "repair", REPAIR_INTERVAL, |this| {
            Box::pin(this.repair_replicas())
        });
        self.spawn_periodic(root, "release", RELEASE_INTERVAL, |this| {
            Box::pin(this.release_replicas())
        });
    }

    /// Runs a pass when the catalog changes, and at least once per `period`.
    fn spawn_periodic(
        &self,
        root: &RootSupervisor,
        name: &'static str,
        period: Duration,
        pass: fn(&Self) -> Pass<'_>,
    ) {
        let this = self.clone();
        root.run(name, move || {
            let context = &this.context;
            let task = context.periodic(name, period).on_change(&context.control);
            task.run(this.clone(), move |this| pass(this))
        });
    }

    async fn rejoin_children(&self) -> Result<(), Failure> {
        if !self.context.control.is_caught_up() {
            return Ok(());
        }
        let catalog = self.context.control.current();
        self.members
            .rejoin_children(&catalog.slots)
            .await
            .map_err(to_failure)
    }

    async fn bootstrap_groups(&self) -> Result<(), Failure> {
        // A catalog that is being replayed passes through states from before a group existed, which would bootstrap it again.
        if !self.context.control.is_caught_up() {
            return Ok(());
        }
        self.members.bootstrap_groups().await.map_err(to_failure)
    }

    async fn repair_replicas(&self) -> Result<(), Failure> {
        self.members.repair().await.map_err(to_failure)
    }

    async fn release_replicas(&self) -> Result<(), Failure> {
        let released = self.members.release().await.map_err(to_failure);
        released.and(self.check_own_removal().await)
    }

    /// This node, if it no longer belongs to the cluster.
    pub fn expelled(&self) -> Option<NodeId> {
        let node = self.context.groups.node();
        let catalog = self.context.control.current();
        let removed = catalog
            .nodes
            .get(&node)
            .is_some_and(|entry| entry.state == NodeState::Removed);
        let is_fenced = self.context.groups.host().is_lease_revoked();
        (removed || is_fenced || self.expelled.load(Ordering::Relaxed)).then_some(node)
    }

    /// Updates the gauges of the groups on this node.
    pub fn observe(&self) {
        self.context.groups.host().observe();
    }

    fn expel(&self) {
        let reason = "it was removed from the cluster";
        self.context.groups.disown(reason.to_owned());
        if !self.expelled.swap(true, Ordering::Relaxed) {
            let node = self.context.groups.node();
            tracing::error!(%node, "this node has been removed from the cluster; its data directory can no longer be used");
        }
    }

    /// Asks the cluster whether it has removed this node. A node that has left the control group learns of its removal only in
    /// this way.
    async fn check_own_removal(&self) -> Result<(), Failure> {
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
            return Ok(());
        }
        if self.members.local_member_status(GroupId::CONTROL).await == MemberStatus::NonMember {
            self.announce_once().await?;
        }
        Ok(())
    }

    /// Passes the addresses of all nodes and the names in their certificates to the host, whenever the catalog changes.
    async fn sync_addresses(self) {
        let mut changes = self.context.control.changes();
        loop {
            let catalog = Arc::clone(&changes.borrow_and_update());
            if let Some(cluster) = &catalog.cluster {
                self.context.groups.host().fence(&cluster.recoveries.fenced);
            }
            let nodes = catalog.nodes.values();
            let present = nodes.filter(|node| node.state != NodeState::Removed);
            let certificate_name = |node: &Node| Some((node.id, node.certificate.clone()?));
            let names = present.clone().filter_map(certificate_name).collect();
            self.context.groups.host().set_certificate_names(names);
            let mut result = Ok(());
            for node in present {
                if let Err(failure) = self.context.peers.update_from_catalog(node) {
                    tracing::warn!(node = %node.id, reason = chain(&failure), "the node's address is not usable");
                    result = result.and(Err(failure));
                }
            }
            self.context.tasks.record("addresses", result);
            if changes.changed().await.is_err() {
                return;
            }
        }
    }
}
