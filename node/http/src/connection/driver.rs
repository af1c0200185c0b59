//! Runs sequential requests inline on their connection's task.
//!
//! Hyper spawns a task per HTTP/2 request. Waking that task and then the connection's, often across threads, takes longer than a
//! small request, and splits the response into several writes. A lone request therefore runs on the connection's task, with one
//! wakeup and one write.
//!
//! Invariants: concurrent requests get their own tasks, so none blocks another. A panic aborts only its request.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;
use hyper::rt::Executor;
use parking_lot::{Mutex, MutexGuard};

/// How many times a connection is polled before yielding to other tasks.
const ROUNDS_MAX: usize = 8;

/// A future that handles a request and sends its response.
type Request = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Requests received on a connection that have not been dispatched yet. Clones share the queue.
#[derive(Clone, Default)]
pub(super) struct RequestQueue(Arc<Mutex<Vec<Request>>>);

/// Drives a connection and its requests.
pub(super) struct ConnectionDriver {
    queue: RequestQueue,
    /// The request in progress, if it is the only one.
    inline: Option<Request>,
    signal: Arc<WakeSignal>,
    /// Notifies `signal`.
    waker: Waker,
}

/// Wakes the connection's task unless it is running, in which case it checks `is_notified` before it yields.
#[derive(Default)]
struct WakeSignal {
    task: AtomicWaker,
    is_awake: AtomicBool,
    is_notified: AtomicBool,
}

impl<F> Executor<F> for RequestQueue
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        self.lock().push(Box::pin(request));
    }
}

impl RequestQueue {
    fn lock(&self) -> MutexGuard<'_, Vec<Request>> {
        self.0.lock()
    }
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.is_notified.store(true, Ordering::SeqCst);
        if !self.is_awake.load(Ordering::SeqCst) {
            self.task.wake();
        }
    }
}

impl ConnectionDriver {
    /// Creates a driver for the connection that feeds this queue.
    pub(super) fn new(queue: RequestQueue) -> Self {
        let signal = Arc::new(WakeSignal::default());
        Self {
            queue,
            inline: None,
            waker: Waker::from(Arc::clone(&signal)),
            signal,
        }
    }

    /// Polls the connection, and its request if there is only one, until both are pending.
    pub(super) fn poll<T>(
        &mut self,
        task: &mut Context<'_>,
        mut connection: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.signal.task.register(task.waker());
        for _ in 0..ROUNDS_MAX {
            self.signal.is_awake.store(true, Ordering::SeqCst);
            // The polls below observe all earlier wakeups.
            self.signal.is_notified.swap(false, Ordering::SeqCst);
            let mut context = Context::from_waker(&self.waker);
            let polled = connection(&mut context);
            dispatch(&mut self.queue.lock(), &mut self.inline, polled.is_ready());
            if polled.is_ready() {
                return polled;
            }
            poll_inline(&mut self.inline, &mut context);
            self.signal.is_awake.store(false, Ordering::SeqCst);
            if !self.signal.is_notified.load(Ordering::SeqCst) {
                return Poll::Pending;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Keeps a lone request inline. Spawns concurrent requests, and any that remain when the connection closes.
fn dispatch(queue: &mut Vec<Request>, inline: &mut Option<Request>, is_closed: bool) {
    match queue.len() {
        0 if !is_closed => {}
        1 if !is_closed && inline.is_none() => *inline = queue.pop(),
        _ => {
            let requests = inline.take().into_iter().chain(queue.drain(..));
            requests.for_each(|request| drop(tokio::spawn(request)));
        }
    }
}

/// Polls the inline request.
fn poll_inline(inline: &mut Option<Request>, context: &mut Context<'_>) {
    let polled = inline
        .as_mut()
        .map(|request| catch_unwind(AssertUnwindSafe(|| request.as_mut().poll(context))));
    // A request that has panicked is dropped, which resets its stream.
    if !matches!(polled, Some(Ok(Poll::Pending))) {
        *inline = None;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use futures::task::noop_waker;
    use tokio::sync::oneshot;

    use super::*;

    /// Counts how often it is woken.
    #[derive(Default)]
    struct WakeCounter(AtomicUsize);

    impl Wake for WakeCounter {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn lone_request_completes_inline_without_a_wakeup() {
        let queue = RequestQueue::default();
        let mut driver = ConnectionDriver::new(queue.clone());
        let woken = Arc::new(WakeCounter::default());
        let task = Waker::from(Arc::clone(&woken));
        let responded = Arc::new(AtomicBool::new(false));
        let mut is_received = false;
        let sent = driver.poll(&mut Context::from_waker(&task), |context| {
            if !std::mem::replace(&mut is_received, true) {
                let responded = Arc::clone(&responded);
                let connection = context.waker().clone();
                queue.execute(async move {
                    responded.store(true, Ordering::SeqCst);
                    connection.wake();
                });
            }
            if responded.load(Ordering::SeqCst) { Poll::Ready(()) } else { Poll::Pending }
        });
        assert!(sent.is_ready());
        assert_eq!(woken.0.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn wakeup_while_idle_wakes_the_connection_task() {
        let mut driver = ConnectionDriver::new(RequestQueue::default());
        let woken = Arc::new(WakeCounter::default());
        let task = Waker::from(Arc::clone(&woken));
        let mut waker = None;
        let polled = driver.poll(&mut Context::from_waker(&task), |context| {
            waker = Some(context.waker().clone());
            Poll::<()>::Pending
        });
        assert!(polled.is_pending() && woken.0.load(Ordering::SeqCst) == 0);
        waker.unwrap().wake();
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn concurrent_requests_get_their_own_tasks() {
        let queue = RequestQueue::default();
        let mut driver = ConnectionDriver::new(queue.clone());
        let mut requests = Vec::new();
        // The first request blocks, and stays inline until the second arrives.
        for others in [false, true] {
            let (go, wait) = oneshot::channel::<()>();
            let (sender, response) = oneshot::channel::<()>();
            queue.execute(async move {
                wait.await.unwrap();
                sender.send(()).unwrap();
            });
            requests.push((go, response));
            let polled = driver.poll(&mut Context::from_waker(&noop_waker()), |_| Poll::<()>::Pending);
            assert!(polled.is_pending());
            assert_eq!(driver.inline.is_none(), others);
        }
        // The connection is no longer polled.
        for (go, response) in requests {
            go.send(()).unwrap();
            response.await.unwrap();
        }
    }

    #[test]
    fn a_panic_ends_the_request_and_not_the_connection() {
        let queue = RequestQueue::default();
        let mut driver = ConnectionDriver::new(queue.clone());
        queue.execute(async { panic!("intentional panic") });
        let polled = driver.poll(&mut Context::from_waker(&noop_waker()), |_| Poll::<()>::Pending);
        assert!(polled.is_pending() && driver.inline.is_none());
    }
}
