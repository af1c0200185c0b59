//! The demo's cluster: forms it, kills its busiest leader, restarts it, and adds and removes nodes.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use covey_client::Client;
use covey_proto::v1;

use super::fleet::Fleet;
use super::processes::NodeProcess;
use super::security::Security;

/// Data groups of the demo's cluster.
pub(super) const GROUPS: u64 = 8;
/// Time limit for a membership change.
pub(super) const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the cluster is polled while its membership changes.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The demo's nodes, and the client that reaches them.
pub struct DemoCluster {
    /// Clients for the nodes.
    pub fleet: Fleet,
    nodes: Vec<NodeProcess>,
}

impl DemoCluster {
    /// Forms a cluster of three nodes; returns when every group has three voters and a leader.
    pub async fn form(root: &Path) -> Result<Self> {
        Self::form_with(root, GROUPS, SETTLE_TIMEOUT).await
    }

    /// Like `form`, with a custom number of data groups and timeout.
    pub async fn form_with(root: &Path, groups: u64, timeout: Duration) -> Result<Self> {
        let nodes: Result<_> = (1..=3).map(|number| NodeProcess::new(root, number)).collect();
        Self::form_from_nodes(nodes?, groups, timeout).await
    }

    /// Like `form`, with TLS certificates for the nodes.
    pub async fn form_secured(root: &Path, security: &Security) -> Result<Self> {
        let mut nodes = Vec::new();
        for number in 1..=3 {
            let mut node = NodeProcess::new(root, number)?;
            security.configure_node(&mut node)?;
            nodes.push(node);
        }
        let fleet = Fleet::with_tls(security.identity()?);
        Self::form_with_fleet(fleet, nodes, GROUPS, SETTLE_TIMEOUT).await
    }

    /// Forms a cluster of a single node.
    pub async fn single_node(root: &Path, groups: u64) -> Result<Self> {
        Self::form_from_nodes(vec![NodeProcess::new(root, 1)?], groups, SETTLE_TIMEOUT).await
    }

    /// Forms a cluster of prepared nodes. The first one initialises the cluster, and the others join it.
    pub async fn form_from_nodes(nodes: Vec<NodeProcess>, groups: u64, timeout: Duration) -> Result<Self> {
        Self::form_with_fleet(Fleet::default(), nodes, groups, timeout).await
    }

    async fn form_with_fleet(
        fleet: Fleet,
        nodes: Vec<NodeProcess>,
        groups: u64,
        timeout: Duration,
    ) -> Result<Self> {
        let mut cluster = Self {
            fleet,
            nodes: Vec::new(),
        };
        let count = nodes.len();
        for node in nodes {
            if cluster.nodes.is_empty() {
                node.init("flights", groups).await?;
            }
            cluster.join_node(node).await?;
        }
        wait_until_settled_with_timeout(&cluster.fleet, count, timeout)
            .await
            .with_context(|| format!("the cluster of {count} did not form"))?;
        Ok(cluster)
    }

    /// Starts one more node and lets it join. When this returns, the node serves but has not caught up yet.
    pub async fn join(&mut self, root: &Path) -> Result<()> {
        let number = self.nodes.iter().map(|node| node.number).max().unwrap_or(0) + 1;
        self.join_node(NodeProcess::new(root, number)?).await
    }

    /// Starts a prepared node. It joins through the last node of the list, which is already a member.
    pub async fn join_node(&mut self, mut node: NodeProcess) -> Result<()> {
        let seed = self.nodes.last().map(NodeProcess::address);
        node.start(seed.as_deref())?;
        let endpoint = node.endpoint();
        self.fleet.add(&endpoint)?;
        self.nodes.push(node);
        wait_until_active(&self.fleet, &endpoint).await
    }

    /// The state of the cluster, as one of its nodes reports it.
    pub async fn status(fleet: &Fleet) -> Result<v1::ClusterStatus> {
        let reply = fleet
            .call(|connection| async move { connection.cluster().get_status(v1::GetStatusRequest {}).await })
            .await
            .context("fetching the cluster status")?;
        Ok(reply.into_inner())
    }

    /// Kills the leader of the group with the longest log, whatever it is doing. Returns the node's number, the group, and the
    /// time of the kill.
    pub async fn kill_busiest_leader(&mut self) -> Result<(usize, u64, Instant)> {
        let reply = self
            .fleet
            .call(|connection| async move {
                connection
                    .cluster()
                    .list_groups(v1::ListGroupsRequest { all_nodes: true })
                    .await
            })
            .await?
            .into_inner();
        let leaders = reply
            .replicas
            .iter()
            .filter(|replica| replica.group > 0 && replica.node == replica.leader);
        let busiest = leaders
            .max_by_key(|replica| replica.applied_index)
            .ok_or_else(|| anyhow!("no group has a leader"))?;
        let status = Self::status(&self.fleet).await?;
        let node = status.nodes.iter().find(|node| node.id == busiest.node);
        let address = node
            .map(|node| node.api_addr.clone())
            .ok_or_else(|| anyhow!("{} is unknown", busiest.node))?;
        let victim = self
            .nodes
            .iter_mut()
            .find(|node| node.address() == address)
            .ok_or_else(|| anyhow!("no process listens on {address}"))?;
        self.fleet.mark_down(&victim.endpoint());
        let killed_at = Instant::now();
        victim.kill().await?;
        Ok((victim.number, busiest.group, killed_at))
    }

    /// Restarts a killed node and waits until it serves.
    pub async fn restart(&mut self, number: usize) -> Result<()> {
        self.respawn(number)?;
        let endpoint = self.node(number)?.endpoint();
        wait_until_active(&self.fleet, &endpoint).await
    }

    /// Restarts a killed node without waiting.
    pub fn respawn(&mut self, number: usize) -> Result<()> {
        self.node(number)?.start(None)
    }

    /// Kills a node.
    pub async fn kill(&mut self, number: usize) -> Result<()> {
        self.node(number)?.kill().await
    }

    /// A client that connects to this node only.
    pub fn connection_to(&mut self, number: usize) -> Result<Client> {
        let fleet = Fleet::default();
        fleet.add(&self.node(number)?.endpoint())?;
        fleet.connection()
    }

    fn node(&mut self, number: usize) -> Result<&mut NodeProcess> {
        let node = self.nodes.iter_mut().find(|node| node.number == number);
        node.ok_or_else(|| anyhow!("there is no node {number}"))
    }

    /// Removes the first node permanently while it serves: its replicas move to other nodes, the clients stop using it, the
    /// cluster removes it, and its process is stopped.
    pub async fn remove_first(&mut self) -> Result<()> {
        let id = self.decommission_first().await?;
        let mut first = self.nodes.remove(0);
        self.fleet.drain(&first.endpoint()).await?;
        self.set_state(&id, v1::NodeState::Removed).await?;
        first.stop().await
    }

    /// Moves all replicas off the first node. Returns its id.
    pub async fn decommission_first(&self) -> Result<String> {
        let first = self.nodes.first().ok_or_else(|| anyhow!("no nodes"))?;
        let id = self.id_of(&first.address()).await?;
        self.set_state(&id, v1::NodeState::Decommissioning).await?;
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let status = Self::status(&self.fleet).await?;
            let replicas = status
                .nodes
                .iter()
                .find(|node| node.id == id)
                .map_or(0, |node| node.replicas);
            if replicas == 0 && status.groups_moving == 0 {
                return Ok(id);
            }
            if Instant::now() > deadline {
                bail!("{replicas} replicas are still on {id} after {SETTLE_TIMEOUT:?}");
            }
            // sleep: replicas are moving; polling more often would not speed them up.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn id_of(&self, address: &str) -> Result<String> {
        let status = Self::status(&self.fleet).await?;
        let node = status.nodes.into_iter().find(|node| node.api_addr == address);
        node.map(|node| node.id)
            .ok_or_else(|| anyhow!("no node listens on {address}"))
    }

    /// Changes the state of a node: active, draining or decommissioning.
    pub async fn set_state(&self, node: &str, state: v1::NodeState) -> Result<()> {
        let request = v1::SetNodeStateRequest {
            node: node.to_owned(),
            state: state.into(),
            allow_artifact_loss: false,
        };
        self.fleet
            .call(|connection| {
                let request = request.clone();
                async move { connection.cluster().set_node_state(request).await }
            })
            .await
            .with_context(|| format!("setting {node} to {state:?}"))?;
        Ok(())
    }

    /// The endpoints of the nodes.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes.iter().map(NodeProcess::endpoint).collect()
    }

    /// The process IDs of the running nodes.
    pub fn process_ids(&self) -> Vec<u32> {
        self.nodes.iter().filter_map(NodeProcess::process_id).collect()
    }

    /// Stops all nodes.
    pub async fn stop(mut self) -> Result<()> {
        for node in &mut self.nodes {
            node.stop().await?;
        }
        Ok(())
    }

    /// Leaves all nodes running after this process exits.
    pub(crate) fn leave_running(self) {
        self.nodes.into_iter().for_each(NodeProcess::leave_running);
    }
}

/// Waits until a started node serves and the cluster counts it as active. Then adds it to the nodes that the fleet uses.
async fn wait_until_active(fleet: &Fleet, endpoint: &str) -> Result<()> {
    let started = Instant::now();
    let address = endpoint.trim_start_matches("http://");
    loop {
        let mut cluster = fleet.connection_to(endpoint)?.cluster();
        let status = cluster.get_status(v1::GetStatusRequest {}).await;
        let is_active = |node: &v1::Node| {
            node.api_addr == address && node.state() == v1::NodeState::Active && node.reachable
        };
        match status {
            Ok(status) if status.get_ref().nodes.iter().any(is_active) => {
                fleet.mark_up(endpoint);
                return Ok(());
            }
            Ok(_) | Err(_) if started.elapsed() < SETTLE_TIMEOUT => {}
            Ok(_) => bail!("the node at {address} is not active after {SETTLE_TIMEOUT:?}"),
            Err(status) => bail!("the node at {address} is not serving after {SETTLE_TIMEOUT:?}: {status}"),
        }
        // sleep: the process is starting; polling more often would not speed it up.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until this many nodes are active, all replicas are placed as planned, and every group has a leader. Returns how
/// long that took.
pub async fn wait_until_settled(fleet: &Fleet, active: usize) -> Result<Duration> {
    wait_until_settled_with_timeout(fleet, active, SETTLE_TIMEOUT).await
}

async fn wait_until_settled_with_timeout(
    fleet: &Fleet,
    active: usize,
    timeout: Duration,
) -> Result<Duration> {
    let started = Instant::now();
    loop {
        let status = DemoCluster::status(fleet).await?;
        let is_active = |node: &&v1::Node| node.state() == v1::NodeState::Active && node.reachable;
        let found = status.nodes.iter().filter(is_active).count();
        if found == active && status.groups_moving == 0 && status.groups_without_leader == 0 {
            return Ok(started.elapsed());
        }
        if started.elapsed() > timeout {
            bail!(
                "after {timeout:?} there are {found} of {active} active nodes, {} groups are moving and {} have \
                 no leader",
                status.groups_moving,
                status.groups_without_leader
            );
        }
        // sleep: groups are moving; polling more often would not speed them up.
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
