//! A cluster of the built binary on loopback, and its clients. Each node has a separate data directory and two ports.

use std::fs::File;
use std::future::Future;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::monitoring_client::MonitoringClient;
use covey_proto::v1::registry_client::RegistryClient;
use covey_proto::v1::serving_client::ServingClient;
use covey_proto::v1::training_client::TrainingClient;
use covey_testkit::ports;
use tempfile::TempDir;
use tokio::process::{Child, Command};
use tonic::transport::{Channel, Endpoint};

/// Time limit for every condition that a test waits for.
const WAIT_TIMEOUT: Duration = Duration::from_secs(60);

/// A node number that injects the faults into every node.
#[allow(dead_code, reason = "not every test that uses this file needs it")]
pub(crate) const EVERY_NODE: usize = usize::MAX;

/// A running cluster. Dropping it kills the processes.
pub(crate) struct Cluster {
    nodes: Vec<Node>,
    dir: TempDir,
    /// The number of a node and its injected faults, in the syntax of the `fail` crate.
    faults: (usize, &'static str),
}

/// One node.
struct Node {
    child: Option<Child>,
    api: u16,
}

impl Cluster {
    /// Starts a cluster of `count` nodes and waits until all of them respond.
    pub(crate) async fn start(count: usize) -> Self {
        Self::start_with_faults(count, (0, "")).await
    }

    /// Like `start`, with faults injected into one node, for instance `serving::score=1*panic`.
    pub(crate) async fn start_with_faults(count: usize, faults: (usize, &'static str)) -> Self {
        Self::start_as(count, faults, &[]).await
    }

    /// Like `start`, with extra `covey start` options.
    #[allow(dead_code, reason = "used by the external model tests")]
    pub(crate) async fn start_with_options(count: usize, options: &'static [&'static str]) -> Self {
        Self::start_as(count, (0, ""), options).await
    }

    async fn start_as(count: usize, faults: (usize, &'static str), options: &'static [&'static str]) -> Self {
        let dir = TempDir::with_prefix("covey-serving-").unwrap();
        let mut cluster = Self {
            nodes: Vec::new(),
            dir,
            faults,
        };
        let mut first_peer = 0;
        for number in 0..count {
            let (api, peer) = (ports::free_port(), ports::free_port());
            if number == 0 {
                first_peer = peer;
                let init = cluster
                    .command("init", number)
                    .args(["--groups", "4"])
                    .status()
                    .await
                    .unwrap();
                assert!(init.success());
            }
            let mut command = cluster.command("start", number);
            command.args(["--api-listen", &format!("127.0.0.1:{api}")]);
            command.args(["--peer-listen", &format!("127.0.0.1:{peer}")]);
            command.args(options);
            if number > 0 {
                command.args(["--join", &format!("127.0.0.1:{first_peer}")]);
            }
            let child = Some(command.spawn().unwrap());
            cluster.nodes.push(Node { child, api });
            cluster.wait_until_reachable(number).await;
        }
        cluster.wait_until_settled(count).await;
        cluster
    }

    /// Kills a node with SIGKILL, so that it cannot clean up, as in a power failure.
    pub(crate) async fn kill(&mut self, number: usize) {
        self.nodes[number].child.take().unwrap().kill().await.unwrap();
    }

    /// A node's client address.
    #[allow(dead_code, reason = "used by the Triton and KServe client tests")]
    pub(crate) fn address(&self, node: usize) -> String {
        format!("127.0.0.1:{}", self.nodes[node].api)
    }

    /// Everything that a node has logged.
    #[allow(dead_code, reason = "used by the build tests")]
    pub(crate) fn log(&self, node: usize) -> String {
        std::fs::read_to_string(self.dir.path().join(format!("node-{}.log", node + 1))).unwrap()
    }

    pub(crate) fn serving(&self, node: usize) -> ServingClient<Channel> {
        ServingClient::new(self.channel(node))
    }

    pub(crate) fn features(&self, node: usize) -> FeaturesClient<Channel> {
        FeaturesClient::new(self.channel(node))
    }

    pub(crate) fn monitoring(&self, node: usize) -> MonitoringClient<Channel> {
        MonitoringClient::new(self.channel(node))
    }

    pub(crate) fn training(&self, node: usize) -> TrainingClient<Channel> {
        TrainingClient::new(self.channel(node))
    }

    pub(crate) fn registry(&self, node: usize) -> RegistryClient<Channel> {
        RegistryClient::new(self.channel(node))
    }

    fn channel(&self, node: usize) -> Channel {
        Endpoint::from_shared(format!("http://127.0.0.1:{}", self.nodes[node].api))
            .unwrap()
            .connect_lazy()
    }

    fn command(&self, subcommand: &str, number: usize) -> Command {
        let directory: PathBuf = self.dir.path().join(format!("node-{}", number + 1));
        let log = File::options()
            .create(true)
            .append(true)
            .open(directory.with_extension("log"))
            .unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_covey"));
        command
            .arg(subcommand)
            .arg("--data-dir")
            .arg(directory)
            .kill_on_drop(true);
        if [number, EVERY_NODE].contains(&self.faults.0) {
            command.env("FAILPOINTS", self.faults.1);
        }
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log);
        command
    }

    async fn wait_until_reachable(&self, node: usize) {
        let client = ClusterClient::new(self.channel(node));
        until("a node to respond", async || {
            client
                .clone()
                .get_status(covey_proto::v1::GetStatusRequest {})
                .await
                .ok()
        })
        .await;
    }

    /// Waits until replica placement has settled, so that joining nodes do not disturb the test.
    async fn wait_until_settled(&self, count: usize) {
        let client = ClusterClient::new(self.channel(0));
        until("the groups to settle", async || {
            let status = client
                .clone()
                .get_status(covey_proto::v1::GetStatusRequest {})
                .await
                .ok()?
                .into_inner();
            let settled = status.groups_moving == 0 && status.groups_without_leader == 0;
            (settled && status.nodes.len() == count).then_some(())
        })
        .await;
    }
}

impl Drop for Cluster {
    /// Prints the end of the nodes' logs if a test has failed.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            return;
        }
        for number in 1..=self.nodes.len() {
            let log = self.dir.path().join(format!("node-{number}.log"));
            let text = std::fs::read_to_string(log).unwrap_or_default();
            let lines: Vec<&str> = text.lines().collect();
            println!(
                "--- node {number}\n{}",
                lines[lines.len().saturating_sub(40)..].join("\n")
            );
        }
    }
}

/// Polls until `poll` returns a value; panics after [`WAIT_TIMEOUT`].
pub(crate) async fn until<T, F: Future<Output = Option<T>>>(what: &str, mut poll: impl FnMut() -> F) -> T {
    let mut ticks = tokio::time::interval(Duration::from_millis(100));
    let found = tokio::time::timeout(WAIT_TIMEOUT, async {
        loop {
            ticks.tick().await;
            if let Some(found) = poll().await {
                return found;
            }
        }
    });
    found
        .await
        .unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}
