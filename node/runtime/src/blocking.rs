//! Runs blocking work through a single task type.
//!
//! Tokio compiles its task machinery again for every closure passed to `spawn_blocking`. Erasing the closure and its result avoids
//! that for two allocations, so use this module everywhere except on the hot paths.

use std::any::Any;

use tokio::runtime::Handle;
use tokio::task::{JoinError, JoinHandle};

/// Like [`tokio::task::spawn_blocking`]: starts `work` immediately, and does not stop it if the future is dropped.
pub fn spawn<T, F>(work: F) -> impl Future<Output = Result<T, JoinError>> + Send
where
    T: Send + 'static,
    F: FnOnce() -> T + Send + 'static,
{
    let task = spawn_work(Work::new(work));
    async move { task.await.map(Output::into_value) }
}

/// A closure with any result type.
pub(crate) struct Work(Box<dyn FnOnce() -> Output + Send>);

impl Work {
    pub(crate) fn new<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Self {
        Self(Box::new(move || Output(Box::new(work()))))
    }

    pub(crate) fn run(self) -> Output {
        (self.0)()
    }
}

/// The result of a [`Work`].
pub(crate) struct Output(Box<dyn Any + Send>);

impl Output {
    /// The closure's return value. `T` must be its type.
    pub(crate) fn into_value<T: 'static>(self) -> T {
        *self.0.downcast().expect("the work returns this type")
    }
}

fn spawn_work(work: Work) -> JoinHandle<Output> {
    Handle::current().spawn_blocking(move || work.run())
}
