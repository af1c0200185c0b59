//! The clusters under test: three processes each, on loopback, with a separate data directory.
//!
//! Invariant: dropping a cluster kills its processes.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};
use uuid::Uuid;

use crate::process::read_usage;

/// Nodes of a cluster.
pub(super) const NODES: usize = 3;
/// Time limit for a process to stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);
/// A system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum System {
    /// etcd, as the Linux distribution packages it.
    Etcd,
    /// Covey's Raft host with this many groups.
    Covey {
        /// The number of groups; a power of two.
        groups: u64,
    },
}

impl System {
    /// The system's name in tables.
    pub(super) fn name(self) -> String {
        match self {
            Self::Etcd => "etcd".to_owned(),
            Self::Covey { groups } => format!("covey, {groups} groups"),
        }
    }
}

/// The three processes of a cluster.
pub(super) struct Servers {
    /// The addresses for clients.
    pub(super) clients: Vec<String>,
    root: PathBuf,
    children: Vec<Child>,
}

impl Servers {
    /// Starts the processes of a cluster, without waiting until they serve.
    pub(super) fn start(system: System, root: &Path) -> Result<Self> {
        Self::start_with(system, root, &[])
    }

    /// Like `start`, with extra command-line arguments.
    pub(super) fn start_with(system: System, root: &Path, extra_args: &[String]) -> Result<Self> {
        let clients = addresses()?;
        let peers = addresses()?;
        let mut servers = Self {
            clients,
            root: root.to_owned(),
            children: Vec::new(),
        };
        let cluster = Uuid::new_v4().to_string();
        for index in 0..NODES {
            let dir = servers.dir(index);
            std::fs::create_dir_all(&dir)?;
            let mut command = match system {
                System::Etcd => etcd(index, &dir, &servers.clients, &peers),
                System::Covey { groups } => {
                    let mut command = covey(index, &dir, &servers.clients, &peers);
                    command.args(["--groups", &groups.to_string(), "--cluster", &cluster]);
                    command
                }
            };
            command.args(extra_args);
            let log = File::create(dir.with_extension("log"))?;
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
            let child = command.kill_on_drop(true).spawn().with_context(|| {
                format!(
                    "cannot start {}; install etcd with `apt-get install etcd-server`",
                    system.name()
                )
            })?;
            servers.children.push(child);
        }
        Ok(servers)
    }

    /// CPU time in seconds that all processes have used so far.
    pub(super) fn cpu_seconds(&self) -> Result<f64> {
        let mut seconds = 0.0;
        for child in &self.children {
            let id = child.id().context("a server exited unexpectedly")?;
            seconds += read_usage(id)?.cpu_seconds;
        }
        Ok(seconds)
    }

    /// The highest peak RSS of any process, in MiB.
    pub(super) fn peak_mib(&self) -> Result<f64> {
        let mut peak = 0.0;
        for child in &self.children {
            let id = child.id().context("a server exited unexpectedly")?;
            peak = f64::max(peak, read_usage(id)?.peak_mib);
        }
        Ok(peak)
    }

    /// Sends SIGTERM to all processes and waits for them to exit.
    pub(super) async fn stop(&mut self) -> Result<()> {
        for child in &self.children {
            if let Some(id) = child.id() {
                Command::new("kill")
                    .args(["-TERM", &id.to_string()])
                    .status()
                    .await?;
            }
        }
        for child in &mut self.children {
            if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
                child.kill().await?;
                bail!("a server did not stop within {STOP_TIMEOUT:?}");
            }
        }
        Ok(())
    }

    /// Sums a metric over all nodes. Only supported for Covey nodes.
    pub(super) async fn counter(&self, name: &str) -> Result<f64> {
        let mut sum = 0.0;
        for address in &self.clients {
            let text = scrape_metrics(address).await?;
            let line = text
                .lines()
                .find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))
                .with_context(|| format!("{address} has no metric {name}"))?;
            sum += line.trim().parse::<f64>()?;
        }
        Ok(sum)
    }

    fn dir(&self, index: usize) -> PathBuf {
        self.root.join(format!("n{}", index + 1))
    }
}

fn etcd(index: usize, dir: &Path, clients: &[String], peers: &[String]) -> Command {
    let name = |index: usize| format!("n{}", index + 1);
    let url = |address: &str| format!("http://{address}");
    let members: Vec<String> = peers
        .iter()
        .enumerate()
        .map(|(index, peer)| format!("{}={}", name(index), url(peer)))
        .collect();
    let mut command = Command::new("etcd");
    command
        .args(["--name", &name(index)])
        .arg("--data-dir")
        .arg(dir)
        .args(["--listen-client-urls", &url(&clients[index])])
        .args(["--advertise-client-urls", &url(&clients[index])])
        .args(["--listen-peer-urls", &url(&peers[index])])
        .args(["--initial-advertise-peer-urls", &url(&peers[index])])
        .args(["--initial-cluster", &members.join(",")])
        .args(["--initial-cluster-state", "new", "--log-level", "error"]);
    command
}

fn covey(index: usize, dir: &Path, clients: &[String], peers: &[String]) -> Command {
    let binary = std::env::current_exe().unwrap_or_else(|_| PathBuf::from("covey"));
    let mut command = Command::new(binary);
    command
        .arg("kv-node")
        .arg("--data-dir")
        .arg(dir)
        .args(["--node", &(index + 1).to_string()])
        .args(["--peers", &peers.join(",")])
        .args(["--clients", &clients.join(",")]);
    command
}

async fn scrape_metrics(address: &str) -> Result<String> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut text = String::new();
    stream.read_to_string(&mut text).await?;
    Ok(text)
}

/// Unused addresses on loopback.
fn addresses() -> Result<Vec<String>> {
    let ports: Vec<TcpListener> = (0..NODES)
        .map(|_| TcpListener::bind("127.0.0.1:0"))
        .collect::<Result<_, _>>()?;
    ports
        .iter()
        .map(|port| Ok(port.local_addr()?.to_string()))
        .collect()
}
