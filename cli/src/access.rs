//! The options that every client command shares: which cluster to connect to, and how to print results.

use std::path::{Path, PathBuf};
use std::sync::Once;
use std::time::Duration;

use covey_cli_core::clock::now;
use covey_cli_core::error::{CliError, chain};
use covey_cli_core::output::{Output, print_notice};
use covey_client::{Builder, Client, ConnectError, Files, Identity};
use covey_proto::metadata::ALL_PROJECTS;
use covey_state::TimeSpan;
use covey_state::access::project::DEFAULT_PROJECT;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::contexts::{Context, Contexts, unknown};

/// How long to wait for a local node to start listening, in case it was just started.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The default client endpoint of a node.
const DEFAULT_ENDPOINT: &str = "http://127.0.0.1:7400";

/// How to reach the cluster and how to print what it says; the same for every client subcommand.
#[derive(Debug, Clone, clap::Args)]
#[command(next_help_heading = "Connection")]
pub struct Access {
    /// URL of any node in the cluster [default: the context's endpoint, or http://127.0.0.1:7400]
    #[arg(long, global = true, env = "COVEY_ENDPOINT", value_name = "URL")]
    pub(crate) endpoint: Option<String>,
    /// Cluster context to use, as saved by `covey login` [default: the context selected with `covey context use`]
    #[arg(long, global = true, env = "COVEY_CONTEXT", value_name = "NAME")]
    pub(crate) context: Option<String>,
    /// Project to work in, or `*` to list the objects of all projects [default: the project that your roles are limited to, or
    /// `default`]
    #[arg(long, global = true, env = "COVEY_PROJECT", value_name = "NAME")]
    pub(crate) project: Option<String>,
    /// API token for authentication. Prefer `covey login` or the environment variable, because other users of this machine can
    /// see command-line arguments
    #[arg(
        long,
        global = true,
        env = "COVEY_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN"
    )]
    pub token: Option<String>,
    /// CA certificate used to verify the cluster. Enables TLS
    #[arg(long, global = true, env = "COVEY_CA", value_name = "FILE")]
    pub(crate) ca: Option<PathBuf>,
    /// Client certificate for mutual TLS authentication. Requires --key
    #[arg(
        long,
        global = true,
        env = "COVEY_CERT",
        value_name = "FILE",
        requires = "key"
    )]
    pub(crate) cert: Option<PathBuf>,
    /// Private key for the client certificate given in --cert
    #[arg(
        long,
        global = true,
        env = "COVEY_KEY",
        value_name = "FILE",
        requires = "cert"
    )]
    pub(crate) key: Option<PathBuf>,
    /// Request timeout
    #[arg(
        long,
        global = true,
        env = "COVEY_TIMEOUT",
        default_value = "30s",
        value_name = "LENGTH"
    )]
    pub(crate) timeout: TimeSpan,
    /// User name to send when authentication is disabled [default: the current OS user]
    #[arg(long, global = true, env = "COVEY_USER", value_name = "NAME")]
    pub(crate) user: Option<String>,
    /// Output format
    #[arg(
        long,
        global = true,
        env = "COVEY_OUTPUT",
        value_enum,
        default_value = "table"
    )]
    pub output: Output,
    /// Whether the subcommand may use a node's local state while there is no quorum.
    #[arg(skip)]
    pub(crate) allows_stale: bool,
}

impl Access {
    /// Connects to the cluster specified by the options or the context.
    pub fn connect(&self) -> BoxFuture<'_, Result<Client, CliError>> {
        Box::pin(async move { self.connect_to(&self.selected_context()?).await })
    }

    /// The endpoint and credentials that the options and the saved contexts select.
    pub(crate) fn selected_context(&self) -> Result<Context, CliError> {
        let contexts = Contexts::load();
        let context = match (&self.endpoint, &self.context) {
            // An invalid contexts file is ignored if the endpoint is given explicitly.
            (Some(endpoint), None) => contexts.unwrap_or_default().find_by_endpoint(endpoint),
            (_, name) => contexts?.resolve(name.as_deref())?.cloned(),
        };
        Ok(self.resolve_context(context))
    }

    /// Connects to the cluster of a context, using only its own token and certificate.
    pub(crate) async fn connect_to_context(&self, name: &str) -> Result<Client, CliError> {
        let contexts = Contexts::load()?;
        let context = contexts.contexts.get(name).ok_or_else(|| unknown(name))?;
        self.connect_to(context).await
    }

    /// Fills in unset options from the context. A context's token and certificate are never sent to a different endpoint.
    pub(crate) fn resolve_context(&self, context: Option<Context>) -> Context {
        let context_endpoint = || context.as_ref().map(|context| context.endpoint.clone());
        let endpoint = self.endpoint.clone().or_else(context_endpoint);
        let endpoint = endpoint.unwrap_or_else(|| DEFAULT_ENDPOINT.to_owned());
        let saved = context.filter(|context| context.endpoint == endpoint);
        let ca = self.ca.clone().or_else(|| saved.as_ref()?.ca.clone());
        match saved {
            Some(saved) if self.token.is_none() && self.cert.is_none() => Context { ca, ..saved },
            // An explicit token alone identifies the caller, but a proxy may require the saved certificate.
            saved => {
                let explicit = self.cert.clone().zip(self.key.clone());
                let usable = || saved?.certificate.filter(|own| is_usable(own, ca.as_deref()));
                Context {
                    endpoint,
                    token: self.token.clone(),
                    certificate: explicit.or_else(usable),
                    ca,
                    session: None,
                }
            }
        }
    }

    /// The value of `--user` if it was given on the command line. The environment variable is ignored, because it applies to all
    /// commands.
    pub(crate) fn explicit_user(&self) -> Option<String> {
        if is_on_command_line("--user") { self.user.clone() } else { None }
    }

    /// The value of `--project` or its environment variable, unless it is empty.
    pub fn selected_project(&self) -> Option<&str> {
        self.project.as_deref().filter(|name| !name.is_empty())
    }

    /// The value of `--project` if it was given on the command line.
    pub(crate) fn explicit_project(&self) -> Option<&str> {
        if is_on_command_line("--project") { self.selected_project() } else { None }
    }

    /// These options for a command that covers every project that the caller may see.
    #[must_use]
    pub fn across_projects(&self) -> Self {
        Self {
            project: Some(ALL_PROJECTS.to_owned()),
            ..self.clone()
        }
    }

    /// These options for a command in another project.
    #[must_use]
    pub fn in_project(&self, project: &str) -> Self {
        Self {
            project: Some(project.to_owned()),
            ..self.clone()
        }
    }

    /// Connects to a cluster. The client waits for a busy node or a rate limit. Other errors are reported immediately, and the user
    /// decides whether to rerun the command.
    pub(crate) async fn connect_to(&self, context: &Context) -> Result<Client, CliError> {
        let account = || std::env::var("USER").ok().filter(|name| !name.is_empty());
        let user = self.user.clone().or_else(account);
        let mut client = Client::builder(&context.endpoint)
            .timeout(self.timeout.duration())
            .user(user.as_deref().unwrap_or("cli"))
            .project(self.selected_project().unwrap_or_default())
            .on_incomplete_views(warn_incomplete)
            .retry_only_while_busy();
        if self.allows_stale {
            client = client.allow_stale_reads().on_stale_response(warn_stale);
        }
        if let Some(token) = &context.token {
            client = client.token(token);
        }
        if let Some(session) = &context.session {
            let session = session.current(&context.endpoint).await?;
            client = session.authenticate(client, &context.endpoint);
        }
        match (&context.ca, &context.certificate) {
            (Some(ca), own) => {
                let ca = ca.clone();
                let own = own.clone();
                client = client.tls(Identity::open(Files { ca, own })?);
            }
            (None, Some(_)) => {
                let hint = "specify the cluster's CA certificate with --ca";
                return Err(CliError::usage("--cert needs --ca", hint));
            }
            (None, None) => {}
        }
        let client = connect_with_retry(client, &context.endpoint).await?;
        require_project_support(&client).await?;
        Ok(client)
    }
}

/// Whether a certificate and its key are readable, unexpired and signed by the CA.
pub(crate) fn is_usable(certificate: &(PathBuf, PathBuf), ca: Option<&Path>) -> bool {
    let subject = ca.and_then(|ca| {
        let ca = ca.to_owned();
        let own = Some(certificate.clone());
        Identity::open(Files { ca, own }).ok()?.subject()
    });
    subject.is_some_and(|it| it.expires_at > now().micros() / 1_000_000)
}

fn is_on_command_line(option: &str) -> bool {
    let is_option = |arg: &str| arg.split('=').next() == Some(option);
    std::env::args_os().any(|arg| arg.to_str().is_some_and(is_option))
}

/// Rejects a node from before projects, which would ignore the header and act on the default project's objects.
async fn require_project_support(client: &Client) -> Result<(), CliError> {
    let Some(project) = client
        .project()
        .filter(|it| ![DEFAULT_PROJECT, ALL_PROJECTS].contains(it))
    else {
        return Ok(());
    };
    Ok(covey_definitions::require_projects(client, project).await?)
}

/// Reports the first stale response of a subcommand.
fn warn_stale(staleness: Option<Duration>) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        let age = match staleness {
            Some(age) => format!("up to {} s old", age.as_secs().saturating_add(1)),
            None => "of unknown age".to_owned(),
        };
        print_notice(&format!(
            "warning: no quorum has confirmed this node's state: the result uses local state, which is {age}"
        ));
    });
}

/// Reports the first response of a subcommand that has read incomplete views.
fn warn_incomplete(views: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        print_notice(&format!(
            "warning: the result may lack events, because these views are incomplete after a recovery: {views}; see `covey status`"
        ));
    });
}

/// Connects, waiting up to [`STARTUP_TIMEOUT`] for a local node to start listening.
async fn connect_with_retry(client: Builder, endpoint: &str) -> Result<Client, ConnectError> {
    let started = Instant::now();
    loop {
        let result = client.clone().connect().await;
        let is_refused = |error: &ConnectError| chain(error).contains("refused");
        if !is_local(endpoint)
            || started.elapsed() > STARTUP_TIMEOUT
            || !result.as_ref().is_err_and(is_refused)
        {
            return result;
        }
        // sleep: no event signals that the node is listening.
        sleep(RETRY_INTERVAL).await;
    }
}

/// Whether an endpoint is on this machine.
fn is_local(endpoint: &str) -> bool {
    let address = endpoint
        .split_once("://")
        .map_or(endpoint, |(_, address)| address);
    ["127.", "localhost", "[::1]"]
        .iter()
        .any(|local| address.starts_with(local))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_endpoints_are_local() {
        for local in ["http://127.0.0.1:7400", "localhost:7400", "https://[::1]:7400"] {
            assert!(is_local(local), "{local}");
        }
        for other in ["http://10.0.0.1:7400", "covey-127.example:7400"] {
            assert!(!is_local(other), "{other}");
        }
    }
}
