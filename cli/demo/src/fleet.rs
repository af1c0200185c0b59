//! A client for all nodes of the demo cluster. It sends each request to one node, and to the next node if that one is gone.
//! Writes carry a request id or a sequence number that is the same in all attempts, so retries are idempotent.
//!
//! The fleet knows which nodes are up, because the demo starts and stops them. It reports every error from a node that is up,
//! even if a retry succeeds. It does not report errors of requests that were in flight to a node that has just been killed.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use covey_client::{Client, Identity};
use parking_lot::RwLock;
use tonic::{Code, Status};

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(60);
/// The timeout of a request, including all attempts.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(120);
/// The pause between two attempts.
const RETRY_DELAY: Duration = Duration::from_millis(50);
/// How often `drain` checks whether all requests to the node have completed.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A node, and the client for it.
struct Node {
    endpoint: String,
    client: Client,
    /// Whether the node serves, according to the demo, which starts and stops it.
    is_up: AtomicBool,
}

/// A round-robin client over all nodes that counts its retries.
#[derive(Clone, Default)]
pub struct Fleet {
    nodes: Arc<RwLock<Vec<Arc<Node>>>>,
    cursor: Arc<AtomicUsize>,
    retries: Arc<AtomicU64>,
    /// The clients' TLS identity, if any.
    tls: Option<Identity>,
}

/// The final response, with the errors of earlier attempts.
#[derive(Debug)]
pub(crate) struct RetriedResponse<T> {
    /// The response.
    pub value: T,
    /// The errors of earlier attempts on nodes that were up.
    pub(crate) errors: Vec<String>,
}

impl Fleet {
    /// A client for nodes with certificates.
    pub(crate) fn with_tls(identity: Identity) -> Self {
        Self {
            tls: Some(identity),
            ..Self::default()
        }
    }

    /// Adds an endpoint such as `http://127.0.0.1:7400`. It is used after [`Fleet::mark_up`].
    pub fn add(&self, endpoint: &str) -> Result<()> {
        let mut client = Client::builder(endpoint)
            .timeout(ATTEMPT_TIMEOUT)
            .without_retries();
        if let Some(identity) = &self.tls {
            client = client.tls(identity.clone());
        }
        let client = client.connect_lazy()?;
        self.nodes.write().push(Arc::new(Node {
            endpoint: endpoint.to_owned(),
            client,
            is_up: AtomicBool::new(false),
        }));
        Ok(())
    }

    /// Marks the node at this endpoint as up, so that requests are sent to it.
    pub fn mark_up(&self, endpoint: &str) {
        self.set_up(endpoint, true);
    }

    /// Marks the node at this endpoint as down: it gets no more requests, and those in flight may fail.
    pub(crate) fn mark_down(&self, endpoint: &str) {
        self.set_up(endpoint, false);
    }

    fn set_up(&self, endpoint: &str, is_up: bool) {
        let nodes = self.nodes.read();
        if let Some(node) = nodes.iter().find(|node| node.endpoint == endpoint) {
            node.is_up.store(is_up, Ordering::SeqCst);
        }
    }

    /// A client for the node at this endpoint, whether it is up or not.
    pub fn connection_to(&self, endpoint: &str) -> Result<Client> {
        let nodes = self.nodes.read();
        let node = nodes.iter().find(|node| node.endpoint == endpoint);
        node.map(|node| node.client.clone())
            .ok_or_else(|| anyhow!("`{endpoint}` is no longer in the fleet"))
    }

    /// Removes the endpoint and waits for its in-flight requests to complete.
    pub(crate) async fn drain(&self, endpoint: &str) -> Result<()> {
        let node = {
            let mut nodes = self.nodes.write();
            let position = nodes.iter().position(|node| node.endpoint == endpoint);
            position.map(|position| nodes.remove(position))
        };
        let Some(node) = node else { return Ok(()) };
        let started = Instant::now();
        while Arc::strong_count(&node) > 1 {
            if started.elapsed() > ATTEMPT_TIMEOUT {
                bail!("{endpoint} still has requests in flight after {ATTEMPT_TIMEOUT:?}");
            }
            // sleep: wait for in-flight requests to complete.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The number of attempts after the first one, over all requests.
    pub(crate) fn retries(&self) -> u64 {
        self.retries.load(Ordering::Relaxed)
    }

    /// A client for the next node in turn.
    pub fn connection(&self) -> Result<Client> {
        Ok(self.next()?.client.clone())
    }

    /// The next node that is up; if none is, the next node of all.
    fn next(&self) -> Result<Arc<Node>> {
        let nodes = self.nodes.read();
        let is_up = |node: &&Arc<Node>| node.is_up.load(Ordering::SeqCst);
        let cursor = self.cursor.fetch_add(1, Ordering::Relaxed);
        let chosen = match nodes.iter().filter(is_up).count() {
            0 => nodes.get(cursor % nodes.len().max(1)),
            count => nodes.iter().filter(is_up).nth(cursor % count),
        };
        chosen.cloned().ok_or_else(|| anyhow!("no endpoint is left"))
    }

    /// Sends a request, retrying on another node if one is down or busy. Non-retryable errors are returned immediately.
    pub async fn call<T, F>(&self, send: impl FnMut(Client) -> F) -> Result<T>
    where
        F: Future<Output = Result<T, Status>>,
    {
        Ok(self.call_with_errors(send).await?.value)
    }

    /// Like `send`, but also returns the errors of earlier attempts on nodes that were up.
    pub(crate) async fn call_with_errors<T, F>(
        &self,
        mut send: impl FnMut(Client) -> F,
    ) -> Result<RetriedResponse<T>>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let started = Instant::now();
        let mut errors = Vec::new();
        loop {
            let node = self.next()?;
            let result = tokio::time::timeout(ATTEMPT_TIMEOUT, send(node.client.clone())).await;
            let status = match result {
                Ok(Ok(value)) => return Ok(RetriedResponse { value, errors }),
                Ok(Err(status)) => status,
                Err(_) => Status::deadline_exceeded("request timed out"),
            };
            if !is_retryable(status.code()) || started.elapsed() > REQUEST_TIMEOUT {
                return Err(anyhow!("{}", status.message()).context(format!("{:?}", status.code())));
            }
            if node.is_up.load(Ordering::SeqCst) {
                errors.push(format!("{:?}: {}", status.code(), status.message()));
            }
            self.retries.fetch_add(1, Ordering::Relaxed);
            drop(node);
            // sleep: the cluster may be electing a leader; an immediate retry would only add load.
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
}

/// Whether the request may succeed later or on another node.
fn is_retryable(code: Code) -> bool {
    matches!(
        code,
        Code::Unavailable
            | Code::DeadlineExceeded
            | Code::ResourceExhausted
            | Code::Unknown
            | Code::Cancelled
            | Code::Internal
    )
}
