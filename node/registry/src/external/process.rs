//! The lifecycle of one external model process.
//!
//! Invariant: dropping a [`Running`] ends the process, because that closes the input of its guard.

use std::io;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use covey_proto::inference::ModelReadyRequest;
use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_runtime::error::Failure;
use tokio::net::TcpSocket;
use tokio::process::{Child, ChildStdin, Command};
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::container::Container;
use super::description::{Description, PORT, SOCKET};
use super::folder::Folder;
use super::guard;
use super::output::Output;

/// The interval between readiness probes.
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// The timeout of a readiness probe.
const LOOK_LIMIT: Duration = Duration::from_secs(2);
/// The interval and timeout of liveness probes.
const WATCH_EVERY: Duration = Duration::from_secs(30);
const SILENT_MAX: Duration = Duration::from_secs(120);
/// How long the guard may take to end its process.
const STOP_LIMIT: Duration = Duration::from_secs(5);

/// What to run, the same for every run.
#[derive(Debug)]
pub(super) struct Plan {
    /// The version's name in messages.
    pub(super) name: String,
    /// The name of the model in the process.
    pub(super) model: String,
    pub(super) description: Description,
    pub(super) folder: Folder,
}

/// Where the process listens.
enum Address {
    Port {
        port: u16,
        /// Reserves the port until the process is ready.
        _kept: Option<TcpSocket>,
    },
    Socket(PathBuf),
}

/// A process that has reported ready.
#[derive(Debug)]
pub(super) struct Running {
    guard: Child,
    /// Closing this stops the process.
    life: Option<ChildStdin>,
    output: Output,
    /// The connection to the process.
    pub(super) channel: Channel,
}

impl Running {
    /// Starts the process and waits until it is ready.
    pub(super) async fn start(plan: &Plan) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::internal(format!("starting {}", plan.name), error);
        let address = Address::choose(plan).map_err(failed)?;
        let endpoint = Endpoint::from_shared(address.url());
        let endpoint = endpoint.map_err(|error| Failure::internal(plan.name.clone(), error))?;
        let mut guard = command(plan, &address)?.spawn().map_err(failed)?;
        let mut running = Self {
            life: guard.stdin.take(),
            output: Output::follow(&plan.name, &mut guard),
            guard,
            channel: endpoint.connect_lazy(),
        };
        match running.is_ready(plan).await {
            Ok(()) => Ok(running),
            Err(failure) => {
                // Otherwise it would remove its successor's socket on exit.
                running.stop().await;
                Err(failure)
            }
        }
    }

    async fn is_ready(&mut self, plan: &Plan) -> Result<(), Failure> {
        let mut client = GrpcInferenceServiceClient::new(self.channel.clone());
        let mut answer = "it did not respond".to_owned();
        let ask = async {
            loop {
                let request = ModelReadyRequest {
                    name: plan.model.clone(),
                    version: String::new(),
                };
                answer = match timeout(LOOK_LIMIT, client.model_ready(request)).await {
                    Ok(Ok(reply)) if reply.get_ref().ready => return,
                    Ok(Ok(_)) => format!("it reports that model `{}` is not ready", plan.model),
                    Ok(Err(status)) => said(&status),
                    Err(_) => "it did not respond".to_owned(),
                };
                // sleep: the protocol only supports polling.
                tokio::time::sleep(LOOK_EVERY).await;
            }
        };
        let limit = plan.description.start_within();
        let reason = tokio::select! {
            asked = timeout(limit, ask) => match asked {
                Ok(()) => return Ok(()),
                Err(_) => None,
            },
            ended = ended(&mut self.guard, &mut self.output) => Some(ended),
        };
        let (image, has_socket) = (&plan.description.image, plan.description.has_socket());
        let reason = reason.unwrap_or_else(|| {
            let hint = match image.is_some() && !has_socket {
                true => "; a container must listen on 0.0.0.0, not on 127.0.0.1",
                false => "",
            };
            let limit = limit.as_secs_f64();
            format!("it was not ready within {limit} s: {answer}{hint}")
        });
        let of = image.as_ref().map(|image| format!("image `{image}`: "));
        let reason = of.unwrap_or_default() + &reason;
        Err(Failure::internal(plan.name.clone(), reason))
    }

    /// Waits until the process exits or hangs, and returns the reason.
    pub(super) async fn failed(&mut self, plan: &Plan) -> String {
        let silent = falls_silent(self.channel.clone(), plan.model.clone());
        tokio::select! {
            reason = ended(&mut self.guard, &mut self.output) => reason,
            () = silent => format!("it has not responded for {} s", SILENT_MAX.as_secs()),
        }
    }

    /// Ends the process.
    pub(super) async fn stop(self) {
        let Self { mut guard, life, .. } = self;
        drop(life);
        let _ = timeout(STOP_LIMIT, guard.wait()).await;
    }
}

/// Resolves when a liveness probe times out. An error response counts as alive.
async fn falls_silent(channel: Channel, model: String) {
    let mut client = GrpcInferenceServiceClient::new(channel);
    loop {
        // sleep: the protocol only supports polling.
        tokio::time::sleep(WATCH_EVERY).await;
        let (name, version) = (model.clone(), String::new());
        let asked = client.model_ready(ModelReadyRequest { name, version });
        if timeout(SILENT_MAX, asked).await.is_err() {
            return;
        }
    }
}

async fn ended(guard: &mut Child, output: &mut Output) -> String {
    let how = match guard.wait().await {
        Ok(status) => status.to_string(),
        Err(error) => error.to_string(),
    };
    // The guard's last line is the exit status.
    match output.last().await {
        last if last.is_empty() => format!("its process has ended: {how}"),
        last => format!("its process has ended: {last}"),
    }
}

/// Describes an error status from the process.
pub(super) fn said(status: &Status) -> String {
    match status.message() {
        "" => format!("it returned {:?}", status.code()),
        message => format!("it returned {:?}: {message}", status.code()),
    }
}

impl Address {
    fn choose(plan: &Plan) -> io::Result<Self> {
        if plan.description.has_socket() {
            let path = Folder::socket_in(plan.folder.of_socket());
            return match std::fs::remove_file(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                _ => Ok(Self::Socket(path)),
            };
        }
        // Two gRPC servers on one port would silently share it, and one version would serve another's requests. Linux never
        // assigns a bound port as an ephemeral one, but lets a server with `SO_REUSEADDR` listen on it.
        let kept = TcpSocket::new_v4()?;
        kept.set_reuseaddr(true)?;
        kept.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self::Port {
            port: kept.local_addr()?.port(),
            _kept: cfg!(target_os = "linux").then_some(kept),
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
    let description = &plan.description;
    let binary = guard::own_binary().map_err(|error| Failure::internal(plan.name.clone(), error))?;
    let mut command = Command::new(binary);
    command.args([guard::VERB, "--memory", &description.memory().0.to_string()]);
    if let Some(image) = &description.image {
        // The container engine needs the node's environment. The container does not inherit it.
        let container = Container::new(plan, image, address.port())?;
        command
            .args(["--container", &container.name, "--"])
            .args(container.command);
    } else {
        let folder = plan.folder.files();
        command
            .arg("--")
            .args(description.command.iter().map(|text| address.fill(text)));
        command.env_clear();
        command.envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        command
            .env("LANG", "C.UTF-8")
            .env("HOME", folder)
            .env("TMPDIR", folder);
        let variables = description.environment.iter();
        command.envs(variables.map(|(name, value)| (name, address.fill(value))));
    }
    command
        .current_dir(plan.folder.files())
        // Ctrl-C is for the node, which then closes the input.
        .process_group(0)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    Ok(command)
}

#[cfg(test)]
mod tests {
    use tokio::net::UnixListener;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_process_that_answers_nothing_is_told_from_one_that_is_gone() {
        let folder = tempfile::tempdir().unwrap();
        let silent = |name: &str| {
            let url = format!("unix://{}", folder.path().join(name).display());
            let channel = Endpoint::from_shared(url).unwrap().connect_lazy();
            timeout(10 * SILENT_MAX, falls_silent(channel, "scores".to_owned()))
        };
        // It accepts connections, and never reads from them.
        let _listener = UnixListener::bind(folder.path().join("hangs")).unwrap();
        silent("hangs").await.unwrap();
        assert!(silent("gone").await.is_err(), "its exit is detected elsewhere");
    }
}
