//! Cancels requests whose client stops reading the response.
//!
//! An HTTP/2 client can stall one response while others continue. Hyper then holds a frame while it waits for flow control
//! capacity, and stops polling the body. With HTTP/1 the whole connection stalls, and the OS closes it.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::Executor;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, Sleep, sleep};

use super::driver::RequestQueue;

/// A response is cancelled if the client reads nothing for this long.
pub(crate) const STALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The send progress of one response. Clones share it, and the last is dropped when the request ends.
#[derive(Debug, Clone, Default)]
pub(crate) struct Delivery(Arc<Progress>);

#[derive(Debug, Default)]
struct Progress {
    /// Odd while hyper holds a frame and has not polled for the next.
    parts: AtomicU32,
    /// Marks the request's connection as in use.
    _connection: Arc<()>,
}

impl Delivery {
    /// Records that hyper polled for a frame, so it has sent the earlier ones or has capacity for them.
    pub(crate) fn on_poll(&self) {
        if self.is_waiting() {
            self.0.parts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records that a frame was passed to hyper.
    pub(crate) fn on_frame(&self) {
        if !self.is_waiting() {
            self.0.parts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Whether hyper holds a frame and is waiting for capacity.
    pub(crate) fn is_waiting(&self) -> bool {
        self.0.parts.load(Ordering::Relaxed) % 2 == 1
    }

    /// Runs a request until its response is sent or the client stalls for too long. Dropping the request resets its stream.
    async fn watch(self, request: impl Future<Output = ()>) {
        let mut request = pin!(request);
        let mut unread = None;
        poll_fn(|context| match request.as_mut().poll(context) {
            Poll::Ready(()) => Poll::Ready(()),
            Poll::Pending => self.poll_unread(&mut unread, context),
        })
        .await;
    }

    /// Ready when the last frame has been unread for too long. `unread` holds its number and timer.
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
        // sleep: a stalled client produces no event.
        let (last_part, timer) = unread.get_or_insert_with(|| (part, Box::pin(sleep(STALL_TIMEOUT))));
        if *last_part != part {
            *last_part = part;
            timer.as_mut().reset(Instant::now() + STALL_TIMEOUT);
        }
        timer.as_mut().poll(context)
    }
}

/// An executor that queues a connection's requests, each with its [`Delivery`]. Clones share state.
#[derive(Clone)]
pub(super) struct DeliveryTracker(Arc<Shared>);

struct Shared {
    queue: RequestQueue,
    /// The delivery of the request that hyper is currently dispatching.
    next: Mutex<Option<Delivery>>,
    /// Every delivery has a clone.
    connection: Arc<()>,
    has_new_request: AtomicBool,
}

impl DeliveryTracker {
    /// Creates a tracker that feeds this queue.
    pub(super) fn new(queue: RequestQueue) -> Self {
        Self(Arc::new(Shared {
            queue,
            next: Mutex::default(),
            connection: Arc::default(),
            has_new_request: AtomicBool::new(false),
        }))
    }

    /// Starts tracking a new request. Hyper passes it to the executor before reading the next one.
    pub(super) fn begin(&self) -> Delivery {
        self.0.has_new_request.store(true, Ordering::Relaxed);
        let delivery = Delivery(Arc::new(Progress {
            parts: AtomicU32::new(0),
            _connection: Arc::clone(&self.0.connection),
        }));
        *self.next() = Some(delivery.clone());
        delivery
    }

    /// Whether no request is in flight and none has arrived since the last call.
    pub(super) fn is_idle(&self) -> bool {
        !self.0.has_new_request.swap(false, Ordering::Relaxed) && Arc::strong_count(&self.0.connection) == 1
    }

    fn next(&self) -> MutexGuard<'_, Option<Delivery>> {
        self.0.next.lock()
    }
}

impl<F> Executor<F> for DeliveryTracker
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        let next = self.next().take();
        match next {
            Some(delivery) => self.0.queue.execute(delivery.watch(request)),
            None => self.0.queue.execute(request),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use tokio::time::timeout;

    use super::*;

    const JUST_UNDER_TIMEOUT: Duration = STALL_TIMEOUT.saturating_sub(Duration::from_secs(1));

    #[tokio::test(start_paused = true)]
    async fn unread_response_times_out() {
        let delivery = Delivery::default();
        let started = Instant::now();
        let response = delivery.clone();
        let request = async move {
            for _ in 0..5 {
                response.on_poll();
                response.on_frame();
                // The client reads each frame just before the timeout, and never reads the last.
                timeout(JUST_UNDER_TIMEOUT, pending::<()>()).await.unwrap_err();
            }
            pending::<()>().await;
        };
        delivery.watch(request).await;
        let elapsed = started.elapsed();
        assert!(
            elapsed > 4 * JUST_UNDER_TIMEOUT && elapsed < 6 * JUST_UNDER_TIMEOUT,
            "{elapsed:?}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn slow_handler_does_not_time_out() {
        let delivery = Delivery::default();
        let started = Instant::now();
        let response = delivery.clone();
        let request = async move {
            response.on_frame();
            response.on_poll();
            timeout(10 * STALL_TIMEOUT, pending::<()>()).await.unwrap_err();
        };
        delivery.watch(request).await;
        assert_eq!(started.elapsed(), 10 * STALL_TIMEOUT);
    }
}
