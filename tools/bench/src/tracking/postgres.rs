//! A PostgreSQL server from the Debian package, with a database in a temporary directory.
//!
//! Invariant: the process is killed on drop.

use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use covey_demo::free_port;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::serving::baselines::BaselineServer;

/// Where Debian installs the binaries of each release.
const RELEASES: &str = "/usr/lib/postgresql";
/// The user to switch to when running as root, which PostgreSQL does not allow.
const USER: &str = "postgres";

/// The server.
pub(super) struct Postgres {
    server: BaselineServer,
    _directory: TempDir,
}

impl Postgres {
    /// Starts a server with an empty database. Prints a notice and returns `None` if PostgreSQL is not installed.
    pub(super) async fn start() -> Result<Option<Self>> {
        let Some(bin_dir) = find_bin_dir() else {
            println!("PostgreSQL is not installed, so MLflow's server is measured with SQLite only");
            return Ok(None);
        };
        // Not under the benchmark directory, which only its owner can access.
        let directory = tempfile::tempdir()?;
        let owner = owner().await?;
        if let Some((user, group)) = owner {
            chown(directory.path(), Some(user), Some(group))?;
        }
        let pg_command = |name: &str| {
            let mut command = Command::new(bin_dir.join(name));
            if let Some((user, group)) = owner {
                command.uid(user).gid(group);
            }
            command.current_dir(directory.path());
            command
        };
        let data = directory.path().join("data");
        let output = pg_command("initdb")
            .args([
                "--username",
                "mlflow",
                "--auth",
                "trust",
                "--encoding",
                "UTF8",
                "--pgdata",
            ])
            .arg(&data)
            .output()
            .await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "initdb failed: {stderr}");
        let port = free_port()?;
        let mut command = pg_command("postgres");
        command
            .args(["-h", "127.0.0.1", "-p", &port.to_string(), "-k"])
            .arg(directory.path())
            .arg("-D")
            .arg(&data);
        let mut server = BaselineServer::spawn(command, directory.path(), port)?;
        let address = server.address.clone();
        server
            .wait_until_ready(async || Ok(TcpStream::connect(&address).await.map(drop)?))
            .await?;
        Ok(Some(Self {
            server,
            _directory: directory,
        }))
    }

    /// The database URI for MLflow, using the driver installed with it.
    pub(super) fn database(&self) -> String {
        format!("postgresql+psycopg2://mlflow@{}/postgres", self.server.address)
    }

    /// Stops the server.
    pub(super) async fn stop(self) -> Result<()> {
        self.server.stop().await
    }
}

/// The `bin` directory of the newest release.
fn find_bin_dir() -> Option<PathBuf> {
    let releases = std::fs::read_dir(RELEASES).ok()?.filter_map(Result::ok);
    let number = |path: &Path| path.file_name()?.to_str()?.parse::<u32>().ok();
    let newest = releases
        .map(|release| release.path())
        .max_by_key(|path| number(path))?;
    let bin_dir = newest.join("bin");
    bin_dir.join("postgres").exists().then_some(bin_dir)
}

/// The server's UID and GID, if they differ from this process's.
async fn owner() -> Result<Option<(u32, u32)>> {
    let id = async |arguments: &[&str]| {
        let output = Command::new("id").args(arguments).output().await?;
        let number = String::from_utf8_lossy(&output.stdout).trim().parse::<u32>();
        number.with_context(|| format!("`id {}` returned no ID", arguments.join(" ")))
    };
    if id(&["-u"]).await? != 0 {
        return Ok(None);
    }
    Ok(Some((id(&["-u", USER]).await?, id(&["-g", USER]).await?)))
}
