//! The settings of a client before it connects: endpoints, timeout, user, token and retries.

use std::time::Duration;

use covey_tls::{Connector, Identity};
use hyper_util::client::legacy::connect::HttpConnector;
use tonic::codegen::BoxFuture;
use tonic::codegen::http::HeaderValue;
use tonic::transport::{Channel, Endpoint};

use crate::client::Client;
use crate::socket::Coalescing;
use crate::token_source::{TokenSource, bearer};
use crate::transport::{InProcess, Node, Settings, Transport};

/// The timeout of requests that set no deadline of their own.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for connecting and for keep-alive pings.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval of keep-alive pings while a request is in flight.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Why the client could not connect.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    /// An endpoint is not a valid address.
    #[error("`{endpoint}` is not a valid address")]
    Endpoint {
        /// The endpoint as the caller gave it.
        endpoint: String,
        /// Why it is invalid.
        #[source]
        source: tonic::transport::Error,
    },
    /// An endpoint requires TLS, but no CA is configured. The client never falls back to plaintext.
    #[error("`{endpoint}` requires TLS, but no CA certificate was given")]
    Authority {
        /// The endpoint as the caller gave it.
        endpoint: String,
    },
    /// None of the endpoints could be reached.
    #[error("cannot reach {endpoint}")]
    Unreachable {
        /// The last endpoint that was tried.
        endpoint: String,
        /// Why the connection to it failed.
        #[source]
        source: tonic::transport::Error,
    },
}

/// Builds a [`Client`] from its endpoints and default settings.
#[derive(Debug, Clone)]
#[must_use]
pub struct Builder {
    endpoints: Vec<String>,
    timeout: Duration,
    user: Option<HeaderValue>,
    project: String,
    token: Option<HeaderValue>,
    token_source: Option<TokenSource>,
    tls: Option<Identity>,
    retries: bool,
    waits_while_busy: bool,
    allows_stale: bool,
    on_stale: Option<fn(Option<Duration>)>,
    on_incomplete: Option<fn(&str)>,
}

impl Builder {
    pub(crate) fn new(endpoint: &str) -> Self {
        Self {
            endpoints: vec![endpoint.to_owned()],
            timeout: TIMEOUT,
            user: None,
            project: String::new(),
            token: None,
            token_source: None,
            tls: None,
            retries: true,
            waits_while_busy: false,
            allows_stale: false,
            on_stale: None,
            on_incomplete: None,
        }
    }

    /// Adds a node to try when the ones before it cannot be reached.
    pub fn endpoint(mut self, endpoint: &str) -> Self {
        self.endpoints.push(endpoint.to_owned());
        self
    }

    /// The timeout of requests that set no deadline of their own; 30 s by default.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// The user name that the audit trail records while authentication is disabled. A name with characters other than
    /// printable ASCII cannot be sent and is ignored.
    pub fn user(mut self, user: &str) -> Self {
        self.user = HeaderValue::from_str(user).ok();
        self
    }

    /// The project in which names are interpreted; `*` makes lists cover all projects. By default, or if it is empty, that is
    /// the only project that the caller has roles in, or else `default`.
    pub fn project(mut self, project: &str) -> Self {
        project.clone_into(&mut self.project);
        self
    }

    /// The API token that authenticates requests. It takes precedence over a client certificate, even if it is invalid.
    pub fn token(mut self, token: &str) -> Self {
        // Omitting a token that cannot be sent would let the certificate identify the caller.
        self.token = bearer(token.trim()).or_else(|| bearer("invalid"));
        self
    }

    /// Calls `source` before each request for its token, instead of using [`Self::token`]. For tokens that expire. An error
    /// fails the request. A stream keeps the token that it was opened with.
    pub fn token_source<F>(mut self, source: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<String, tonic::Status>> + Send + 'static,
    {
        self.token_source = Some(TokenSource::new(source));
        self
    }

    /// Enables TLS. Trusts the identity's CA and presents its certificate, if it has one.
    pub fn tls(mut self, identity: Identity) -> Self {
        self.tls = Some(identity);
        self
    }

    /// Returns every error immediately instead of retrying, for callers that have a retry policy of their own.
    pub fn without_retries(mut self) -> Self {
        self.retries = false;
        self
    }

    /// Lets calls that list or describe objects return a node's local state while it has no quorum. Do not base a change on
    /// what such a client reads.
    pub fn allow_stale_reads(mut self) -> Self {
        self.allows_stale = true;
        self
    }

    /// Calls `on_stale` for each response that a node marks as stale, with the maximum age of its state if that is known.
    pub fn on_stale_response(mut self, on_stale: fn(Option<Duration>)) -> Self {
        self.on_stale = Some(on_stale);
        self
    }

    /// Calls `on_incomplete` for each response that has read views which are incomplete after a recovery, with their names separated by
    /// commas. It replaces [`Self::on_stale_response`] for such a response, unless the node is degraded too.
    pub fn on_incomplete_views(mut self, on_incomplete: fn(&str)) -> Self {
        self.on_incomplete = Some(on_incomplete);
        self
    }

    /// Connects to the first endpoint that responds; connections to the others are opened when they are needed.
    pub fn connect(self) -> BoxFuture<Client, ConnectError> {
        Box::pin(async move {
            let endpoints = self.parsed()?;
            let mut nodes: Vec<Channel> = endpoints
                .iter()
                .map(|endpoint| self.dial_lazily(endpoint))
                .collect();
            let mut failed = None;
            for (index, endpoint) in endpoints.iter().enumerate() {
                match self.dial(endpoint).await {
                    Ok(channel) => {
                        nodes[index] = channel;
                        return Ok(self.client(nodes.into_iter().map(Node::Remote), index));
                    }
                    Err(source) => failed = Some((index, source)),
                }
            }
            let (index, source) = failed.expect("a builder has at least one endpoint");
            let endpoint = self.endpoints[index].clone();
            Err(ConnectError::Unreachable { endpoint, source })
        })
    }

    /// Returns a client that connects with its first request. Must be called within a Tokio runtime.
    pub fn connect_lazy(self) -> Result<Client, ConnectError> {
        let nodes = self
            .parsed()?
            .iter()
            .map(|endpoint| Node::Remote(self.dial_lazily(endpoint)))
            .collect::<Vec<_>>();
        Ok(self.client(nodes, 0))
    }

    async fn dial(&self, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        match &self.tls {
            None if self.has_unix_socket() => endpoint.connect().await,
            None => endpoint.connect_with_connector(self.tcp_connector()).await,
            Some(identity) => endpoint.connect_with_connector(connector(identity)).await,
        }
    }

    fn dial_lazily(&self, endpoint: &Endpoint) -> Channel {
        match &self.tls {
            None if self.has_unix_socket() => endpoint.connect_lazy(),
            None => endpoint.connect_with_connector_lazy(self.tcp_connector()),
            Some(identity) => endpoint.connect_with_connector_lazy(connector(identity)),
        }
    }

    fn has_unix_socket(&self) -> bool {
        self.endpoints
            .iter()
            .any(|endpoint| endpoint.starts_with("unix://"))
    }

    fn tcp_connector(&self) -> Coalescing<HttpConnector> {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_connect_timeout(Some(self.timeout.min(CONNECT_TIMEOUT)));
        Coalescing(tcp)
    }

    /// Like [`Self::without_retries`], but a request that a busy node or a rate limit rejects is retried within the client's timeout.
    pub fn retry_only_while_busy(mut self) -> Self {
        self.waits_while_busy = true;
        self.without_retries()
    }

    /// Returns a client that passes its requests to `send` instead of to an endpoint.
    pub fn connect_in_process(self, send: Box<InProcess>) -> Client {
        self.client([Node::InProcess(send)], 0)
    }

    fn client(self, nodes: impl IntoIterator<Item = Node>, preferred: usize) -> Client {
        let settings = Settings {
            timeout: self.timeout,
            user: self.user,
            token: self.token,
            token_source: self.token_source,
            retries: self.retries,
            waits_while_busy: self.waits_while_busy,
            allows_stale: self.allows_stale,
            on_stale: self.on_stale,
            on_incomplete: self.on_incomplete,
        };
        Client {
            transport: Transport::new(nodes.into_iter().collect(), preferred, settings)
                .in_project(&self.project),
        }
    }

    fn parsed(&self) -> Result<Vec<Endpoint>, ConnectError> {
        let parse = |endpoint: &String| {
            let url = match endpoint.split_once("://") {
                None => format!("http://{endpoint}"),
                // The connector applies TLS regardless of the scheme.
                Some(("https", address)) if self.tls.is_some() => format!("http://{address}"),
                Some(("https", _)) => {
                    let endpoint = endpoint.clone();
                    return Err(ConnectError::Authority { endpoint });
                }
                Some(_) => endpoint.clone(),
            };
            let mut parsed = Endpoint::from_shared(url).map_err(|source| ConnectError::Endpoint {
                endpoint: endpoint.clone(),
                source,
            })?;
            // The TCP connector has its own timeout, which it divides among the addresses of a host.
            if self.tls.is_some() || self.has_unix_socket() {
                parsed = parsed.connect_timeout(self.timeout.min(CONNECT_TIMEOUT));
            }
            Ok(parsed
                .http2_keep_alive_interval(PING_INTERVAL)
                .keep_alive_timeout(CONNECT_TIMEOUT)
                .tcp_nodelay(true))
        };
        self.endpoints.iter().map(parse).collect()
    }
}

fn connector(identity: &Identity) -> Coalescing<Connector> {
    Coalescing(Connector::new(HttpConnector::new(), identity.clone()))
}
