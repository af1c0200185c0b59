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
use covey_state::jobs::custom_job::{Network, Program};
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::time::timeout;

use super::workdir::WorkDir;
use super::{container, guard};

/// A container's working directory. It is in memory, so that a container cannot fill the node's disk.
const CONTAINER_WORKDIR: &str = "/tmp";
/// The file for the cluster's CA certificate. Submitted files cannot have this name.
const CA_FILE: &str = ".covey-ca.crt";
/// The maximum length of the guard's exit report.
const EXIT_REPORT_BYTES_MAX: u64 = 1_000;
/// How long the guard may take to end its process.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);
/// The operation name in error messages.
const STARTING: &str = "starting the program";

/// The endpoint and credentials with which a job reaches the cluster.
pub struct JobConnection {
    /// The address of this node for clients.
    pub url: String,
    /// The secret of the job's token.
    pub secret: Secret,
    /// The cluster's CA certificate, or `None` without TLS.
    pub ca_certificate: Option<Bytes>,
    /// The job's project, unless it is the default one.
    pub project: Option<String>,
}

/// A running job process.
pub struct JobProcess {
    guard: Child,
    /// Closing this stops the process.
    stdin: Option<ChildStdin>,
    _workdir: WorkDir,
}

/// Environment variables.
type Variables = BTreeMap<String, String>;

impl JobProcess {
    /// Starts a job in a new directory under `parent`. Returns the process and its output stream.
    pub async fn start(
        parent: &Path,
        program: &Program,
        connection: Option<&JobConnection>,
    ) -> Result<(Self, ChildStdout), Failure> {
        let workdir = WorkDir::new(parent).await?;
        let sources = program.files.iter();
        let mut files: Vec<_> = sources
            .map(|(name, text)| (name.as_str(), Bytes::from(text.clone())))
            .collect();
        files.extend(connection.and_then(|connection| Some((CA_FILE, connection.ca_certificate.clone()?))));
        for (name, content) in &files {
            workdir.add(name, content).await?;
        }
        let names: Vec<&str> = files.iter().map(|(name, _)| *name).collect();
        let failed = |error: io::Error| Failure::internal(STARTING, error);
        let mut guard = command(program, (&workdir, &names), connection)?
            .spawn()
            .map_err(failed)?;
        let stdin = guard.stdin.take();
        let output = guard.stdout.take();
        let process = Self {
            guard,
            stdin,
            _workdir: workdir,
        };
        Ok((process, output.expect("it was started with a pipe")))
    }

    /// Waits for the job to exit. The error describes an unsuccessful exit.
    pub async fn wait(&mut self) -> Result<(), String> {
        let mut report = Vec::new();
        if let Some(stderr) = self.guard.stderr.as_mut() {
            // An unreadable report counts as a failure.
            let _ = stderr.take(EXIT_REPORT_BYTES_MAX).read_to_end(&mut report).await;
        }
        match String::from_utf8_lossy(&report).trim() {
            report if report == ExitStatus::default().to_string() => Ok(()),
            "" => Err("it was terminated externally".to_owned()),
            report => Err(report.to_owned()),
        }
    }

    /// Stops the job if it is still running, and removes its directory.
    pub async fn stop(mut self) {
        drop(self.stdin.take());
        let _ = timeout(STOP_TIMEOUT, self.guard.wait()).await;
    }
}

/// Whether this node has a container engine.
pub fn has_container_engine() -> bool {
    container::find_engine().is_some()
}

/// The number of CPUs that a job gets on this node.
fn cpu_count(program: &Program) -> usize {
    let available = std::thread::available_parallelism().map_or(1, NonZero::get);
    available.min(program.resources.cpus as usize)
}

/// The guard's command line, which wraps the job's.
fn command(
    program: &Program,
    files: (&WorkDir, &[&str]),
    connection: Option<&JobConnection>,
) -> Result<Command, Failure> {
    let workdir = files.0.files();
    let binary = guard::own_binary().map_err(|error| Failure::internal(STARTING, error))?;
    let mut command = Command::new(binary);
    command.args([
        guard::SUBCOMMAND,
        "--memory",
        &program.resources.memory_bytes.to_string(),
    ]);
    command.args(["--processors", &cpu_count(program).to_string()]);
    if let Some(image) = &program.image {
        let (engine, name) = container::register(files.0.home(), STARTING)?;
        let inherited = connection
            .map(|connection| connection.variables(Path::new(CONTAINER_WORKDIR)))
            .unwrap_or_default();
        command.args(["--container", &name, "--"]);
        command.args(container_command(
            (engine, &name),
            program,
            image,
            files,
            &inherited,
        ));
        command.envs(inherited);
    } else {
        command.arg("--").args(&program.command).env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command.env("HOME", workdir).env("TMPDIR", workdir);
        command.envs(variables(program));
        command.envs(
            connection
                .map(|connection| connection.variables(workdir))
                .unwrap_or_default(),
        );
    }
    command
        .current_dir(workdir)
        // Ctrl-C is for the node, which then closes the input.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok(command)
}

/// The command that runs a container. The values of `inherited` come from the environment of that command.
fn container_command(
    named: (&str, &str),
    program: &Program,
    image: &str,
    (workdir, files): (&WorkDir, &[&str]),
    inherited: &Variables,
) -> Vec<String> {
    let mut command = container::sandbox_command(named, program.resources.memory_bytes, CONTAINER_WORKDIR);
    let network = match program.network {
        Network::Host => "host",
        Network::None => "none",
    };
    command.extend(["--network", network, "--cpus", &cpu_count(program).to_string()].map(str::to_owned));
    for file in files {
        let mounted = format!(
            "{}:{CONTAINER_WORKDIR}/{file}:ro,z",
            workdir.files().join(file).display()
        );
        command.extend(["--volume".to_owned(), mounted]);
    }
    let own = variables(program)
        .into_iter()
        .filter(|(name, _)| !inherited.contains_key(name));
    let own = own.map(|(name, value)| format!("{name}={value}"));
    for variable in own.chain(inherited.keys().cloned()) {
        command.extend(["--env".to_owned(), variable]);
    }
    command.push(image.to_owned());
    command.extend(program.command.iter().cloned());
    command
}

/// The submitter's environment variables, on top of common defaults.
fn variables(program: &Program) -> Variables {
    let threads = cpu_count(program).to_string();
    let defaults = [
        ("LANG", "C.UTF-8"),
        ("PYTHONUNBUFFERED", "1"),
        ("OMP_NUM_THREADS", threads.as_str()),
    ];
    let defaults = defaults.map(|(name, value)| (name.to_owned(), value.to_owned()));
    defaults.into_iter().chain(program.environment.clone()).collect()
}

impl JobConnection {
    /// The variables for Covey and MLflow clients in a job with this working directory.
    fn variables(&self, workdir: &Path) -> Variables {
        let mut found = vec![
            (["COVEY_ENDPOINT", "MLFLOW_TRACKING_URI"], self.url.clone()),
            (["COVEY_TOKEN", "MLFLOW_TRACKING_TOKEN"], self.secret.reveal()),
        ];
        if self.ca_certificate.is_some() {
            let file = workdir.join(CA_FILE).display().to_string();
            found.push((["COVEY_CA", "MLFLOW_TRACKING_SERVER_CERT_PATH"], file));
        }
        let both = |(names, value): ([&str; 2], String)| names.map(|name| (name.to_owned(), value.clone()));
        let project = self
            .project
            .clone()
            .map(|name| ("COVEY_PROJECT".to_owned(), name));
        found.into_iter().flat_map(both).chain(project).collect()
    }
}

#[cfg(test)]
mod tests {
    use covey_state::jobs::custom_job::Resources;

    use super::*;

    #[tokio::test]
    async fn container_is_sandboxed_and_its_token_is_not_on_the_command_line() {
        let parent = tempfile::tempdir().unwrap();
        let workdir = WorkDir::new(parent.path()).await.unwrap();
        let program = Program {
            command: vec!["train.py".to_owned()],
            image: Some("train:1".to_owned()),
            environment: [("DEPTH".to_owned(), "3".to_owned())].into(),
            files: BTreeMap::new(),
            resources: Resources::DEFAULT,
            network: Network::None,
            role: "scientist".to_owned(),
            project: None,
        };
        let connection = JobConnection {
            url: "https://covey-1:7400".to_owned(),
            secret: Secret::new([7; 32]),
            ca_certificate: None,
            project: Some("risk".to_owned()),
        };
        let inherited = connection.variables(Path::new(CONTAINER_WORKDIR));
        assert_eq!(inherited["COVEY_PROJECT"], "risk");
        let files = (&workdir, &["train.py"][..]);
        let line = container_command(("docker", "covey-1"), &program, "train:1", files, &inherited).join(" ");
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
            line.ends_with(" train:1 train.py") && !line.contains(&connection.secret.reveal()),
            "{line}"
        );
    }
}
