//! The node processes of the demo. They run this binary on loopback, each with a separate data directory and two ports.
//!
//! Invariant: the process is killed on drop, unless [`NodeProcess::leave_running`] was called.

use std::collections::BTreeSet;
use std::fs::File;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use parking_lot::Mutex;
use tokio::process::{Child, Command};

/// Time limit for a node to stop after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);

/// One node of the demo.
pub struct NodeProcess {
    /// The node's number, from 1 in the order of creation.
    pub number: usize,
    dir: PathBuf,
    api_port: u16,
    peer_port: u16,
    /// The binary that the node runs.
    binary: PathBuf,
    /// Additional options for `covey start`.
    options: Vec<String>,
    child: Option<Child>,
}

impl NodeProcess {
    /// A node that is not running yet, with its data directory and its log file in `root`.
    pub fn new(root: &Path, number: usize) -> Result<Self> {
        let dir = root.join(format!("node-{number}"));
        covey_private::create_dir(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
        Ok(Self {
            number,
            dir,
            api_port: free_port()?,
            peer_port: free_port()?,
            binary: std::env::current_exe().unwrap_or_else(|_| PathBuf::from("covey")),
            options: Vec::new(),
            child: None,
        })
    }

    /// Overrides the node's binary, for example with an earlier release.
    pub fn set_binary(&mut self, binary: &Path) {
        self.binary = binary.to_owned();
    }

    /// Adds an option for `covey start`.
    pub fn add_args(&mut self, args: &[&str]) {
        self.options.extend(args.iter().map(|&arg| arg.to_owned()));
    }

    /// The data directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The endpoint for clients.
    pub fn endpoint(&self) -> String {
        format!("http://127.0.0.1:{}", self.api_port)
    }

    /// The address of the client API as `host:port`, for `--join`.
    pub fn address(&self) -> String {
        format!("127.0.0.1:{}", self.api_port)
    }

    pub fn peer_address(&self) -> String {
        format!("127.0.0.1:{}", self.peer_port)
    }

    /// The process id, if the node is running.
    pub fn process_id(&self) -> Option<u32> {
        self.child.as_ref().and_then(Child::id)
    }

    /// Initialises a new cluster with this name and number of data groups in the node's directory.
    pub async fn init(&self, name: &str, groups: u64) -> Result<()> {
        let output = self
            .command("init")
            .args(["--name", name, "--groups", &groups.to_string()])
            .stdin(Stdio::null())
            .output()
            .await?;
        if !output.status.success() {
            bail!(
                "`covey init` failed: {}",
                String::from_utf8_lossy(&output.stderr).trim()
            );
        }
        Ok(())
    }

    /// Starts the node. With `join`, it joins the cluster through the node at that address.
    pub fn start(&mut self, join: Option<&str>) -> Result<()> {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.dir.with_extension("log"))?;
        let mut command = self.command("start");
        command.args([
            "--api-listen",
            &self.address(),
            "--peer-listen",
            &self.peer_address(),
        ]);
        command.args(&self.options);
        if let Some(address) = join {
            command.args(["--join", address]);
        }
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        self.child = Some(command.spawn().context("cannot start a node")?);
        Ok(())
    }

    /// Kills the process with SIGKILL, so that it cannot clean up, as in a power failure.
    pub async fn kill(&mut self) -> Result<()> {
        if let Some(mut child) = self.child.take() {
            child.kill().await?;
        }
        Ok(())
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn stop(&mut self) -> Result<()> {
        let Some(mut child) = self.child.take() else {
            return Ok(());
        };
        if let Some(id) = child.id() {
            Command::new("kill")
                .args(["-TERM", &id.to_string()])
                .status()
                .await?;
        }
        if tokio::time::timeout(STOP_TIMEOUT, child.wait()).await.is_err() {
            child.kill().await?;
            bail!(
                "node {} did not stop within {STOP_TIMEOUT:?} and was killed",
                self.number
            );
        }
        Ok(())
    }

    /// Leaves the process running after this one exits.
    pub(crate) fn leave_running(mut self) {
        self.child = None;
    }

    fn command(&self, subcommand: &str) -> Command {
        let mut command = Command::new(&self.binary);
        command.arg(subcommand).arg("--data-dir").arg(&self.dir);
        command
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        if let Some(child) = &mut self.child {
            // An error means that the process has already exited.
            let _ = child.start_kill();
        }
    }
}

/// An unused port on loopback that no earlier call has returned. The system may offer a port again before the node that it was
/// meant for listens there.
pub fn free_port() -> Result<u16> {
    static ALLOCATED: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    loop {
        let listener = TcpListener::bind("127.0.0.1:0").context("no free port on loopback")?;
        let port = listener.local_addr()?.port();
        if ALLOCATED.lock().insert(port) {
            return Ok(port);
        }
    }
}
