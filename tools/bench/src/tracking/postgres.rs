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

use crate::serving::peers::Peer;

/// Where Debian installs the binaries of each release.
const RELEASES: &str = "/usr/lib/postgresql";
/// The user to switch to when running as root, which PostgreSQL does not allow.
const USER: &str = "postgres";

/// The server.
pub(super) struct Postgres {
    server: Peer,
    _folder: TempDir,
}

impl Postgres {
    /// Starts a server with an empty database. Prints a notice and returns `None` if PostgreSQL is not installed.
    pub(super) async fn start() -> Result<Option<Self>> {
        let Some(programs) = programs() else {
            println!("PostgreSQL is not installed, so MLflow's server is measured with SQLite only");
            return Ok(None);
        };
        // Not under the benchmark directory, which only its owner can access.
        let folder = tempfile::tempdir()?;
        let owner = owner().await?;
        if let Some((user, group)) = owner {
            chown(folder.path(), Some(user), Some(group))?;
        }
        let program = |name: &str| {
            let mut command = Command::new(programs.join(name));
            if let Some((user, group)) = owner {
                command.uid(user).gid(group);
            }
            command.current_dir(folder.path());
            command
        };
        let data = folder.path().join("data");
        let made = program("initdb")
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
        let said = String::from_utf8_lossy(&made.stderr);
        ensure!(
            made.status.success(),
            "initdb failed: {said}"
        );
        let port = free_port()?;
        let mut command = program("postgres");
        command
            .args(["-h", "127.0.0.1", "-p", &port.to_string(), "-k"])
            .arg(folder.path())
            .arg("-D")
            .arg(&data);
        let mut server = Peer::spawn(command, folder.path(), port)?;
        let address = server.address.clone();
        server
            .comes_up(async || Ok(TcpStream::connect(&address).await.map(drop)?))
            .await?;
        Ok(Some(Self {
            server,
            _folder: folder,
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
fn programs() -> Option<PathBuf> {
    let releases = std::fs::read_dir(RELEASES).ok()?.filter_map(Result::ok);
    let number = |path: &Path| path.file_name()?.to_str()?.parse::<u32>().ok();
    let newest = releases
        .map(|release| release.path())
        .max_by_key(|path| number(path))?;
    let programs = newest.join("bin");
    programs.join("postgres").exists().then_some(programs)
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
