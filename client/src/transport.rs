//! Sends requests with an id, a user and a deadline, and retries them on another node where a retry may help.
//!
//! Invariants: all attempts of one request carry the same id and share one deadline; a streamed request is sent only once.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use covey_proto::retry::{RetryBudget, RetryPolicy, busy_delay};
use covey_proto::{CLIENT_STREAMS, SERVER_STREAMS, metadata};
use http_body_util::{BodyExt as _, Full};
use tokio::time::Instant;
use tonic::Code;
use tonic::body::Body;
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};
use tonic::codegen::{BoxFuture, Service, StdError};
use tonic::transport::Channel;
use uuid::Uuid;

use crate::status::explained;
use crate::token_source::TokenSource;

/// The header with the timeout, in gRPC's notation: digits and a unit.
const TIMEOUT: &str = "grpc-timeout";
/// The header with the gRPC status code.
const STATUS: &str = "grpc-status";
/// The header in which a busy node says how long to wait before a retry, in milliseconds.
const PUSHBACK: &str = "grpc-retry-pushback-ms";
/// The timeout of calls that stream their request or their response and set no deadline of their own.
const STREAM_TIMEOUT: Duration = Duration::from_secs(6 * 3_600);
/// The delays after rounds in which every node has failed.
const RETRY: RetryPolicy = RetryPolicy::new(Duration::from_millis(50), Duration::from_secs(1));

/// Defaults for requests that do not set these values themselves.
#[derive(Debug)]
pub(crate) struct Settings {
    pub(crate) timeout: Duration,
    pub(crate) user: Option<HeaderValue>,
    /// The value of the header `authorization`.
    pub(crate) token: Option<HeaderValue>,
    /// Takes precedence over `token`.
    pub(crate) token_source: Option<TokenSource>,
    pub(crate) retries: bool,
    /// Whether `busy` errors are retried even without `retries`.
    pub(crate) waits_while_busy: bool,
    pub(crate) allows_stale: bool,
    pub(crate) on_stale: Option<fn(Option<Duration>)>,
    pub(crate) on_incomplete: Option<fn(&str)>,
}

/// The connections to the nodes, used by all generated clients. Clones share them.
#[derive(Debug, Clone)]
pub struct Transport {
    shared: Arc<Shared>,
    project: Option<HeaderValue>,
}

covey_proto::thread_safe!(Transport: shared, project);

/// Sends a request to a node's own services.
pub type InProcess = dyn Fn(Request<Body>) -> BoxFuture<Response<Body>, StdError> + Send + Sync;

pub(crate) enum Node {
    Remote(Channel),
    InProcess(Box<InProcess>),
}

impl std::fmt::Debug for Node {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Remote(channel) => channel.fmt(f),
            Self::InProcess(_) => f.write_str("InProcess"),
        }
    }
}

#[derive(Debug)]
struct Shared {
    nodes: Vec<Node>,
    /// The index of the node that requests go to. It moves to the next node when that node fails.
    preferred: AtomicUsize,
    retry_budget: RetryBudget,
    settings: Settings,
}

impl Transport {
    /// A transport over these nodes that sends its first request to the node with index `preferred`.
    pub(crate) fn new(nodes: Vec<Node>, preferred: usize, settings: Settings) -> Self {
        let preferred = AtomicUsize::new(preferred);
        Self {
            shared: Arc::new(Shared {
                nodes,
                preferred,
                retry_budget: RetryBudget::default(),
                settings,
            }),
            project: None,
        }
    }

    /// The same connections for a project, or for none if it is empty. An invalid name is escaped, so that the node rejects it.
    pub(crate) fn in_project(&self, project: &str) -> Self {
        let escaped = HeaderValue::try_from(project.escape_default().to_string());
        Self {
            shared: Arc::clone(&self.shared),
            project: (!project.is_empty()).then_some(escaped.expect("an escaped string is printable ASCII")),
        }
    }

    pub(crate) fn project(&self) -> Option<&str> {
        self.project.as_ref()?.to_str().ok()
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.shared.settings.timeout
    }

    /// Whether failed requests are retried.
    pub(crate) fn retries(&self) -> bool {
        self.shared.settings.retries
    }
}

impl Service<Request<Body>> for Transport {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some(project) = &self.project {
            let header = request.headers_mut().entry(metadata::PROJECT);
            header.or_insert_with(|| project.clone());
        }
        let shared = Arc::clone(&self.shared);
        Box::pin(async move {
            let response = shared.send(request).await?;
            shared.report_staleness(response.headers());
            Ok(response)
        })
    }
}

impl Shared {
    async fn send(&self, mut request: Request<Body>) -> Result<Response<Body>, StdError> {
        if let Some(source) = &self.settings.token_source {
            let token = source.header().await?;
            request.headers_mut().entry(AUTHORIZATION).or_insert(token);
        }
        let path = request.uri().path();
        let sends = CLIENT_STREAMS.contains(&path);
        let receives = SERVER_STREAMS.contains(&path);
        self.complete(request.headers_mut(), sends || receives);
        if sends || !(self.settings.retries || self.settings.waits_while_busy) {
            let node = self.preferred.load(Ordering::Relaxed);
            return send_to(&self.nodes[node], request).await;
        }
        let deadline = timeout_of(request.headers()).map(|timeout| Instant::now() + timeout);
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let started = Instant::now();
        let mut attempts = 0;
        self.retry_budget.deposit();
        loop {
            let node = self.preferred.load(Ordering::Relaxed);
            let result = send_to(&self.nodes[node], again(&head, body.clone(), deadline)).await;
            let Some(retry) = advice(&result).filter(|retry| self.allows(*retry, &result, started)) else {
                return result;
            };
            attempts += 1;
            let delay = self.pause(node, attempts, retry);
            if deadline.is_some_and(|deadline| Instant::now() + delay >= deadline) {
                return result;
            }
            let is_shed = result
                .as_ref()
                .is_ok_and(|it| it.headers().contains_key(metadata::OVERLOADED));
            if is_shed && !self.retry_budget.withdraw() {
                return result;
            }
            // sleep: the node requested this delay, or every node has just failed.
            tokio::time::sleep(delay).await;
        }
    }

    /// Whether the settings allow this retry of a request that was first sent at `started`.
    fn allows(&self, retry: Advice, result: &Result<Response<Body>, StdError>, started: Instant) -> bool {
        if self.settings.retries {
            return true;
        }
        let code = result.as_ref().ok().and_then(|it| it.headers().get(STATUS));
        let is_busy = code.is_some_and(|code| Code::from_bytes(code.as_bytes()) == Code::ResourceExhausted);
        is_busy && matches!(retry, Advice::Wait(delay) if started.elapsed() + delay < self.settings.timeout)
    }

    fn report_staleness(&self, headers: &HeaderMap) {
        if let Some(on_incomplete) = self.settings.on_incomplete
            && let Some(views) = headers.get(metadata::INCOMPLETE_VIEWS)
        {
            on_incomplete(views.to_str().unwrap_or_default());
            if !headers.contains_key(metadata::DEGRADED) {
                return;
            }
        }
        if let Some(on_stale) = self.settings.on_stale
            && let Some(value) = headers.get(metadata::STALENESS)
        {
            let millis = value.to_str().ok().and_then(|text| text.parse().ok());
            on_stale(millis.map(Duration::from_millis));
        }
    }

    /// Adds the request id, the user, the token and the timeout, unless the request sets them itself.
    fn complete(&self, headers: &mut HeaderMap, streams: bool) {
        headers.entry(metadata::REQUEST_ID).or_insert_with(|| {
            let id = Uuid::new_v4().as_simple().to_string();
            let mut id = HeaderValue::try_from(id).expect("hexadecimal digits are ASCII");
            // Keeps a value that never repeats out of the HPACK table, where it would evict those that do.
            id.set_sensitive(true);
            id
        });
        if let Some(user) = &self.settings.user {
            headers.entry(metadata::USER).or_insert_with(|| user.clone());
        }
        if let Some(token) = &self.settings.token {
            headers.entry(AUTHORIZATION).or_insert_with(|| token.clone());
        }
        if self.settings.allows_stale {
            let allowed = HeaderValue::from_static("true");
            headers.entry(metadata::ALLOW_STALE).or_insert(allowed);
        }
        let timeout = if streams { STREAM_TIMEOUT } else { self.settings.timeout };
        headers.entry(TIMEOUT).or_insert_with(|| timeout_header(timeout));
    }

    /// Returns the delay before the next attempt. Unless the node is merely busy, the next attempt goes to the next node.
    fn pause(&self, node: usize, attempts: u32, retry: Advice) -> Duration {
        if let Advice::Wait(delay) = retry {
            return busy_delay(delay, attempts - 1);
        }
        let next = (node + 1) % self.nodes.len();
        // Leaves `preferred` alone if another request has changed it meanwhile.
        let _ = self
            .preferred
            .compare_exchange(node, next, Ordering::Relaxed, Ordering::Relaxed);
        let rounds = attempts / u32::try_from(self.nodes.len()).unwrap_or(u32::MAX);
        rounds
            .checked_sub(1)
            .map_or(Duration::ZERO, |retries| RETRY.jittered(retries))
    }
}

/// How to retry after a failed attempt.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Advice {
    /// Try the next node: this one cannot serve the request now.
    GoOn,
    /// Retry the same node after this delay.
    Wait(Duration),
}

/// How to retry after this result, or `None` if it is final.
fn advice(result: &Result<Response<Body>, StdError>) -> Option<Advice> {
    let Ok(response) = result else {
        return Some(Advice::GoOn);
    };
    let code = response.headers().get(STATUS)?;
    let pushback = response.headers().get(PUSHBACK);
    let pushback = pushback.and_then(|delay| delay.to_str().ok()?.parse().ok());
    match (Code::from_bytes(code.as_bytes()), pushback) {
        (Code::Unavailable | Code::ResourceExhausted, Some(millis)) => {
            Some(Advice::Wait(Duration::from_millis(millis)))
        }
        (Code::Unavailable, None) => Some(Advice::GoOn),
        _ => None,
    }
}

async fn send_to(node: &Node, request: Request<Body>) -> Result<Response<Body>, StdError> {
    let mut node = match node {
        Node::Remote(channel) => channel.clone(),
        Node::InProcess(send) => return send(request).await,
    };
    let response = async {
        poll_fn(|context| node.poll_ready(context)).await?;
        node.call(request).await
    };
    response.await.map_err(|error| explained(error.into()))
}

/// A copy of the request for the next attempt, with the remaining time as its timeout.
fn again(
    head: &tonic::codegen::http::request::Parts,
    body: Bytes,
    deadline: Option<Instant>,
) -> Request<Body> {
    let mut request = Request::from_parts(head.clone(), Body::new(Full::new(body)));
    if let Some(deadline) = deadline {
        let remaining = deadline.saturating_duration_since(Instant::now());
        request.headers_mut().insert(TIMEOUT, timeout_header(remaining));
    }
    request
}

/// The timeout in gRPC's notation, which allows at most eight digits.
fn timeout_header(timeout: Duration) -> HeaderValue {
    const DIGITS: u128 = 99_999_999;
    let text = match timeout.as_micros() {
        micros @ 0..=DIGITS => format!("{micros}u"),
        micros if micros / 1_000 <= DIGITS => format!("{}m", micros / 1_000),
        micros => format!("{}S", (micros / 1_000_000).min(DIGITS)),
    };
    HeaderValue::try_from(text).expect("digits and a letter are ASCII")
}

fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u64 = digits.parse().ok()?;
    Some(match unit {
        "H" => Duration::from_secs(count * 3_600),
        "M" => Duration::from_secs(count * 60),
        "S" => Duration::from_secs(count),
        "m" => Duration::from_millis(count),
        "u" => Duration::from_micros(count),
        "n" => Duration::from_nanos(count),
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
