//! Watches whether a client takes the answer to a request, and ends the request if it does not.
//!
//! HTTP/2 lets a client hold back the answer to one request while others go on. The library then waits for room with a part of the answer
//! in its hands, and asks for no other. Over HTTP/1 the whole connection waits, and the system ends it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::Executor;
use tokio::time::{Instant, Sleep, sleep};

use super::attendance::Received;

/// An answer of which a client takes nothing for so long is ended.
pub(crate) const UNREAD_MAX: Duration = Duration::from_secs(300);

/// How far the answer to one request is. Clones share it, and the last one goes when the request is over.
#[derive(Debug, Clone, Default)]
pub(crate) struct Delivery(Arc<Progress>);

#[derive(Debug, Default)]
struct Progress {
    /// Odd while a part has been handed over and the library has not asked for the next one.
    parts: AtomicU32,
    /// The connection of the request, which is in use as long as this is there.
    _connection: Arc<()>,
}

impl Delivery {
    /// The library asks for a part, so it has sent those before, or has room for them.
    pub(crate) fn asked(&self) {
        if self.is_waiting() {
            self.0.parts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// A part is handed over.
    pub(crate) fn handed_over(&self) {
        if !self.is_waiting() {
            self.0.parts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether a part is with the library, which waits for room.
    pub(crate) fn is_waiting(&self) -> bool {
        self.0.parts.load(Ordering::Relaxed) % 2 == 1
    }

    /// Carries out a request with the sending of its answer, until it ends or its client has taken nothing for too long. A request that is
    /// dropped resets its stream.
    async fn watch(self, request: impl Future<Output = ()>) {
        let mut request = pin!(request);
        let mut unread = None;
        poll_fn(|context| match request.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => self.poll_unread(&mut unread, context),
        })
        .await;
    }

    /// Ready when the client has not taken the last part for too long. `unread` has the part that is waited for.
    fn poll_unread(
        &self,
        unread: &mut Option<(u32, Pin<Box<Sleep>>)>,
        context: &mut Context<'_>,
    ) -> Poll<()> {
        if !self.is_waiting() {
            *unread = None;
            return Poll::Pending;
        }
        let part = self.0.parts.load(Ordering::Relaxed);
        // sleep: a client that takes nothing sends no event.
        let (known, limit) = unread.get_or_insert_with(|| (part, Box::pin(sleep(UNREAD_MAX))));
        if *known != part {
            *known = part;
            limit.as_mut().reset(Instant::now() + UNREAD_MAX);
        }
        limit.as_mut().poll(context)
    }
}

/// Hands the requests of a connection over to whoever attends to them, each with its delivery. Clones are the same.
#[derive(Clone)]
pub(super) struct Deliveries(Arc<Shared>);

struct Shared {
    received: Received,
    /// The delivery of the request that the library is just taking from the connection.
    next: Mutex<Option<Delivery>>,
    /// Every delivery has a clone.
    connection: Arc<()>,
    has_begun: AtomicBool,
}

impl Deliveries {
    /// Those of the requests that are received here.
    pub(super) fn new(received: Received) -> Self {
        Self(Arc::new(Shared {
            received,
            next: Mutex::default(),
            connection: Arc::default(),
            has_begun: AtomicBool::new(false),
        }))
    }

    /// The delivery of a request that has just come. The library hands this request over before it takes the next one.
    pub(super) fn begin(&self) -> Delivery {
        self.0.has_begun.store(true, Ordering::Relaxed);
        let delivery = Delivery(Arc::new(Progress {
            parts: AtomicU32::new(0),
            _connection: Arc::clone(&self.0.connection),
        }));
        *self.next() = Some(delivery.clone());
        delivery
    }

    /// Whether no request is in progress, and none has come since this was asked the last time.
    pub(super) fn are_over(&self) -> bool {
        !self.0.has_begun.swap(false, Ordering::Relaxed) && Arc::strong_count(&self.0.connection) == 1
    }

    /// Ignores poisoning, because no code panics while it holds the lock.
    fn next(&self) -> MutexGuard<'_, Option<Delivery>> {
        self.0.next.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<F> Executor<F> for Deliveries
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        let next = self.next().take();
        match next {
            Some(delivery) => self.0.received.execute(delivery.watch(request)),
            None => self.0.received.execute(request),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::timeout;

    use super::*;

    const NEARLY: Duration = UNREAD_MAX.saturating_sub(Duration::from_secs(1));

    #[tokio::test(start_paused = true)]
    async fn an_answer_that_nobody_takes_is_not_kept_for_ever() {
        let (delivery, begun) = (Delivery::default(), Instant::now());
        let answer = delivery.clone();
        let request = async move {
            for _ in 0..5 {
                answer.asked();
                answer.handed_over();
                // The client takes each part at the last moment, and the last one never.
                timeout(NEARLY, pending::<()>()).await.unwrap_err();
            }
            pending::<()>().await;
        };
        delivery.watch(request).await;
        let taken = begun.elapsed();
        assert!(taken > 4 * NEARLY && taken < 6 * NEARLY, "{taken:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_may_be_worked_on_for_as_long_as_it_takes() {
        let (delivery, begun) = (Delivery::default(), Instant::now());
        let answer = delivery.clone();
        let request = async move {
            answer.handed_over();
            answer.asked();
            timeout(10 * UNREAD_MAX, pending::<()>()).await.unwrap_err();
        };
        delivery.watch(request).await;
        assert_eq!(begun.elapsed(), 10 * UNREAD_MAX);
    }
}
