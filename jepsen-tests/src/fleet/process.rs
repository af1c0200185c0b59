//! One node: its process, its disk and its log.

use std::fs::File;
use std::os::unix::process::ExitStatusExt;
use std::path::PathBuf;
use std::process::Stdio;

use anyhow::{Context, Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use tokio::process::{Child, Command};

use super::{Disk, FleetConfig, Network, clocks, log_path};
use crate::bug::PlantedBug;

/// The log filter of the nodes.
const LOG_FILTER: &str = "info,openraft=warn";

/// A node, running or not.
pub(crate) struct Process {
    number: usize,
    covey: PathBuf,
    prefix: Vec<String>,
    api: String,
    peer: String,
    insecure: bool,
    snapshot_every: u64,
    lease_reads: bool,
    bug: Option<PlantedBug>,
    log: PathBuf,
    /// The directory with the clock files; `None` if the node uses the machine's clock.
    clocks: Option<PathBuf>,
    pub(crate) disk: Disk,
    child: Option<Child>,
}

impl Process {
    /// A node that has not been started.
    pub(crate) fn plan(config: &FleetConfig, network: &Network, number: usize) -> Self {
        let directory = &config.directory;
        Self {
            number,
            covey: config.covey.clone(),
            prefix: network.prefix(number),
            api: network.api_address(number),
            peer: network.peer_address(number),
            insecure: network.can_partition(),
            snapshot_every: config.snapshot_every,
            lease_reads: config.lease_reads,
            bug: config.bug,
            log: log_path(directory, number),
            clocks: config.clocks.then(|| directory.clone()),
            disk: Disk::plan(config.disk, directory.join(format!("node-{number}"))),
            child: None,
        }
    }

    /// Initialises a cluster with this node as its first member.
    pub(crate) async fn init(&self, config: &FleetConfig) -> Result<()> {
        self.disk.create().await?;
        let groups = config.groups.to_string();
        let output = self
            .command("init")
            .args([
                "--name",
                "jepsen",
                "--groups",
                &groups,
                "--replication-factor",
                "3",
            ])
            .output()
            .await
            .with_context(|| format!("cannot run {}", self.covey.display()))?;
        if !output.status.success() {
            bail!("`covey init`: {}", String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
    }

    /// Starts the process. With `join`, it joins the cluster through the node at that address, unless it already belongs to a
    /// cluster.
    pub(crate) async fn start(&mut self, join: Option<&str>) -> Result<()> {
        self.disk.create().await?;
        let log = File::options().create(true).append(true).open(&self.log);
        let log = log.with_context(|| format!("cannot write {}", self.log.display()))?;
        let mut command = self.command("start");
        command.args(["--snapshot-every", &self.snapshot_every.to_string()]);
        if self.lease_reads {
            command.arg("--lease-reads");
        }
        if let Some(address) = join {
            command.args(["--join", address]);
        }
        command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        self.child = Some(command.spawn().context("cannot start a node")?);
        Ok(())
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut prefix = self.prefix.iter();
        let mut command = match prefix.next() {
            Some(program) => {
                let mut command = Command::new(program);
                command.args(prefix).arg(&self.covey);
                command
            }
            None => Command::new(&self.covey),
        };
        command.arg(subcommand).arg("--data-dir").arg(self.disk.data());
        command.stdin(Stdio::null());
        if subcommand == "start" {
            command
                .args(["--api-listen", &self.api, "--peer-listen", &self.peer])
                .args(["--log-filter", LOG_FILTER])
                .args(self.insecure.then_some("--insecure"));
        }
        if let Some(bug) = self.bug {
            command.env(PlantedBug::VARIABLE, bug.name());
        }
        if let Some(directory) = &self.clocks {
            clocks::apply_faketime(&mut command, directory, self.number);
        }
        command
    }

    /// The process id, if the process is running.
    pub(crate) fn id(&self) -> Option<u32> {
        self.child.as_ref()?.id()
    }

    /// Whether the process was started and has not exited.
    pub(crate) fn is_running(&mut self) -> bool {
        self.child
            .as_mut()
            .is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// Kills the process with SIGKILL. Returns the signal that actually ended it.
    pub(crate) async fn kill(&mut self) -> Option<i32> {
        let mut child = self.child.take()?;
        // A process that has already ended cannot be killed; its exit status shows that.
        drop(child.start_kill());
        child.wait().await.ok()?.signal()
    }

    /// Suspends the process.
    pub(crate) fn pause(&self) -> Result<()> {
        self.signal(Signal::STOP)
    }

    pub(crate) fn resume(&self) -> Result<()> {
        self.signal(Signal::CONT)
    }

    fn signal(&self, signal: Signal) -> Result<()> {
        let id = self.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let id = id.with_context(|| format!("node {} is not running", self.number))?;
        kill_process(id, signal).with_context(|| format!("cannot signal node {}", self.number))
    }

    /// Whether the kernel reports the process as stopped.
    pub(crate) fn is_paused(&self) -> bool {
        let stat = self
            .id()
            .map(|id| std::fs::read_to_string(format!("/proc/{id}/stat")));
        // The format is `pid (name) state ...`; the name may contain spaces and parentheses.
        stat.and_then(Result::ok)
            .and_then(|stat| stat.rsplit_once(") ").map(|(_, rest)| rest.starts_with('T')))
            .unwrap_or(false)
    }

    /// The content of the node's log.
    pub(crate) fn log(&self) -> String {
        let bytes = std::fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }
}
