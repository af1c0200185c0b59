//! Runs sequential requests inline on their connection's task.
//!
//! Hyper spawns a task per HTTP/2 request. Waking that task and then the connection's, often across threads, takes longer than a
//! small request, and splits the response into several writes. A lone request therefore runs on the connection's task, with one
//! wakeup and one write.
//!
//! Invariants: concurrent requests get their own tasks, so none blocks another. A panic aborts only its request.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures::task::AtomicWaker;
use hyper::rt::Executor;

/// How many times a connection is polled before yielding to other tasks.
const ROUNDS_MAX: usize = 8;

/// A future that handles a request and sends its response.
type Request = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Requests received on a connection that have not been dispatched yet. Clones share the queue.
#[derive(Clone, Default)]
pub(super) struct Received(Arc<Mutex<Vec<Request>>>);

/// Drives a connection and its requests.
pub(super) struct Attendance {
    received: Received,
    /// The request in progress, if it is the only one.
    alone: Option<Request>,
    bell: Arc<Bell>,
    /// Notifies `bell`.
    waker: Waker,
}

/// Wakes the connection's task unless it is running, in which case it checks `has_rung` before it yields.
#[derive(Default)]
struct Bell {
    task: AtomicWaker,
    is_awake: AtomicBool,
    has_rung: AtomicBool,
}

impl<F> Executor<F> for Received
where
    F: Future<Output = ()> + Send + 'static,
{
    fn execute(&self, request: F) {
        self.lock().push(Box::pin(request));
    }
}

impl Received {
    fn lock(&self) -> MutexGuard<'_, Vec<Request>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for Bell {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.has_rung.store(true, Ordering::SeqCst);
        if !self.is_awake.load(Ordering::SeqCst) {
            self.task.wake();
        }
    }
}

impl Attendance {
    /// Creates a driver for the connection that feeds this queue.
    pub(super) fn new(received: Received) -> Self {
        let bell = Arc::new(Bell::default());
        Self {
            received,
            alone: None,
            waker: Waker::from(Arc::clone(&bell)),
            bell,
        }
    }

    /// Polls the connection, and its request if there is only one, until both are pending.
    pub(super) fn poll<T>(
        &mut self,
        task: &mut Context<'_>,
        mut connection: impl FnMut(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        self.bell.task.register(task.waker());
        for _ in 0..ROUNDS_MAX {
            self.bell.is_awake.store(true, Ordering::SeqCst);
            // The polls below observe all earlier wakeups.
            self.bell.has_rung.swap(false, Ordering::SeqCst);
            let mut context = Context::from_waker(&self.waker);
            let polled = connection(&mut context);
            deal(&mut self.received.lock(), &mut self.alone, polled.is_ready());
            if polled.is_ready() {
                return polled;
            }
            answer(&mut self.alone, &mut context);
            self.bell.is_awake.store(false, Ordering::SeqCst);
            if !self.bell.has_rung.load(Ordering::SeqCst) {
                return Poll::Pending;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }
}

/// Keeps a lone request inline. Spawns concurrent requests, and any that remain when the connection closes.
fn deal(received: &mut Vec<Request>, alone: &mut Option<Request>, is_over: bool) {
    match received.len() {
        0 if !is_over => {}
        1 if !is_over && alone.is_none() => *alone = received.pop(),
        _ => {
            let several = alone.take().into_iter().chain(received.drain(..));
            several.for_each(|request| drop(tokio::spawn(request)));
        }
    }
}

/// Polls the inline request.
fn answer(alone: &mut Option<Request>, context: &mut Context<'_>) {
    let polled = alone
        .as_mut()
        .map(|request| catch_unwind(AssertUnwindSafe(|| request.as_mut().poll(context))));
    // A request that has panicked is dropped, which resets its stream.
    if !matches!(polled, Some(Ok(Poll::Pending))) {
        *alone = None;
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
    struct Woken(AtomicUsize);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_request_alone_is_answered_at_once_and_its_connection_sends_the_answer_without_being_woken() {
        let received = Received::default();
        let mut attendance = Attendance::new(received.clone());
        let woken = Arc::new(Woken::default());
        let task = Waker::from(Arc::clone(&woken));
        let answer = Arc::new(AtomicBool::new(false));
        let mut is_received = false;
        let sent = attendance.poll(&mut Context::from_waker(&task), |context| {
            if !std::mem::replace(&mut is_received, true) {
                let (answer, connection) = (Arc::clone(&answer), context.waker().clone());
                received.execute(async move {
                    answer.store(true, Ordering::SeqCst);
                    connection.wake();
                });
            }
            match answer.load(Ordering::SeqCst) {
                true => Poll::Ready(()),
                false => Poll::Pending,
            }
        });
        assert!(sent.is_ready());
        assert_eq!(woken.0.load(Ordering::SeqCst), 0);
    }

    #[test]
    fn what_happens_while_the_connection_sleeps_wakes_its_task() {
        let mut attendance = Attendance::new(Received::default());
        let woken = Arc::new(Woken::default());
        let task = Waker::from(Arc::clone(&woken));
        let mut bell = None;
        let polled = attendance.poll(&mut Context::from_waker(&task), |context| {
            bell = Some(context.waker().clone());
            Poll::<()>::Pending
        });
        assert!(polled.is_pending() && woken.0.load(Ordering::SeqCst) == 0);
        bell.unwrap().wake();
        assert_eq!(woken.0.load(Ordering::SeqCst), 1);
    }

    #[tokio::test]
    async fn requests_that_are_there_together_have_tasks_of_their_own() {
        let received = Received::default();
        let mut attendance = Attendance::new(received.clone());
        let mut asked = Vec::new();
        // The first request blocks, and stays inline until the second arrives.
        for others in [false, true] {
            let ((go, wait), (sender, answer)) = (oneshot::channel::<()>(), oneshot::channel::<()>());
            received.execute(async move {
                wait.await.unwrap();
                sender.send(()).unwrap();
            });
            asked.push((go, answer));
            let polled = attendance.poll(&mut Context::from_waker(&noop_waker()), |_| Poll::<()>::Pending);
            assert!(polled.is_pending());
            assert_eq!(attendance.alone.is_none(), others);
        }
        // The connection is no longer polled.
        for (go, answer) in asked {
            go.send(()).unwrap();
            answer.await.unwrap();
        }
    }

    #[test]
    fn a_panic_ends_the_request_and_not_the_connection() {
        let received = Received::default();
        let mut attendance = Attendance::new(received.clone());
        received.execute(async { panic!("intentional panic") });
        let polled = attendance.poll(&mut Context::from_waker(&noop_waker()), |_| Poll::<()>::Pending);
        assert!(polled.is_pending() && attendance.alone.is_none());
    }
}
