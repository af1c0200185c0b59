//! A single-node cluster with one data group, whose clock is ahead by whole days.
//!
//! Invariant: the process is killed on drop.

use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use covey_demo::{Fleet, wait_until_settled};
use tokio::process::{Child, Command};

use crate::failover::load::declare;

/// Debian's path for libfaketime, relative to `/usr/lib/<architecture>`.
const FAKETIME: &str = "faketime/libfaketimeMT.so.1";
/// Time limit for the process to stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(60);

/// Whether the node's clock can be moved while the process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Clock {
    /// The process rereads the offset on every clock access, which adds a little overhead.
    Adjustable,
    /// The offset is fixed at startup.
    Fixed,
}

/// A node with a data directory and an adjustable clock; its process runs between `start` and `stop`.
pub(super) struct AgingNode {
    binary: PathBuf,
    directory: PathBuf,
    library: PathBuf,
    api: String,
    peer: String,
    child: Option<Child>,
}

impl AgingNode {
    /// Initializes a single-node cluster in a new directory without starting it.
    pub(super) async fn create(binary: &Path, directory: &Path) -> Result<Self> {
        let library = faketime();
        let node = Self {
            binary: binary.to_owned(),
            directory: directory.to_owned(),
            library: library.context("libfaketime is not installed; run `apt-get install libfaketime`")?,
            api: free_address()?,
            peer: free_address()?,
            child: None,
        };
        let mut init = node.command("init");
        init.args(["--groups", "1", "--replication-factor", "1"]);
        let output = init.output().await;
        let output = output.with_context(|| format!("cannot run {}", binary.display()))?;
        ensure!(
            output.status.success(),
            "`covey init`: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(node)
    }

    /// The endpoint for clients.
    pub(super) fn endpoint(&self) -> String {
        format!("http://{}", self.api)
    }

    /// Starts the node at the given age in days and declares the view that the writers use.
    pub(super) async fn start(&mut self, day: u32, clock: Clock) -> Result<()> {
        self.set_day(day)?;
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.directory.with_extension("log"))?;
        let mut command = self.command("start");
        command
            .args(["--api-listen", &self.api, "--peer-listen", &self.peer])
            .args(["--log-filter", "warn"])
            .env("LD_PRELOAD", &self.library)
            .env("FAKETIME_TIMESTAMP_FILE", self.clock_file())
            .env("FAKETIME_DONT_FAKE_MONOTONIC", "1")
            .env("NO_FAKE_STAT", "1");
        match clock {
            Clock::Adjustable => command.env("FAKETIME_NO_CACHE", "1"),
            Clock::Fixed => command.env("FAKETIME_CACHE_DURATION", "3600"),
        };
        command.stdout(log.try_clone()?).stderr(log).kill_on_drop(true);
        self.child = Some(command.spawn().context("cannot start the node")?);
        let fleet = self.fleet()?;
        wait_until_settled(&fleet, 1)
            .await
            .context("the node is not serving")?;
        declare(&fleet).await
    }

    /// Sets the node's clock offset in days.
    pub(super) fn set_day(&self, day: u32) -> Result<()> {
        // Replace the file atomically, so that the process never reads a partial write.
        let new = self.directory.with_extension("new");
        std::fs::write(&new, format!("+{}", u64::from(day) * 86_400))?;
        std::fs::rename(&new, self.clock_file()).context("cannot move the clock")
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub(super) async fn stop(&mut self) -> Result<()> {
        let mut child = self.child.take().context("the node is not running")?;
        let id = child.id().context("the node exited unexpectedly")?;
        let mut kill = Command::new("kill");
        let status = kill.args(["-TERM", &id.to_string()]).status().await?;
        ensure!(status.success(), "cannot send SIGTERM to the node");
        if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
            child.kill().await?;
            bail!("the node did not stop within {STOP_TIMEOUT:?}");
        }
        Ok(())
    }

    fn fleet(&self) -> Result<Fleet> {
        let fleet = Fleet::default();
        fleet.add(&self.endpoint())?;
        fleet.mark_up(&self.endpoint());
        Ok(fleet)
    }

    fn clock_file(&self) -> PathBuf {
        self.directory.with_extension("clock")
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command
            .arg(subcommand)
            .arg("--data-dir")
            .arg(&self.directory)
            .stdin(Stdio::null());
        command
    }
}

/// The path of libfaketime, if installed.
fn faketime() -> Option<PathBuf> {
    let architectures = std::fs::read_dir("/usr/lib").ok()?.filter_map(Result::ok);
    architectures
        .map(|architecture| architecture.path().join(FAKETIME))
        .find(|library| library.is_file())
}

/// An unused address on loopback.
fn free_address() -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").context("no free port on loopback")?;
    Ok(listener.local_addr()?.to_string())
}
