//! Lets a write finish although its client has disconnected, without the cost of a task in the usual case.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use tokio::runtime::Handle;

/// Runs `work` in the calling task. If the returned future is dropped early, `work` continues in a task of its own, so it must
/// have a deadline.
pub fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = T> + Send {
    Completion(Some(Box::pin(work)))
}

/// The work, until it is done.
struct Completion<T: Send + 'static>(Option<BoxFuture<'static, T>>);

impl<T: Send + 'static> Future for Completion<T> {
    type Output = T;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        let work = self.0.as_mut().expect("a future is not polled after it is ready");
        let output = ready!(work.as_mut().poll(context));
        self.0 = None;
        Poll::Ready(output)
    }
}

impl<T: Send + 'static> Drop for Completion<T> {
    fn drop(&mut self) {
        if let Some(work) = self.0.take()
            && !std::thread::panicking()
            && let Ok(runtime) = Handle::try_current()
        {
            drop(runtime.spawn(work));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn work_continues_after_its_future_is_dropped() {
        let (resume, resumed) = oneshot::channel();
        let (finish, finished) = oneshot::channel();
        let work = run_to_completion(async move { finish.send(resumed.await.unwrap()).unwrap() });
        assert_eq!(work.now_or_never(), None);
        resume.send(7_u8).unwrap();
        assert_eq!(finished.await, Ok(7));
    }
}
