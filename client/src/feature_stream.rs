//! Online reads over one long-lived stream.
//!
//! Invariant: the node responds in request order, so each response belongs to the oldest waiting request.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use covey_proto::v1::stream_online_features_reply::Result as Outcome;
use covey_proto::v1::{GetOnlineFeaturesReply, GetOnlineFeaturesRequest, StreamOnlineFeaturesReply};
use tokio::sync::{Mutex, mpsc, oneshot};
use tonic::codegen::tokio_stream::Stream;
use tonic::{Code, Status, Streaming};

use crate::client::Client;

/// The maximum number of requests that wait to be sent. Further callers wait for capacity.
const QUEUED_MAX: usize = 64;

/// A request and the channel for its response.
type Read = (GetOnlineFeaturesRequest, oneshot::Sender<Outcome>);

/// Takes the requests of an open stream.
type Requests = mpsc::Sender<Read>;

/// A stream of online reads. Clones share it, and it is closed with the last one.
///
/// Concurrent reads are pipelined, so a slow read delays the responses after it. If the stream breaks, or the node is busy or
/// unavailable, a read is retried as a unary call with the client's failover. The next read opens a new stream if necessary.
#[derive(Debug, Clone)]
pub struct FeatureStream {
    client: Client,
    requests: Arc<Mutex<Requests>>,
}

impl Client {
    /// Opens a stream of online reads, which cost the node less CPU time than unary calls.
    ///
    /// # Errors
    /// When the node is unreachable, rejects the credentials, or runs a release before 0.3.
    pub async fn feature_stream(&self) -> Result<FeatureStream, Status> {
        let opened = tokio::time::timeout(self.timeout(), open(self)).await;
        let requests = opened.map_err(|_| timed_out())??;
        Ok(FeatureStream {
            client: self.clone(),
            requests: Arc::new(Mutex::new(requests)),
        })
    }
}

impl FeatureStream {
    /// Reads features like `get_online_features`, within the client's timeout.
    ///
    /// # Errors
    /// The errors of the unary call. They do not end the stream.
    pub async fn get(&self, request: GetOnlineFeaturesRequest) -> Result<GetOnlineFeaturesReply, Status> {
        let read = tokio::time::timeout(self.client.timeout(), self.read(request)).await;
        read.map_err(|_| timed_out())?
    }

    async fn read(&self, request: GetOnlineFeaturesRequest) -> Result<GetOnlineFeaturesReply, Status> {
        let (error, is_transient) = match self.send(request.clone()).await {
            Ok(Outcome::Reply(reply)) => return Ok(reply),
            Ok(Outcome::Error(error)) => {
                let is_transient = error.retry_after_ms.is_some() || error.code == Code::Unavailable as i32;
                (Status::from(error), is_transient)
            }
            Err(broken) => (broken, true),
        };
        if !is_transient || !self.client.transport.retries() {
            return Err(error);
        }
        let mut features = self.client.features();
        Ok(Box::pin(features.get_online_features(request))
            .await?
            .into_inner())
    }

    /// Sends a request on the stream, which is reopened if it has ended.
    async fn send(&self, request: GetOnlineFeaturesRequest) -> Result<Outcome, Status> {
        let requests = {
            let mut requests = self.requests.lock().await;
            if requests.is_closed() {
                *requests = Box::pin(open(&self.client)).await?;
            }
            requests.clone()
        };
        let ended = || Status::unavailable("the stream ended before the response");
        let (sender, response) = oneshot::channel();
        requests.send((request, sender)).await.map_err(|_| ended())?;
        response.await.map_err(|_| ended())
    }
}

async fn open(client: &Client) -> Result<Requests, Status> {
    let (requests, queued) = mpsc::channel(QUEUED_MAX);
    let (sent, waiting) = mpsc::unbounded_channel();
    let mut features = client.features();
    let responses = features.stream_online_features(Messages { queued, sent }).await?;
    tokio::spawn(dispatch(responses.into_inner(), waiting));
    Ok(requests)
}

/// The request messages of a stream.
struct Messages {
    queued: mpsc::Receiver<Read>,
    /// The callers of the requests that were sent, in order. The stream's flow control bounds their number.
    sent: mpsc::UnboundedSender<oneshot::Sender<Outcome>>,
}

impl Stream for Messages {
    type Item = GetOnlineFeaturesRequest;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let next = ready!(self.queued.poll_recv(context));
        Poll::Ready(next.and_then(|(request, caller)| self.sent.send(caller).ok().map(|()| request)))
    }
}

/// Passes each response to its caller. When the stream ends, the remaining callers see their channels close.
async fn dispatch(
    mut responses: Streaming<StreamOnlineFeaturesReply>,
    mut waiting: mpsc::UnboundedReceiver<oneshot::Sender<Outcome>>,
) {
    while let Ok(Some(response)) = responses.message().await
        && let Ok(caller) = waiting.try_recv()
    {
        if let Some(outcome) = response.result {
            // An error means that the caller has given up.
            let _ = caller.send(outcome);
        }
    }
}

fn timed_out() -> Status {
    Status::deadline_exceeded("the node did not respond within the client's timeout")
}
