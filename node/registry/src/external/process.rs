//! The lifecycle of one external model process.
//!
//! Invariant: dropping a [`ModelProcess`] ends the process, because that closes the input of its guard.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use covey_proto::inference::ModelReadyRequest;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_runtime::byte_count::ByteCount;
use covey_runtime::error::Failure;
use tokio::net::TcpSocket;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::container::Container;
use super::description::{Description, Invocation, MEMORY, PORT, SOCKET};
use super::guard;
use super::output::Output;
use super::workdir::WorkDir;

/// The interval between readiness probes.
const READINESS_INTERVAL: Duration = Duration::from_millis(100);
/// The timeout of a readiness probe.
const READINESS_TIMEOUT: Duration = Duration::from_secs(2);
/// The interval and minimum timeout of liveness probes.
const LIVENESS_INTERVAL: Duration = Duration::from_secs(30);
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(120);
/// The retry delay when the process is overloaded.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long the guard may take to end its process.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// What to run, the same for every run.
#[derive(Debug)]
pub(super) struct Plan {
    /// The version's name in messages.
    pub(super) name: String,
    /// The name of the model in the process.
    pub(super) model: String,
    pub(super) description: Description,
    pub(super) invocation: Invocation,
    pub(super) workdir: WorkDir,
}

/// Where the process listens.
enum Address {
    Port {
        port: u16,
        /// Reserves the port until the process is ready.
        _reservation: Option<TcpSocket>,
    },
    Socket(PathBuf),
}

/// A process that has reported ready.
#[derive(Debug)]
pub(super) struct ModelProcess {
    guard: Child,
    /// Closing this stops the process.
    stdin: Option<ChildStdin>,
    output: Output,
    /// The connection to the process.
    pub(super) channel: Channel,
}

impl Plan {
    /// Converts an error status that the process has returned.
    pub(super) fn failure(&self, status: &Status) -> Failure {
        match status.code() {
            Code::InvalidArgument | Code::OutOfRange | Code::FailedPrecondition => {
                Failure::invalid("rows", format!("{}: {}", self.name, describe_status(status)))
            }
            Code::DeadlineExceeded => self.deadline_exceeded(),
            Code::Unavailable | Code::Cancelled => self.unavailable(describe_status(status)),
            Code::ResourceExhausted => Failure::Busy {
                what: self.name.clone(),
                retry_after: BUSY_RETRY_DELAY,
            },
            _ => Failure::internal(self.name.clone(), describe_status(status)),
        }
    }

    pub(super) fn unavailable(&self, reason: String) -> Failure {
        Failure::Unavailable {
            what: self.name.clone(),
            source: Some(reason.into()),
        }
    }

    pub(super) fn deadline_exceeded(&self) -> Failure {
        Failure::DeadlineExceeded {
            what: self.name.clone(),
        }
    }
}

impl ModelProcess {
    /// Starts the plan's process with this number, and waits until it is ready.
    pub(super) async fn start(plan: &Plan, number: usize) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::internal(format!("starting {}", plan.name), error);
        let address = Address::choose(plan, number).map_err(failed)?;
        let endpoint = Endpoint::from_shared(address.url());
        let endpoint = endpoint.map_err(|error| Failure::internal(plan.name.clone(), error))?;
        let mut guard = command(plan, &address)?.spawn().map_err(failed)?;
        let mut running = Self {
            stdin: guard.stdin.take(),
            output: Output::follow(&plan.name, &mut guard),
            guard,
            channel: endpoint.connect_lazy(),
        };
        match running.wait_until_ready(plan).await {
            Ok(()) => Ok(running),
            Err(failure) => {
                // Otherwise it would remove its successor's socket on exit.
                running.stop().await;
                Err(failure)
            }
        }
    }

    async fn wait_until_ready(&mut self, plan: &Plan) -> Result<(), Failure> {
        let mut client = GrpcInferenceServiceClient::new(self.channel.clone());
        let mut last_result = "it did not respond".to_owned();
        let poll = async {
            loop {
                let request = ModelReadyRequest {
                    name: plan.model.clone(),
                    version: String::new(),
                };
                last_result = match timeout(READINESS_TIMEOUT, client.model_ready(request)).await {
                    Ok(Ok(reply)) if reply.get_ref().ready => return,
                    Ok(Ok(_)) => format!("it reports that model `{}` is not ready", plan.model),
                    Ok(Err(status)) => describe_status(&status),
                    Err(_) => "it did not respond".to_owned(),
                };
                // sleep: the protocol only supports polling.
                tokio::time::sleep(READINESS_INTERVAL).await;
            }
        };
        let limit = plan.description.start_timeout();
        let reason = tokio::select! {
            probe = timeout(limit, poll) => match probe {
                Ok(()) => return Ok(()),
                Err(_) => None,
            },
            ended = wait_for_exit(&mut self.guard, &mut self.output) => Some(ended),
        };
        let image = &plan.description.image;
        let has_socket = plan.description.has_socket();
        let reason = reason.unwrap_or_else(|| {
            let hint = if image.is_some() && !has_socket {
                "; a container must listen on 0.0.0.0, not on 127.0.0.1"
            } else {
                ""
            };
            let limit = limit.as_secs_f64();
            format!("it was not ready within {limit} s: {last_result}{hint}")
        });
        let prefix = image.as_ref().map(|image| format!("image `{image}`: "));
        let reason = prefix.unwrap_or_default() + &reason;
        Err(Failure::internal(plan.name.clone(), reason))
    }

    /// Waits until the process exits or hangs, and returns the reason.
    pub(super) async fn wait_for_failure(&mut self, plan: &Plan) -> String {
        // A probe waits for the call that is running.
        let limit = LIVENESS_TIMEOUT.max(plan.description.call_timeout());
        let hang = wait_for_hang(self.channel.clone(), plan.model.clone(), limit);
        tokio::select! {
            reason = wait_for_exit(&mut self.guard, &mut self.output) => reason,
            () = hang => format!("it has not responded for {} s", limit.as_secs()),
        }
    }

    /// Ends the process.
    pub(super) async fn stop(self) {
        let Self { mut guard, stdin, .. } = self;
        drop(stdin);
        let _ = timeout(STOP_TIMEOUT, guard.wait()).await;
    }
}

/// Resolves when a liveness probe times out. An error response counts as alive.
async fn wait_for_hang(channel: Channel, model: String, limit: Duration) {
    let mut client = GrpcInferenceServiceClient::new(channel);
    loop {
        // sleep: the protocol only supports polling.
        tokio::time::sleep(LIVENESS_INTERVAL).await;
        let name = model.clone();
        let version = String::new();
        let probe = client.model_ready(ModelReadyRequest { name, version });
        if timeout(limit, probe).await.is_err() {
            return;
        }
    }
}

async fn wait_for_exit(guard: &mut Child, output: &mut Output) -> String {
    let how = match guard.wait().await {
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    // The guard's last line is the exit status.
    match output.tail().await {
        last if last.is_empty() => format!("its process has ended: {how}"),
        last => format!("its process has ended: {last}"),
    }
}

/// Describes an error status from the process.
pub(super) fn describe_status(status: &Status) -> String {
    match status.message() {
        "" => format!("it returned {:?}", status.code()),
        message => format!("it returned {:?}: {message}", status.code()),
    }
}

impl Address {
    fn choose(plan: &Plan, number: usize) -> io::Result<Self> {
        if plan.description.has_socket() {
            let path = plan.workdir.socket(number);
            return match std::fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(Self::Socket(path)),
            };
        }
        // Two gRPC servers on one port would silently share it, and one version would serve another's requests. Linux never
        // assigns a bound port as an ephemeral one, but lets a server with `SO_REUSEADDR` listen on it.
        let reservation = TcpSocket::new_v4()?;
        reservation.set_reuseaddr(true)?;
        reservation.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self::Port {
            port: reservation.local_addr()?.port(),
            _reservation: cfg!(target_os = "linux").then_some(reservation),
        })
    }

    fn port(&self) -> Option<u16> {
        match self {
            Self::Port { port, .. } => Some(*port),
            Self::Socket(_) => None,
        }
    }

    fn url(&self) -> String {
        match self {
            Self::Port { port, .. } => format!("http://127.0.0.1:{port}"),
            Self::Socket(path) => format!("unix://{}", path.display()),
        }
    }

    /// Substitutes the address for its placeholder.
    fn fill(&self, text: &str) -> String {
        match self {
            Self::Port { port, .. } => text.replace(PORT, &port.to_string()),
            Self::Socket(path) => text.replace(SOCKET, &path.display().to_string()),
        }
    }
}

/// The guard's command line, which wraps the model's.
fn command(plan: &Plan, address: &Address) -> Result<Command, Failure> {
    let mut command = guard_command(&plan.name, plan.description.memory(), &plan.workdir)?;
    if let Some(image) = &plan.description.image {
        // The container engine needs the node's environment. The container does not inherit it.
        let container = Container::new(plan, image, address.port())?;
        command
            .args(["--container", &container.name, "--"])
            .args(container.command);
    } else {
        invoke(&mut command, &plan.invocation, &plan.workdir, |text| {
            address.fill(text)
        });
    }
    Ok(command)
}

/// Runs a command with a model's default limits, and describes how it ended. Dropping the future stops it.
pub(crate) async fn run_to_end(
    name: &str,
    invocation: &Invocation,
    workdir: &WorkDir,
) -> Result<String, Failure> {
    let mut command = guard_command(name, MEMORY, workdir)?;
    invoke(&mut command, invocation, workdir, str::to_owned);
    let mut guard = command
        .spawn()
        .map_err(|error| Failure::internal(name.to_owned(), error))?;
    // Waiting would close the input.
    let _stdin = guard.stdin.take();
    let mut output = Output::follow(name, &mut guard);
    Ok(wait_for_exit(&mut guard, &mut output).await)
}

fn guard_command(name: &str, memory: ByteCount, workdir: &WorkDir) -> Result<Command, Failure> {
    let binary = guard::own_binary().map_err(|error| Failure::internal(name.to_owned(), error))?;
    let mut command = Command::new(binary);
    command
        .args([guard::SUBCOMMAND, "--memory", &memory.0.to_string()])
        .current_dir(workdir.files())
        // Ctrl-C is for the node, which then closes the input.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok(command)
}

/// Completes a guard's command line with an executable. `fill` replaces placeholders.
fn invoke(guard: &mut Command, invocation: &Invocation, workdir: &WorkDir, fill: impl Fn(&str) -> String) {
    let variables = invocation.environment.iter();
    guard
        .arg("--")
        .args(invocation.command.iter().map(|text| fill(text)))
        .env_clear()
        .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
        .env("LANG", "C.UTF-8")
        .env("HOME", workdir.files())
        .env("TMPDIR", workdir.files())
        .envs(variables.map(|(name, value)| (name, fill(value))));
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn hung_process_is_distinguished_from_an_exited_one() {
        let directory = tempfile::tempdir().unwrap();
        let hang = |name: &str| {
            let url = format!("unix://{}", directory.path().join(name).display());
            let channel = Endpoint::from_shared(url).unwrap().connect_lazy();
            timeout(
                10 * LIVENESS_TIMEOUT,
                wait_for_hang(channel, "scores".to_owned(), LIVENESS_TIMEOUT),
            )
        };
        // It accepts connections, and never reads from them.
        let _listener = UnixListener::bind(directory.path().join("hangs")).unwrap();
        hang("hangs").await.unwrap();
        assert!(hang("gone").await.is_err(), "its exit is detected elsewhere");
    }
}
