//! Real node processes on loopback for tests: starts the built binary, waits for conditions, and kills the processes when
//! dropped.

mod clients;

use std::collections::BTreeMap;
use std::fs::File;
use std::future::Future;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use tempfile::TempDir;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tonic::transport::{Channel, Endpoint};

use crate::process::succeed;
use crate::{binary, ports};

/// Time limit for any condition, on a slow and busy machine.
const WAIT_TIMEOUT: Duration = Duration::from_secs(90);
/// How often a condition is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of one request to a node.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The log filter of the nodes. It includes the proposals that other nodes forward.
const LOG_FILTER: &str = "info,covey_cluster::service::exchange=debug,openraft=warn";

/// A node with its data directory; its process may or may not be running.
pub struct Node {
    /// The executable to run: the built binary by default.
    covey: PathBuf,
    dir: PathBuf,
    api: String,
    peer: String,
    options: Vec<String>,
    child: Option<Child>,
    /// Additional arguments for `covey start` and `covey init`.
    arguments: Vec<String>,
    /// Environment variables, including the injected faults.
    variables: BTreeMap<&'static str, String>,
}

impl Node {
    /// A node with a new data directory below `root`, and with two unused ports.
    pub fn new(root: &Path, number: usize) -> Self {
        let dir = root.join(format!("node-{number}"));
        Self {
            covey: binary::covey(),
            dir,
            api: free_address(),
            peer: free_address(),
            options: Vec::new(),
            child: None,
            arguments: Vec::new(),
            variables: BTreeMap::from([("FAILPOINTS", String::new())]),
        }
    }

    /// The same node with additional arguments.
    pub fn with(mut self, arguments: &[&str]) -> Self {
        self.arguments
            .extend(arguments.iter().map(|&argument| argument.to_owned()));
        self
    }

    /// Injects faults from the next start on, for instance `move::admitted=1*return`.
    pub fn set_fail_points(&mut self, faults: &str) {
        self.set_variable("FAILPOINTS", faults);
    }

    /// Sets an environment variable from the next start on.
    pub fn set_variable(&mut self, name: &'static str, value: &str) {
        self.variables.insert(name, value.to_owned());
    }

    /// Runs the node with another binary from the next start on.
    pub fn set_binary(&mut self, covey: &Path) {
        covey.clone_into(&mut self.covey);
    }

    /// Gives the node new addresses from the next start on. Returns the old ones.
    pub fn assign_new_addresses(&mut self) -> (String, String) {
        self.set_addresses((free_address(), free_address()))
    }

    /// Gives the node these addresses, for clients and for peers, from the next start on. Returns the old ones.
    pub fn set_addresses(&mut self, (api, peer): (String, String)) -> (String, String) {
        let api = std::mem::replace(&mut self.api, api);
        (api, std::mem::replace(&mut self.peer, peer))
    }

    /// The address for peers.
    pub fn peer(&self) -> &str {
        &self.peer
    }

    /// The process id, if the process was started.
    pub fn pid(&self) -> Option<u32> {
        self.child.as_ref().map(Child::id)
    }

    /// Whether the process was started and has not exited.
    pub fn is_running(&mut self) -> bool {
        let child = self.child.as_mut();
        child.is_some_and(|child| child.try_wait().unwrap().is_none())
    }

    /// The address for clients.
    pub fn api(&self) -> &str {
        &self.api
    }

    /// The URL for clients, without TLS.
    pub fn endpoint(&self) -> String {
        format!("http://{}", self.api)
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// `covey SUBCOMMAND` for this node.
    pub fn command(&self, subcommand: &str) -> Command {
        let mut command = binary::command(&self.covey);
        command.arg(subcommand).arg("--data-dir").arg(&self.dir);
        if subcommand == "start" {
            command
                .args(["--api-listen", &self.api, "--peer-listen", &self.peer])
                .args(&self.arguments);
        }
        command.envs(&self.variables).stdin(Stdio::null());
        command
    }

    /// Initialises a new cluster with this node as its first member.
    pub fn init(&self, groups: u64) {
        self.init_with(groups, 3);
    }

    /// Like `init`, with a custom replication factor.
    pub fn init_with(&self, groups: u64, factor: u32) {
        let groups = groups.to_string();
        let factor = factor.to_string();
        let mut init = self.command("init");
        succeed(init.args(["--groups", &groups, "--replication-factor", &factor]));
    }

    /// Sets additional options for the next starts.
    pub fn set_options(&mut self, options: &[&str]) {
        self.options = options.iter().map(|option| (*option).to_owned()).collect();
    }

    /// Starts the process. With `join`, it joins the cluster through the node at that address.
    pub fn start(&mut self, join: Option<&str>) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_path())
            .unwrap();
        let mut command = self.command("start");
        command.args(["--log-filter", LOG_FILTER]).args(&self.options);
        if let Some(address) = join {
            command.args(["--join", address]);
        }
        let child = command
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        self.child = Some(child);
    }

    /// Kills the process with SIGKILL, so that it cannot clean up, as in a power failure.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// Sends SIGTERM and waits for the process to exit. Returns whether it exited successfully.
    pub async fn stop(&mut self) -> bool {
        let mut child = self.child.take().expect("a running node");
        let killed = Command::new("kill").arg(child.id().to_string()).status().unwrap();
        assert!(killed.success());
        until("the node stops", || std::future::ready(child.try_wait().unwrap()))
            .await
            .success()
    }

    /// Waits until the process exits on its own. Returns whether it exited successfully.
    pub async fn wait_for_exit(&mut self) -> bool {
        let mut child = self.child.take().expect("a running node");
        until("the node exits", || std::future::ready(child.try_wait().unwrap()))
            .await
            .success()
    }

    /// The content of the node's log.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.log_path()).unwrap_or_default()
    }

    /// The response to `GET /metrics`, including its headers.
    pub fn metrics(&self) -> String {
        let mut stream = TcpStream::connect(self.api()).unwrap();
        stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").unwrap();
        let mut text = String::new();
        stream.read_to_string(&mut text).unwrap();
        text
    }

    /// A lazily connected channel to the client port.
    pub fn channel(&self) -> Channel {
        let endpoint = Endpoint::from_shared(self.endpoint()).unwrap();
        endpoint
            .connect_timeout(REQUEST_TIMEOUT)
            .timeout(REQUEST_TIMEOUT)
            .connect_lazy()
    }

    /// The state of the cluster as this node reports it; `None` if it does not respond.
    pub async fn status(&self) -> Option<v1::ClusterStatus> {
        let mut client = ClusterClient::new(self.channel());
        let result = timeout(REQUEST_TIMEOUT, client.get_status(v1::GetStatusRequest {})).await;
        result.ok()?.ok().map(tonic::Response::into_inner)
    }

    fn log_path(&self) -> PathBuf {
        self.dir.with_extension("log")
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // An error means that the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
        if std::thread::panicking() {
            eprintln!("---- log of {} ----\n{}", self.dir.display(), self.log());
        }
    }
}

/// A cluster of node processes, with a temporary directory.
pub struct Nodes {
    // The nodes must be dropped first, because a node prints its log from the directory if a test has failed.
    nodes: Vec<Node>,
    root: TempDir,
}

impl Nodes {
    /// Starts a cluster of `count` nodes, with replicas of every group on each node.
    pub async fn start(count: usize, groups: u64) -> Self {
        Self::start_with(count, groups, &[]).await
    }

    /// Like `start`, with extra options for every node.
    pub async fn start_with(count: usize, groups: u64, options: &[&str]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let mut first = Node::new(root.path(), 1);
        first.init(groups);
        first.set_options(options);
        first.start(None);
        let mut cluster = Self {
            nodes: vec![first],
            root,
        };
        for _ in 1..count {
            cluster.join();
        }
        cluster.settled(count).await;
        cluster
    }

    /// Like `start`, but nodes join one at a time, so that position 0 is `n1`, position 1 is `n2`, and so on. `configure` gets
    /// each position and node before it starts. Joining nodes take the options of the first one.
    pub async fn start_in_order(count: usize, groups: u64, configure: impl Fn(usize, &mut Node)) -> Self {
        let mut cluster = Self::empty();
        for position in 0..count {
            let mut node = cluster.next_node();
            configure(position, &mut node);
            if position == 0 {
                node.init(groups);
                cluster.resume(node);
            } else {
                cluster.join_as(node);
            }
            until("the node responds", || cluster.node(position).status()).await;
        }
        cluster.settled(count).await;
        cluster
    }

    /// An empty directory, for a cluster whose nodes are added one by one.
    pub fn empty() -> Self {
        Self {
            nodes: Vec::new(),
            root: tempfile::tempdir().unwrap(),
        }
    }

    /// The next node, which is not started yet.
    pub fn next_node(&self) -> Node {
        Node::new(self.root.path(), self.nodes.len() + 1)
    }

    /// Initialises a cluster with this node and starts it. Returns its position.
    pub fn bootstrap(&mut self, node: Node, groups: u64, factor: u32) -> usize {
        node.init_with(groups, factor);
        self.resume(node)
    }

    /// Starts a node whose data directory already belongs to a cluster. Returns its position.
    pub fn resume(&mut self, mut node: Node) -> usize {
        node.start(None);
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// Starts one more node, which joins through the first running node. Returns its position.
    pub fn join(&mut self) -> usize {
        self.join_as(self.next_node())
    }

    /// Like `join`, with a preconfigured node.
    pub fn join_as(&mut self, mut node: Node) -> usize {
        let first = self
            .nodes
            .iter()
            .find(|node| node.child.is_some())
            .expect("a running node");
        node.options.clone_from(&first.options);
        node.start(Some(first.api()));
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    /// The node at a position, counted from 0.
    pub fn node(&self, position: usize) -> &Node {
        &self.nodes[position]
    }

    /// The node at a position, for starting or stopping it.
    pub fn node_mut(&mut self, position: usize) -> &mut Node {
        &mut self.nodes[position]
    }

    /// Restarts every node whose process has exited on its own. Returns their number.
    pub fn restart_exited(&mut self) -> usize {
        let mut restarted = 0;
        for node in &mut self.nodes {
            if node.child.is_some() && !node.is_running() {
                node.start(None);
                restarted += 1;
            }
        }
        restarted
    }

    /// Waits until `count` nodes are active and reachable, every group has a leader, and none is moving.
    pub async fn settled(&self, count: usize) -> v1::ClusterStatus {
        let settled = |status: &v1::ClusterStatus| {
            let active = status
                .nodes
                .iter()
                .filter(|node| node.state() == v1::NodeState::Active);
            let reachable = active.filter(|node| node.reachable).count();
            reachable == count && status.groups_moving == 0 && status.groups_without_leader == 0
        };
        let what = format!("{count} nodes are active and no group is moving");
        until(&what, || async { self.status().await.filter(settled) }).await
    }

    /// The cluster status from the first running node that responds.
    pub async fn status(&self) -> Option<v1::ClusterStatus> {
        for node in self.nodes.iter().filter(|node| node.child.is_some()) {
            if let Some(status) = node.status().await {
                return Some(status);
            }
        }
        None
    }
}

/// Polls until `poll` returns a value; fails the test after `WAIT_TIMEOUT`.
pub async fn until<T, F, L>(what: &str, mut poll: F) -> T
where
    F: FnMut() -> L,
    L: Future<Output = Option<T>>,
{
    let deadline = Instant::now() + WAIT_TIMEOUT;
    let mut ticks = interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        if let Some(value) = poll().await {
            return value;
        }
        assert!(
            Instant::now() < deadline,
            "still waiting after {WAIT_TIMEOUT:?} until {what}"
        );
    }
}

/// An unused address on this machine that no other call returns.
pub fn free_address() -> String {
    format!("127.0.0.1:{}", ports::free_port())
}
