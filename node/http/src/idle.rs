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
const SILENT_MAX: Duration = Duration::from_secs(60);
/// The maximum size of an unauthenticated request. Such calls take at most a name.
pub(crate) const UNPROVED_BYTES_MAX: usize = 256 << 10;

/// Limits on a request body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bounds {
    /// The longest wait for the next frame, or `None` for no limit.
    pub silence: Option<Duration>,
    /// The maximum total size.
    pub bytes: usize,
}

impl Default for Bounds {
    /// The limits for most calls, which enforce their own size limits.
    fn default() -> Self {
        Self {
            silence: Some(SILENT_MAX),
            bytes: usize::MAX,
        }
    }
}

/// The error for a body that exceeds a limit. Its source is the client's status, because tonic looks for it there.
#[derive(Debug, thiserror::Error)]
#[error("the request body was not fully read")]
struct Cut {
    why: Why,
    #[source]
    status: Status,
}

#[derive(Debug, Clone, Copy)]
enum Why {
    /// No data arrived for this long.
    Silent(Duration),
    /// The body exceeds this many bytes.
    Large(usize),
}

impl Why {
    fn failure(self) -> Failure {
        match self {
            Self::Silent(limit) => Failure::DeadlineExceeded {
                what: format!("the next part of the request, awaited for {} s,", limit.as_secs()),
            },
            Self::Large(limit) => {
                let reason = format!("it has more than {limit} bytes, and this call takes a name at most");
                Failure::invalid("the request", reason)
            }
        }
    }

    fn cut(self) -> BoxError {
        let status = self.failure().into();
        Cut { why: self, status }.into()
    }
}

/// Converts a body error to a [`Failure`].
pub fn broken(error: axum::Error) -> Failure {
    let mut cause: Option<&(dyn StdError + 'static)> = Some(&error);
    while let Some(found) = cause {
        if let Some(cut) = found.downcast_ref::<Cut>() {
            return cut.why.failure();
        }
        cause = found.source();
    }
    Failure::Unavailable {
        what: "the rest of the request".to_owned(),
        source: Some(error.into()),
    }
}

/// Wraps a body so that it fails when it exceeds these limits.
pub(crate) fn bounded(body: Body, bounds: Bounds) -> Body {
    Body::new(Bounded {
        body,
        left: bounds.bytes,
        bounds,
        silence: None,
    })
}

struct Bounded {
    body: Body,
    bounds: Bounds,
    /// The remaining byte allowance.
    left: usize,
    /// The idle timer. `None` while data is arriving.
    silence: Option<Pin<Box<Sleep>>>,
}

impl HttpBody for Bounded {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = &mut *self;
        if let Poll::Ready(frame) = Pin::new(&mut this.body).poll_frame(context) {
            this.silence = None;
            let bytes = match &frame {
                Some(Ok(frame)) => frame.data_ref().map_or(0, Bytes::len),
                Some(Err(_)) | None => 0,
            };
            return Poll::Ready(match this.left.checked_sub(bytes) {
                Some(left) => {
                    this.left = left;
                    frame.map(|frame| frame.map_err(axum::Error::into_inner))
                }
                None => Some(Err(Why::Large(this.bounds.bytes).cut())),
            });
        }
        let Some(limit) = this.bounds.silence else {
            return Poll::Pending;
        };
        // sleep: an idle client produces no event.
        let silence = this.silence.get_or_insert_with(|| Box::pin(sleep(limit)));
        ready!(silence.as_mut().poll(context));
        Poll::Ready(Some(Err(Why::Silent(limit).cut())))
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
    async fn a_stream_may_take_longer_than_the_limit_as_long_as_something_comes() {
        let nearly = SILENT_MAX - Duration::from_secs(1);
        let parts = stream::unfold(0, move |sent| async move {
            timeout(nearly, pending::<()>()).await.unwrap_err();
            (sent < PARTS).then_some((Ok::<_, axum::Error>(Bytes::from_static(b"part")), sent + 1))
        });
        let body = bounded(Body::from_stream(parts), Bounds::default());
        let whole = to_bytes(body, usize::MAX).await;
        assert_eq!(whole.unwrap().len(), 4 * PARTS as usize);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_of_which_nothing_comes_ends_with_a_deadline() {
        let silent = || {
            let silent = Body::from_stream(stream::pending::<Result<Bytes, axum::Error>>());
            to_bytes(bounded(silent, Bounds::default()), usize::MAX)
        };
        let status = Status::from_error(Box::new(silent().await.unwrap_err()));
        assert_eq!(status.code(), tonic::Code::DeadlineExceeded, "{status}");
        let failure = broken(silent().await.unwrap_err());
        assert!(matches!(failure, Failure::DeadlineExceeded { .. }), "{failure}");
    }

    #[tokio::test]
    async fn of_somebody_who_proves_nothing_only_a_small_request_is_read() {
        let bounds = Bounds {
            bytes: UNPROVED_BYTES_MAX,
            ..Bounds::default()
        };
        let sent = |parts: usize| {
            let part = || Ok::<_, axum::Error>(Bytes::from(vec![0; UNPROVED_BYTES_MAX / 2]));
            let parts = stream::iter((0..parts).map(move |_| part()));
            to_bytes(bounded(Body::from_stream(parts), bounds), usize::MAX)
        };
        assert_eq!(sent(2).await.unwrap().len(), UNPROVED_BYTES_MAX);
        let refused = broken(sent(3).await.unwrap_err()).to_string();
        assert_eq!(
            refused,
            "the request is invalid: it has more than 262144 bytes, and this call takes a name at most"
        );
    }
}
