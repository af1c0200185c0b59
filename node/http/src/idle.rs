//! Enforces an idle timeout and a size limit on request bodies.
//!
//! Only the time in which the node waits for the client counts, not the time in which it processes the data.

use std::error::Error as StdError;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use covey_runtime::error::{BoxError, Failure};
use hyper::body::{Frame, SizeHint};
use tokio::time::{Sleep, sleep};
use tonic::Status;

/// The longest wait for the next part of a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The maximum size of an unauthenticated request. Such calls take at most a name.
pub(crate) const PUBLIC_REQUEST_BYTES_MAX: usize = 256 << 10;

/// Limits on a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BodyLimits {
    /// The longest wait for the next frame, or `None` for no limit.
    pub idle_timeout: Option<Duration>,
    /// The maximum total size.
    pub bytes: usize,
}

impl Default for BodyLimits {
    /// The limits for most calls, which enforce their own size limits.
    fn default() -> Self {
        Self {
            idle_timeout: Some(IDLE_TIMEOUT),
            bytes: usize::MAX,
        }
    }
}

/// The error for a body that exceeds a limit. Its source is the client's status, because tonic looks for it there.
#[derive(Debug, thiserror::Error)]
#[error("the request body was not fully read")]
struct BodyLimitError {
    reason: ExceededLimit,
    #[source]
    status: Status,
}

#[derive(Debug, Clone, Copy)]
enum ExceededLimit {
    /// No data arrived for this long.
    Idle(Duration),
    /// The body exceeds this many bytes.
    Size(usize),
}

impl ExceededLimit {
    fn failure(self) -> Failure {
        match self {
            Self::Idle(limit) => Failure::DeadlineExceeded {
                what: format!("the next part of the request, awaited for {} s,", limit.as_secs()),
            },
            Self::Size(limit) => {
                let reason = format!("it has more than {limit} bytes, and this call takes a name at most");
                Failure::invalid("the request", reason)
            }
        }
    }

    fn into_error(self) -> BoxError {
        let status = self.failure().into();
        BodyLimitError { reason: self, status }.into()
    }
}

/// Converts a body error to a [`Failure`].
pub fn body_failure(error: axum::Error) -> Failure {
    let mut cause: Option<&(dyn StdError + 'static)> = Some(&error);
    while let Some(found) = cause {
        if let Some(exceeded) = found.downcast_ref::<BodyLimitError>() {
            return exceeded.reason.failure();
        }
        cause = found.source();
    }
    Failure::Unavailable {
        what: "the rest of the request".to_owned(),
        source: Some(error.into()),
    }
}

/// Wraps a body so that it fails when it exceeds these limits.
pub(crate) fn bounded(body: Body, bounds: BodyLimits) -> Body {
    Body::new(BoundedBody {
        body,
        remaining: bounds.bytes,
        bounds,
        idle_timer: None,
    })
}

struct BoundedBody {
    body: Body,
    bounds: BodyLimits,
    /// The remaining byte allowance.
    remaining: usize,
    /// The idle timer. `None` while data is arriving.
    idle_timer: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for BoundedBody {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) {
            this.idle_timer = None;
            let bytes = match &frame {
                Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
                Some(Err(_)) | None => 0,
            };
            return Poll::Ready(match this.remaining.checked_sub(bytes) {
                Some(remaining) => {
                    this.remaining = remaining;
                    frame.map(|frame| frame.map_err(axum::Error::into_inner))
                }
                None => Some(Err(ExceededLimit::Size(this.bounds.bytes).into_error())),
            });
        }
        let Some(limit) = this.bounds.idle_timeout else {
            return Poll::Pending;
        };
        // sleep: an idle client produces no event.
        let timer = this.idle_timer.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(timer.as_mut().poll(context));
        Poll::Ready(Some(Err(ExceededLimit::Idle(limit).into_error())))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use axum::body::to_bytes;
    use futures::stream;
    use tokio::time::timeout;

    use super::*;

    const PARTS: u32 = 5;

    #[tokio::test(start_paused = true)]
    async fn active_stream_outlasts_the_idle_timeout() {
        let delay = IDLE_TIMEOUT - Duration::from_secs(1);
        let parts = stream::unfold(0, move |sent| async move {
            timeout(delay, pending::<()>()).await.unwrap_err();
            (sent < PARTS).then_some((Ok::<_, axum::Error>(Bytes::from_static(b"part")), sent + 1))
        });
        let body = bounded(Body::from_stream(parts), BodyLimits::default());
        let bytes = to_bytes(body, usize::MAX).await;
        assert_eq!(bytes.unwrap().len(), 4 * PARTS as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn idle_request_fails_with_deadline_exceeded() {
        let silent = || {
            let silent = Body::from_stream(stream::pending::<Result<Bytes, axum::Error>>());
            to_bytes(bounded(silent, BodyLimits::default()), usize::MAX)
        };
        let status = Status::from_error(Box::new(silent().await.unwrap_err()));
        assert_eq!(status.code(), tonic::Code::DeadlineExceeded, "{status}");
        let failure = body_failure(silent().await.unwrap_err());
        assert!(matches!(failure, Failure::DeadlineExceeded { .. }), "{failure}");
    }

    #[tokio::test]
    async fn unauthenticated_request_size_is_limited() {
        let bounds = BodyLimits {
            bytes: PUBLIC_REQUEST_BYTES_MAX,
            ..BodyLimits::default()
        };
        let sent = |parts: usize| {
            let part = || Ok::<_, axum::Error>(Bytes::from(vec![0; PUBLIC_REQUEST_BYTES_MAX / 2]));
            let parts = stream::iter((0..parts).map(move |_| part()));
            to_bytes(bounded(Body::from_stream(parts), bounds), usize::MAX)
        };
        assert_eq!(sent(2).await.unwrap().len(), PUBLIC_REQUEST_BYTES_MAX);
        let message = body_failure(sent(3).await.unwrap_err()).to_string();
        assert_eq!(
            message,
            "the request is invalid: it has more than 262144 bytes, and this call takes a name at most"
        );
    }
}
