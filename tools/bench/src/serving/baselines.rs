//! The server processes with which Covey is compared. `deploy/prerequisites.sh --bench` installs them. MLServer runs inference in
//! process and without metrics, which is its fastest setting.
//!
//! Invariant: dropping a server kills its process.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use covey_demo::free_port;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use super::target::{BY_INPUTS, Call, Target};

/// Timeout for a server's first response. Python reads many files on first start.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);
/// Time limit for a server to stop after SIGTERM; then it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two attempts to reach a starting server.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Finds a baseline system's `bin` directory. Prints a notice and returns `None` if it is not installed.
pub(crate) fn find_bin_dir(name: &str) -> Option<PathBuf> {
    let cache = std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from);
    let cache = cache.or_else(|| Some(PathBuf::from(std::env::var_os("HOME")?).join(".cache")))?;
    let bin_dir = cache.join("covey/peers").join(name).join("bin");
    if bin_dir.join("python").exists() {
        return Some(bin_dir);
    }
    println!(
        "{name} is not installed, so Covey is not compared with it; `deploy/prerequisites.sh --bench` installs it"
    );
    None
}

/// A running server.
pub(crate) struct BaselineServer {
    /// The listen address.
    pub address: String,
    child: Child,
}

impl BaselineServer {
    /// Starts MLServer with the LightGBM model at this path.
    pub(super) async fn mlserver(bin_dir: &Path, root: &Path, model: &Path) -> Result<Self> {
        let directory = root.join("mlserver");
        std::fs::create_dir_all(&directory)?;
        std::fs::copy(model, directory.join("model.txt"))?;
        let port = free_port()?;
        let settings = json!({
            "host": "127.0.0.1",
            "grpc_port": port,
            "http_port": free_port()?,
            "metrics_endpoint": null,
            "parallel_workers": 0,
            "debug": false,
        });
        let model = json!({
            "name": BY_INPUTS,
            "implementation": "mlserver_lightgbm.LightGBMModel",
            "parameters": {"uri": "./model.txt"},
        });
        std::fs::write(directory.join("settings.json"), settings.to_string())?;
        std::fs::write(directory.join("model-settings.json"), model.to_string())?;
        let mut command = Command::new(bin_dir.join("mlserver"));
        // Extra threads only add overhead for a single row.
        command.arg("start").arg(&directory).env("OMP_NUM_THREADS", "1");
        let mut server = Self::spawn(command, &directory, port)?;
        let target = server.target(Call::Inputs)?;
        server
            .wait_until_ready(async || target.connect().await?.query(0).await.map(drop))
            .await?;
        Ok(server)
    }

    /// Starts an empty Redis, without persistence unless `options` enable it. Prints a notice and returns `None` if it is not installed.
    pub(crate) async fn redis(directory: &Path, options: &[&str]) -> Result<Option<Self>> {
        let version = Command::new("redis-server").arg("--version").output().await;
        if version.is_err() {
            println!(
                "redis-server is not installed, so Covey is not compared with Redis or Feast; `deploy/prerequisites.sh --bench` installs it"
            );
            return Ok(None);
        }
        std::fs::create_dir_all(directory)?;
        let port = free_port()?;
        let mut command = Command::new("redis-server");
        command.args(["--bind", "127.0.0.1", "--port", &port.to_string(), "--save", ""]);
        command.arg("--dir").arg(directory).args(options);
        let mut server = Self::spawn(command, directory, port)?;
        let address = server.address.clone();
        server
            .wait_until_ready(async || Ok(TcpStream::connect(&address).await.map(drop)?))
            .await?;
        Ok(Some(server))
    }

    pub(crate) fn spawn(mut command: Command, directory: &Path, port: u16) -> Result<Self> {
        let log = File::create(directory.join("log"))?;
        command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let child = command.kill_on_drop(true).spawn();
        Ok(Self {
            address: format!("127.0.0.1:{port}"),
            child: child.with_context(|| format!("cannot start the server in {}", directory.display()))?,
        })
    }

    /// Waits until the readiness probe succeeds.
    pub(crate) async fn wait_until_ready(&mut self, probe: impl AsyncFn() -> Result<()>) -> Result<()> {
        let started = Instant::now();
        while let Err(error) = probe().await {
            if let Some(status) = self.child.try_wait()? {
                bail!("a server exited with {status} before it was ready");
            }
            if started.elapsed() > STARTUP_TIMEOUT {
                return Err(error.context(format!("a server was not ready within {STARTUP_TIMEOUT:?}")));
            }
            // sleep: the process is starting; polling more often would not speed it up.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Stops the process. Its data is disposable.
    pub(crate) async fn stop(mut self) -> Result<()> {
        let id = self.id()?.to_string();
        Command::new("kill").args(["-TERM", &id]).status().await?;
        if tokio::time::timeout(STOP_TIMEOUT, self.child.wait())
            .await
            .is_err()
        {
            self.child.kill().await?;
        }
        Ok(())
    }

    /// The process id.
    pub(crate) fn id(&self) -> Result<u32> {
        self.child.id().context("a server exited unexpectedly")
    }

    /// The server as a target of this call.
    pub(super) fn target(&self, call: Call) -> Result<Target> {
        Ok(Target {
            call,
            inference: self.address.clone(),
            processes: vec![self.id()?],
        })
    }
}
