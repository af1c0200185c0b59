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

use super::delay::{Carried, Delays};
use super::system::{run, run_at_the_end, tool};

/// The port of a node's client API, with namespaces.
const API_PORT: u16 = 7_400;
/// The port for peers, with namespaces.
const PEER_PORT: u16 = 7_401;

/// The directory in which `ip netns` keeps the named namespaces.
const ENTRANCES: &str = "/run/netns";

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
pub(crate) async fn can_cut(kind: NetworkKind) -> bool {
    kind != NetworkKind::Loopback && Namespaces::make(1).await.is_ok()
}

/// Whether packets between the nodes of such a network can also be delayed.
pub(crate) async fn can_delay(kind: NetworkKind) -> bool {
    if kind == NetworkKind::Loopback {
        return false;
    }
    let Ok(network) = Namespaces::make(1).await.map(Network::Namespaces) else {
        return false;
    };
    let (at, from) = (1, 1);
    let way = Way {
        at,
        from,
        takes: Duration::ZERO,
    };
    match network.hold_up("probe", &[way]).await {
        Ok(delays) => network.hurry("probe", delays).await.is_ok(),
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
    pub(crate) async fn make(kind: NetworkKind, count: usize) -> Result<Self> {
        match kind {
            NetworkKind::Loopback => Self::loopback(count),
            NetworkKind::Namespaces => Namespaces::make(count).await.map(Self::Namespaces),
            NetworkKind::Auto => match Namespaces::make(count).await {
                Ok(namespaces) => Ok(Self::Namespaces(namespaces)),
                Err(error) => {
                    eprintln!("network namespaces are unavailable, skipping partitions and packet loss: {error:#}");
                    Self::loopback(count)
                }
            },
        }
    }

    fn loopback(count: usize) -> Result<Self> {
        // Keeps all ports bound until all are chosen, so that no port is chosen twice.
        let mut held = Vec::new();
        for _ in 0..2 * count {
            held.push(TcpListener::bind("127.0.0.1:0").context("no free port on loopback")?);
        }
        let mut ports = Vec::new();
        for pair in held.chunks_exact(2) {
            ports.push((pair[0].local_addr()?.port(), pair[1].local_addr()?.port()));
        }
        Ok(Self::Loopback { ports })
    }

    /// Whether packets between nodes can be dropped.
    pub(crate) fn can_cut(&self) -> bool {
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
                let words = ["ip", "netns", "exec", &namespaces.namespace(number)];
                words.map(str::to_owned).to_vec()
            }
        }
    }

    /// Drops packets until [`Network::mend`] is called with the same arguments.
    pub(crate) async fn cut(&self, name: &str, cuts: &[Cut]) -> Result<()> {
        let Self::Namespaces(namespaces) = self else {
            bail!("cannot drop packets on loopback");
        };
        for cut in cuts {
            namespaces.drop_packets(name, cut).await?;
        }
        Ok(())
    }

    /// Removes the rules that [`Network::cut`] created under this name. Returns how many packets they dropped.
    pub(crate) async fn mend(&self, name: &str, cuts: &[Cut]) -> Result<u64> {
        let Self::Namespaces(namespaces) = self else {
            return Ok(0);
        };
        let mut at: Vec<usize> = cuts.iter().map(|cut| cut.at).collect();
        at.sort_unstable();
        at.dedup();
        let mut dropped = 0;
        for number in at {
            dropped += namespaces.let_through(name, number).await?;
        }
        Ok(dropped)
    }

    /// Delays packets until [`Network::hurry`] is called with the returned value.
    pub(crate) async fn hold_up(&self, name: &str, ways: &[Way]) -> Result<Delays> {
        let Self::Namespaces(namespaces) = self else {
            bail!("cannot delay packets on loopback");
        };
        let mut by_node: BTreeMap<usize, BTreeMap<u16, Duration>> = BTreeMap::new();
        for way in ways {
            let queue = u16::try_from(way.from).context("node number is too large for a queue number")?;
            by_node.entry(way.at).or_default().insert(queue, way.takes);
        }
        let mut delays = Delays::default();
        for (at, ways) in by_node {
            let senders: Vec<u16> = ways.keys().copied().collect();
            delays.add(at, &namespaces.entrance(at), ways)?;
            for sender in senders {
                namespaces.queue_packets(name, at, sender).await?;
            }
        }
        Ok(delays)
    }

    /// Stops the delays that [`Network::hold_up`] created under this name. Returns how many packets were delayed.
    pub(crate) async fn hurry(&self, name: &str, delays: Delays) -> Result<Carried> {
        if let Self::Namespaces(namespaces) = self {
            // First stops queueing new packets, then releases the queued ones.
            for at in delays.nodes() {
                namespaces.let_through(name, at).await?;
            }
        }
        delays.end()
    }
}

/// A delay for packets from one node to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Way {
    /// The receiving node.
    pub(crate) at: usize,
    /// The sending node.
    pub(crate) from: usize,
    /// The delay in this direction.
    pub(crate) takes: Duration,
}

/// A rule that drops packets from one node to another.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Cut {
    /// The receiving node.
    pub(crate) at: usize,
    /// The sending node.
    pub(crate) from: usize,
    /// The fraction of packets that are dropped, from 0 to 1.
    pub(crate) share: f64,
}

impl Namespaces {
    async fn make(count: usize) -> Result<Self> {
        for program in ["ip", "iptables"] {
            if tool(program).is_none() {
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
        let (hub, own) = (network.hub(), format!("{}.1/24", network.subnet));
        run("ip", &["netns", "add", &hub]).await?;
        run("ip", &["-n", &hub, "link", "add", BRIDGE, "type", "bridge"]).await?;
        run("ip", &["-n", &hub, "link", "set", BRIDGE, "up"]).await?;
        let cable = [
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
        run("ip", &cable).await?;
        run(
            "ip",
            &["-n", &hub, "link", "set", "clients", "master", BRIDGE, "up"],
        )
        .await?;
        run("ip", &["addr", "add", &own, "dev", &network.tag]).await?;
        run("ip", &["link", "set", &network.tag, "up"]).await?;
        for number in 1..=count {
            network.connect(number).await?;
        }
        Ok(network)
    }

    async fn connect(&self, number: usize) -> Result<()> {
        let (space, hub, outer) = (self.namespace(number), self.hub(), format!("node{number}"));
        let address = format!("{}/24", self.address(number));
        run("ip", &["netns", "add", &space]).await?;
        let cable = [
            "-n", &hub, "link", "add", &outer, "type", "veth", "peer", "name", "eth0", "netns", &space,
        ];
        run("ip", &cable).await?;
        run("ip", &["-n", &hub, "link", "set", &outer, "master", BRIDGE, "up"]).await?;
        run("ip", &["-n", &space, "addr", "add", &address, "dev", "eth0"]).await?;
        run("ip", &["-n", &space, "link", "set", "eth0", "up"]).await?;
        run("ip", &["-n", &space, "link", "set", "lo", "up"]).await?;
        self.iptables(number, &["-L", "INPUT", "-n"]).await.map(|_| ())
    }

    fn namespace(&self, number: usize) -> String {
        format!("{}-n{number}", self.tag)
    }

    /// The file through which a thread enters the namespace of a node.
    fn entrance(&self, number: usize) -> PathBuf {
        Path::new(ENTRANCES).join(self.namespace(number))
    }

    /// The name of the bridge's namespace.
    fn hub(&self) -> String {
        format!("{}-hub", self.tag)
    }

    fn address(&self, number: usize) -> String {
        format!("{}.{}", self.subnet, 10 + number)
    }

    async fn iptables(&self, number: usize, arguments: &[&str]) -> Result<String> {
        let space = self.namespace(number);
        let mut words = vec!["netns", "exec", &space, "iptables", "-w"];
        words.extend(arguments);
        run("ip", &words).await
    }

    async fn drop_packets(&self, chain: &str, cut: &Cut) -> Result<()> {
        let sender = self.address(cut.from);
        let share = format!("{:.3}", cut.share);
        self.begin_chain(cut.at, chain).await?;
        let mut rule = vec!["-A", chain, "-s", &sender];
        if cut.share < 1.0 {
            rule.extend(["-m", "statistic", "--mode", "random", "--probability", &share]);
        }
        rule.extend(["-j", "DROP"]);
        self.iptables(cut.at, &rule).await.map(|_| ())
    }

    async fn queue_packets(&self, chain: &str, at: usize, queue: u16) -> Result<()> {
        let (sender, queue) = (self.address(queue.into()), queue.to_string());
        self.begin_chain(at, chain).await?;
        let rule = ["-A", chain, "-s", &sender, "-j", "NFQUEUE", "--queue-num", &queue];
        self.iptables(at, &rule).await.map(|_| ())
    }

    /// Creates an iptables chain for all incoming packets, unless it exists.
    async fn begin_chain(&self, at: usize, chain: &str) -> Result<()> {
        if self.iptables(at, &["-N", chain]).await.is_ok() {
            self.iptables(at, &["-I", "INPUT", "-j", chain]).await?;
        }
        Ok(())
    }

    async fn let_through(&self, chain: &str, number: usize) -> Result<u64> {
        let listed = self.iptables(number, &["-L", chain, "-n", "-v", "-x"]).await?;
        self.iptables(number, &["-D", "INPUT", "-j", chain]).await?;
        self.iptables(number, &["-F", chain]).await?;
        self.iptables(number, &["-X", chain]).await?;
        Ok(dropped_packets(&listed))
    }

    fn clear(&self) {
        // Deletes the veth pair explicitly. The kernel frees a namespace's devices asynchronously, and the next fleet may need
        // the name before then.
        run_at_the_end("ip", &["link", "del", &self.tag]);
        for number in 1..=self.count {
            run_at_the_end("ip", &["netns", "del", &self.namespace(number)]);
        }
        run_at_the_end("ip", &["netns", "del", &self.hub()]);
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        self.clear();
    }
}

/// The number of packets that a chain's rules dropped, from the output of `iptables -L -v -x`: two header lines, then one line
/// for each rule that begins with its packet count.
fn dropped_packets(listed: &str) -> u64 {
    let packets = listed
        .lines()
        .skip(2)
        .filter_map(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    packets.sum()
}

#[cfg(test)]
mod tests;
