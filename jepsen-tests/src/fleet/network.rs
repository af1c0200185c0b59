//! The network between the nodes: loopback, or a bridge with one network namespace for each node.
//!
//! With namespaces every node has its own IP address. So packets between two nodes can be dropped in one direction without
//! affecting clients, which connect from this machine through a veth pair to the bridge. The bridge has a namespace of its
//! own too, because firewall rules against forwarding, such as those of a Docker engine, would otherwise apply to it.

use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process;
use std::time::Duration;

use anyhow::{Context, Result, bail};

use super::delay::{DelayStats, Delays};
use super::system::{find_executable, run, run_cleanup};

/// The port of a node's client API, with namespaces.
const API_PORT: u16 = 7_400;
/// The port for peers, with namespaces.
const PEER_PORT: u16 = 7_401;

/// The directory in which `ip netns` keeps the named namespaces.
const NETNS_DIR: &str = "/run/netns";

/// The kind of network between nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum NetworkKind {
    /// Namespaces if they can be created, otherwise loopback
    Auto,
    /// One machine's loopback: no partitions, no loss
    Loopback,
    /// One network namespace for each node; needs root, `ip` and `iptables`
    Namespaces,
}

/// Whether this machine can create a network of this kind in which packets between nodes can be dropped.
pub(crate) async fn can_partition(kind: NetworkKind) -> bool {
    kind != NetworkKind::Loopback && Namespaces::create(1).await.is_ok()
}

/// Whether packets between the nodes of such a network can also be delayed.
pub(crate) async fn can_delay(kind: NetworkKind) -> bool {
    if kind == NetworkKind::Loopback {
        return false;
    }
    let Ok(network) = Namespaces::create(1).await.map(Network::Namespaces) else {
        return false;
    };
    let to = 1;
    let from = 1;
    let link = LinkDelay {
        to,
        from,
        delay: Duration::ZERO,
    };
    match network.add_delays("probe", &[link]).await {
        Ok(delays) => network.remove_delays("probe", delays).await.is_ok(),
        Err(_) => false,
    }
}

/// The network of a fleet.
pub(crate) enum Network {
    Loopback { ports: Vec<(u16, u16)> },
    Namespaces(Namespaces),
}

/// The bridge's name in its namespace.
const BRIDGE: &str = "bridge";

/// The namespace of the bridge and those of the nodes, with names derived from this process.
pub(crate) struct Namespaces {
    tag: String,
    subnet: String,
    count: usize,
}

impl Network {
    /// Creates the network for `count` nodes.
    pub(crate) async fn create(kind: NetworkKind, count: usize) -> Result<Self> {
        match kind {
            NetworkKind::Loopback => Self::loopback(count),
            NetworkKind::Namespaces => Namespaces::create(count).await.map(Self::Namespaces),
            NetworkKind::Auto => match Namespaces::create(count).await {
                Ok(namespaces) => Ok(Self::Namespaces(namespaces)),
                Err(error) => {
                    eprintln!(
                        "network namespaces are unavailable, skipping partitions and packet loss: {error:#}"
                    );
                    Self::loopback(count)
                }
            },
        }
    }

    fn loopback(count: usize) -> Result<Self> {
        // Keeps all ports bound until all are chosen, so that no port is chosen twice.
        let mut listeners = Vec::new();
        for _ in 0..2 * count {
            listeners.push(TcpListener::bind("127.0.0.1:0").context("no free port on loopback")?);
        }
        let mut ports = Vec::new();
        for pair in listeners.chunks_exact(2) {
            ports.push((pair[0].local_addr()?.port(), pair[1].local_addr()?.port()));
        }
        Ok(Self::Loopback { ports })
    }

    /// Whether packets between nodes can be dropped.
    pub(crate) fn can_partition(&self) -> bool {
        matches!(self, Self::Namespaces(_))
    }

    /// The name of the network kind: `loopback` or `namespaces`.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Loopback { .. } => "loopback",
            Self::Namespaces(_) => "namespaces",
        }
    }

    /// The address of a node's client API.
    pub(crate) fn api_address(&self, number: usize) -> String {
        match self {
            Self::Loopback { ports } => format!("127.0.0.1:{}", ports[number - 1].0),
            Self::Namespaces(namespaces) => format!("{}:{API_PORT}", namespaces.address(number)),
        }
    }

    /// The address of a node for its peers.
    pub(crate) fn peer_address(&self, number: usize) -> String {
        match self {
            Self::Loopback { ports } => format!("127.0.0.1:{}", ports[number - 1].1),
            Self::Namespaces(namespaces) => format!("{}:{PEER_PORT}", namespaces.address(number)),
        }
    }

    /// The command prefix that runs a program in the network namespace of a node; empty on loopback.
    pub(crate) fn prefix(&self, number: usize) -> Vec<String> {
        match self {
            Self::Loopback { .. } => Vec::new(),
            Self::Namespaces(namespaces) => {
                let args = ["ip", "netns", "exec", &namespaces.namespace(number)];
                args.map(str::to_owned).to_vec()
            }
        }
    }

    /// Drops packets until [`Network::heal`] is called with the same arguments.
    pub(crate) async fn partition(&self, name: &str, rules: &[DropRule]) -> Result<()> {
        let Self::Namespaces(namespaces) = self else {
            bail!("cannot drop packets on loopback");
        };
        for cut in rules {
            namespaces.drop_packets(name, cut).await?;
        }
        Ok(())
    }

    /// Removes the rules that [`Network::partition`] created under this name. Returns how many packets they dropped.
    pub(crate) async fn heal(&self, name: &str, rules: &[DropRule]) -> Result<u64> {
        let Self::Namespaces(namespaces) = self else {
            return Ok(0);
        };
        let mut receivers: Vec<usize> = rules.iter().map(|cut| cut.to).collect();
        receivers.sort_unstable();
        receivers.dedup();
        let mut dropped = 0;
        for number in receivers {
            dropped += namespaces.remove_chain(name, number).await?;
        }
        Ok(dropped)
    }

    /// Delays packets until [`Network::remove_delays`] is called with the returned value.
    pub(crate) async fn add_delays(&self, name: &str, links: &[LinkDelay]) -> Result<Delays> {
        let Self::Namespaces(namespaces) = self else {
            bail!("cannot delay packets on loopback");
        };
        let mut by_node: BTreeMap<usize, BTreeMap<u16, Duration>> = BTreeMap::new();
        for link in links {
            let queue = u16::try_from(link.from).context("node number is too large for a queue number")?;
            by_node.entry(link.to).or_default().insert(queue, link.delay);
        }
        let mut delays = Delays::default();
        for (to, links) in by_node {
            let senders: Vec<u16> = links.keys().copied().collect();
            delays.add(to, &namespaces.namespace_path(to), links)?;
            for sender in senders {
                namespaces.queue_packets(name, to, sender).await?;
            }
        }
        Ok(delays)
    }

    /// Stops the delays that [`Network::add_delays`] created under this name. Returns how many packets were delayed.
    pub(crate) async fn remove_delays(&self, name: &str, delays: Delays) -> Result<DelayStats> {
        if let Self::Namespaces(namespaces) = self {
            // First stops queueing new packets, then releases the queued ones.
            for to in delays.nodes() {
                namespaces.remove_chain(name, to).await?;
            }
        }
        delays.end()
    }
}

/// A delay for packets from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LinkDelay {
    /// The receiving node.
    pub(crate) to: usize,
    /// The sending node.
    pub(crate) from: usize,
    /// The delay in this direction.
    pub(crate) delay: Duration,
}

/// A rule that drops packets from one node to another.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct DropRule {
    /// The receiving node.
    pub(crate) to: usize,
    /// The sending node.
    pub(crate) from: usize,
    /// The fraction of packets that are dropped, from 0 to 1.
    pub(crate) probability: f64,
}

impl Namespaces {
    async fn create(count: usize) -> Result<Self> {
        for program in ["ip", "iptables"] {
            if find_executable(program).is_none() {
                bail!("`{program}` is not installed");
            }
        }
        let id = process::id();
        let network = Self {
            tag: format!("cj{}", id % 100_000),
            subnet: format!("10.{}.{}", 100 + (id >> 8) % 100, id & 0xff),
            count,
        };
        network.clear();
        // From here on, dropping `network` removes everything that was created.
        let hub = network.hub();
        let host_address = format!("{}.1/24", network.subnet);
        run("ip", &["netns", "add", &hub]).await?;
        run("ip", &["-n", &hub, "link", "add", BRIDGE, "type", "bridge"]).await?;
        run("ip", &["-n", &hub, "link", "set", BRIDGE, "up"]).await?;
        let veth = [
            "link",
            "add",
            &network.tag,
            "type",
            "veth",
            "peer",
            "name",
            "clients",
            "netns",
            &hub,
        ];
        run("ip", &veth).await?;
        run(
            "ip",
            &["-n", &hub, "link", "set", "clients", "master", BRIDGE, "up"],
        )
        .await?;
        run("ip", &["addr", "add", &host_address, "dev", &network.tag]).await?;
        run("ip", &["link", "set", &network.tag, "up"]).await?;
        for number in 1..=count {
            network.connect(number).await?;
        }
        Ok(network)
    }

    async fn connect(&self, number: usize) -> Result<()> {
        let namespace = self.namespace(number);
        let hub = self.hub();
        let outer = format!("node{number}");
        let address = format!("{}/24", self.address(number));
        run("ip", &["netns", "add", &namespace]).await?;
        let veth = [
            "-n", &hub, "link", "add", &outer, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
        ];
        run("ip", &veth).await?;
        run("ip", &["-n", &hub, "link", "set", &outer, "master", BRIDGE, "up"]).await?;
        run("ip", &["-n", &namespace, "addr", "add", &address, "dev", "eth0"]).await?;
        run("ip", &["-n", &namespace, "link", "set", "eth0", "up"]).await?;
        run("ip", &["-n", &namespace, "link", "set", "lo", "up"]).await?;
        self.iptables(number, &["-L", "INPUT", "-n"]).await.map(|_| ())
    }

    fn namespace(&self, number: usize) -> String {
        format!("{}-n{number}", self.tag)
    }

    /// The file through which a thread enters the namespace of a node.
    fn namespace_path(&self, number: usize) -> PathBuf {
        Path::new(NETNS_DIR).join(self.namespace(number))
    }

    /// The name of the bridge's namespace.
    fn hub(&self) -> String {
        format!("{}-hub", self.tag)
    }

    fn address(&self, number: usize) -> String {
        format!("{}.{}", self.subnet, 10 + number)
    }

    async fn iptables(&self, number: usize, arguments: &[&str]) -> Result<String> {
        let namespace = self.namespace(number);
        let mut args = vec!["netns", "exec", &namespace, "iptables", "-w"];
        args.extend(arguments);
        run("ip", &args).await
    }

    async fn drop_packets(&self, chain: &str, cut: &DropRule) -> Result<()> {
        let sender = self.address(cut.from);
        let probability = format!("{:.3}", cut.probability);
        self.ensure_chain(cut.to, chain).await?;
        let mut rule = vec!["-A", chain, "-s", &sender];
        if cut.probability < 1.0 {
            rule.extend([
                "-m",
                "statistic",
                "--mode",
                "random",
                "--probability",
                &probability,
            ]);
        }
        rule.extend(["-j", "DROP"]);
        self.iptables(cut.to, &rule).await.map(|_| ())
    }

    async fn queue_packets(&self, chain: &str, to: usize, queue: u16) -> Result<()> {
        let sender = self.address(queue.into());
        let queue = queue.to_string();
        self.ensure_chain(to, chain).await?;
        let rule = ["-A", chain, "-s", &sender, "-j", "NFQUEUE", "--queue-num", &queue];
        self.iptables(to, &rule).await.map(|_| ())
    }

    /// Creates an iptables chain for all incoming packets, unless it exists.
    async fn ensure_chain(&self, to: usize, chain: &str) -> Result<()> {
        if self.iptables(to, &["-N", chain]).await.is_ok() {
            self.iptables(to, &["-I", "INPUT", "-j", chain]).await?;
        }
        Ok(())
    }

    async fn remove_chain(&self, chain: &str, number: usize) -> Result<u64> {
        let listing = self.iptables(number, &["-L", chain, "-n", "-v", "-x"]).await?;
        self.iptables(number, &["-D", "INPUT", "-j", chain]).await?;
        self.iptables(number, &["-F", chain]).await?;
        self.iptables(number, &["-X", chain]).await?;
        Ok(dropped_packets(&listing))
    }

    fn clear(&self) {
        // Deletes the veth pair explicitly. The kernel frees a namespace's devices asynchronously, and the next fleet may need
        // the name before then.
        run_cleanup("ip", &["link", "del", &self.tag]);
        for number in 1..=self.count {
            run_cleanup("ip", &["netns", "del", &self.namespace(number)]);
        }
        run_cleanup("ip", &["netns", "del", &self.hub()]);
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The number of packets that a chain's rules dropped, from the output of `iptables -L -v -x`: two header lines, then one line
/// for each rule that begins with its packet count.
fn dropped_packets(listing: &str) -> u64 {
    let packets = listing
        .lines()
        .skip(2)
        .filter_map(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    packets.sum()
}

#[cfg(test)]
mod tests;
