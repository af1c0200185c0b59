//! Records a prediction's outcome on the node that received the request.
//!
//! Invariant: invalid requests, and requests that the client cancels early, do not count against the deployment.

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use tokio::time::Instant;
use tonic::Code;

/// An in-flight request. It counts as failed if dropped after its deadline.
pub(crate) struct OutcomeGuard<'a> {
    context: &'a Context,
    deployment: &'a str,
    started_at: Instant,
    /// `None` when it has ended.
    deadline: Option<Instant>,
}

impl<'a> OutcomeGuard<'a> {
    pub(crate) fn begin(context: &'a Context, deployment: &'a str, deadline: Instant) -> Self {
        Self {
            context,
            deployment,
            started_at: Instant::now(),
            deadline: Some(deadline),
        }
    }

    /// Records the outcome. Rejections for full queues are counted at the queue.
    pub(crate) fn end(mut self, failure: Option<&Failure>) {
        self.deadline = None;
        match failure.map(|failure| failure.code().0) {
            None => {
                let seconds = &self.context.metrics.serving.seconds;
                let elapsed = self.started_at.elapsed().as_secs_f64();
                seconds.with_label_values(&[self.deployment]).observe(elapsed);
            }
            Some(Code::Internal | Code::Unavailable | Code::DeadlineExceeded | Code::DataLoss) => self.fail(),
            Some(_) => {}
        }
    }

    fn fail(&self) {
        // An arbitrary name from a client must not become a label.
        if self
            .context
            .control
            .current()
            .deployments
            .contains_key(self.deployment)
        {
            let failed = &self.context.metrics.serving.failed;
            failed.with_label_values(&[self.deployment]).inc();
        }
    }
}

impl Drop for OutcomeGuard<'_> {
    fn drop(&mut self) {
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            self.fail();
        }
    }
}
