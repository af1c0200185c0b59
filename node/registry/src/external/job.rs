//! A custom job's process, which runs under a guard.
//!
//! Invariants: the token never appears on a command line. No submitter input reaches the container engine's environment. The
//! process is stopped when its [`JobProcess`] is dropped.

use std::collections::BTreeMap;
use std::io;
use std::num::NonZero;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use bytes::Bytes;
use covey_runtime::error::Failure;
use covey_state::access::Secret;
use covey_state::program::{Network, Program};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::folder::Folder;
use super::{container, guard};

/// A container's working directory. It is in memory, so that a container cannot fill the node's disk.
const IN_CONTAINER: &str = "/tmp";
/// The file for the cluster's CA certificate. Submitted files cannot have this name.
const AUTHORITY: &str = ".covey-ca.crt";
/// The maximum length of the guard's exit report.
const VERDICT_BYTES_MAX: u64 = 1_000;
/// How long the guard may take to end its process.
const STOP_LIMIT: Duration = Duration::from_secs(10);
/// The operation name in error messages.
const STARTING: &str = "starting the program";

/// The endpoint and credentials with which a job reaches the cluster.
pub struct Way {
    /// The address of this node for clients.
    pub url: String,
    /// The secret of the job's token.
    pub secret: Secret,
    /// The cluster's CA certificate, or `None` without TLS.
    pub authority: Option<Bytes>,
}

/// A running job process.
pub struct JobProcess {
    guard: Child,
    /// Closing this stops the process.
    life: Option<ChildStdin>,
    _folder: Folder,
}

/// Environment variables.
type Variables = BTreeMap<String, String>;

impl JobProcess {
    /// Starts a job in a new directory under `parent`. Returns the process and its output stream.
    pub async fn start(
        parent: &Path,
        program: &Program,
        way: Option<&Way>,
    ) -> Result<(Self, ChildStdout), Failure> {
        let folder = Folder::new(parent).await?;
        let texts = program.files.iter();
        let mut files: Vec<_> = texts
            .map(|(name, text)| (name.as_str(), Bytes::from(text.clone())))
            .collect();
        files.extend(way.and_then(|way| Some((AUTHORITY, way.authority.clone()?))));
        for (name, content) in &files {
            folder.add(name, content).await?;
        }
        let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
        let failed = |error: io::Error| Failure::internal(STARTING, error);
        let mut guard = command(program, (&folder, &names), way)?
            .spawn()
            .map_err(failed)?;
        let (life, output) = (guard.stdin.take(), guard.stdout.take());
        let process = Self {
            guard,
            life,
            _folder: folder,
        };
        Ok((process, output.expect("it was started with a pipe")))
    }

    /// Waits for the job to exit. The error describes an unsuccessful exit.
    pub async fn ended(&mut self) -> Result<(), String> {
        let mut said = Vec::new();
        if let Some(verdict) = self.guard.stderr.as_mut() {
            // An unreadable report counts as a failure.
            let _ = verdict.take(VERDICT_BYTES_MAX).read_to_end(&mut said).await;
        }
        match String::from_utf8_lossy(&said).trim() {
            said if said == ExitStatus::default().to_string() => Ok(()),
            "" => Err("it was terminated externally".to_owned()),
            said => Err(said.to_owned()),
        }
    }

    /// Stops the job if it is still running, and removes its directory.
    pub async fn stop(mut self) {
        drop(self.life.take());
        let _ = timeout(STOP_LIMIT, self.guard.wait()).await;
    }
}

/// Whether this node has a container engine.
pub fn has_container_engine() -> bool {
    container::program().is_some()
}

/// The number of CPUs that a job gets on this node.
fn processors(program: &Program) -> usize {
    let here = std::thread::available_parallelism().map_or(1, NonZero::get);
    here.min(program.resources.processors as usize)
}

/// The guard's command line, which wraps the job's.
fn command(program: &Program, files: (&Folder, &[&str]), way: Option<&Way>) -> Result<Command, Failure> {
    let folder = files.0.files();
    let binary = guard::own_binary().map_err(|error| Failure::internal(STARTING, error))?;
    let mut command = Command::new(binary);
    command.args([
        guard::VERB,
        "--memory",
        &program.resources.memory_bytes.to_string(),
    ]);
    command.args(["--processors", &processors(program).to_string()]);
    if let Some(image) = &program.image {
        let (engine, name) = container::note(files.0.home(), STARTING)?;
        let given = way
            .map(|way| way.variables(Path::new(IN_CONTAINER)))
            .unwrap_or_default();
        command.args(["--container", &name, "--"]);
        command.args(of_container((engine, &name), (program, image), files, &given));
        command.envs(given);
    } else {
        command.arg("--").args(&program.command).env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", folder).env("TMPDIR", folder);
        command.envs(variables(program));
        command.envs(way.map(|way| way.variables(folder)).unwrap_or_default());
    }
    command
        .current_dir(folder)
        // Ctrl-C is for the node, which then closes the input.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok(command)
}

/// The command that runs a container. The values of `given` come from the environment of that command.
fn of_container(
    named: (&str, &str),
    (program, image): (&Program, &str),
    (folder, files): (&Folder, &[&str]),
    given: &Variables,
) -> Vec<String> {
    let mut command = container::confined(named, program.resources.memory_bytes, IN_CONTAINER);
    let network = match program.network {
        Network::Host => "host",
        Network::None => "none",
    };
    command.extend(["--network", network, "--cpus", &processors(program).to_string()].map(str::to_owned));
    for file in files {
        let mounted = format!(
            "{}:{IN_CONTAINER}/{file}:ro,z",
            folder.files().join(file).display()
        );
        command.extend(["--volume".to_owned(), mounted]);
    }
    let own = variables(program)
        .into_iter()
        .filter(|(name, _)| !given.contains_key(name));
    let own = own.map(|(name, value)| format!("{name}={value}"));
    for variable in own.chain(given.keys().cloned()) {
        command.extend(["--env".to_owned(), variable]);
    }
    command.push(image.to_owned());
    command.extend(program.command.iter().cloned());
    command
}

/// The submitter's environment variables, on top of common defaults.
fn variables(program: &Program) -> Variables {
    let threads = processors(program).to_string();
    let usual = [
        ("LANG", "C.UTF-8"),
        ("PYTHONUNBUFFERED", "1"),
        ("OMP_NUM_THREADS", threads.as_str()),
    ];
    let usual = usual.map(|(name, value)| (name.to_owned(), value.to_owned()));
    usual.into_iter().chain(program.environment.clone()).collect()
}

impl Way {
    /// The variables for Covey and MLflow clients in a job with this working directory.
    fn variables(&self, folder: &Path) -> Variables {
        let mut found = vec![
            (["COVEY_ENDPOINT", "MLFLOW_TRACKING_URI"], self.url.clone()),
            (["COVEY_TOKEN", "MLFLOW_TRACKING_TOKEN"], self.secret.reveal()),
        ];
        if self.authority.is_some() {
            let file = folder.join(AUTHORITY).display().to_string();
            found.push((["COVEY_CA", "MLFLOW_TRACKING_SERVER_CERT_PATH"], file));
        }
        let both = |(names, value): ([&str; 2], String)| names.map(|name| (name.to_owned(), value.clone()));
        found.into_iter().flat_map(both).collect()
    }
}

#[cfg(test)]
mod tests {
    use covey_state::program::Resources;

    use super::*;

    #[tokio::test]
    async fn a_container_is_confined_and_its_token_stands_on_no_command_line() {
        let parent = tempfile::tempdir().unwrap();
        let folder = Folder::new(parent.path()).await.unwrap();
        let program = Program {
            command: vec!["train.py".to_owned()],
            image: Some("train:1".to_owned()),
            environment: [("DEPTH".to_owned(), "3".to_owned())].into(),
            files: BTreeMap::new(),
            resources: Resources::USUAL,
            network: Network::None,
            role: "scientist".to_owned(),
        };
        let way = Way {
            url: "https://covey-1:7400".to_owned(),
            secret: Secret::new([7; 32]),
            authority: None,
        };
        let given = way.variables(Path::new(IN_CONTAINER));
        let files = (&folder, &["train.py"][..]);
        let line = of_container(("docker", "covey-1"), (&program, "train:1"), files, &given).join(" ");
        for part in [
            "--network none --cpus 1",
            "--memory 2147483648",
            "--read-only --cap-drop=ALL",
            "train.py:/tmp/train.py:ro,z",
            "--env DEPTH=3",
            "--env MLFLOW_TRACKING_TOKEN ",
        ] {
            assert!(line.contains(part), "{part}: {line}");
        }
        assert!(
            line.ends_with(" train:1 train.py") && !line.contains(&way.secret.reveal()),
            "{line}"
        );
    }
}
