//! Counts what has become of a prediction at the node that it came to.
//!
//! Invariant: a request that is wrong itself, or that its client has given up early, does not count against the deployment.

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use tokio::time::Instant;
use tonic::Code;

/// A request under way. One that is dropped when its time is up has failed.
pub(super) struct Outcome<'a> {
    context: &'a Context,
    deployment: &'a str,
    begun: Instant,
    /// `None` when it has ended.
    deadline: Option<Instant>,
}

impl<'a> Outcome<'a> {
    pub(super) fn begin(context: &'a Context, deployment: &'a str, deadline: Instant) -> Self {
        Self {
            context,
            deployment,
            begun: Instant::now(),
            deadline: Some(deadline),
        }
    }

    /// Counts the end of the request. Full queues are counted where they are.
    pub(super) fn end(mut self, failure: Option<&Failure>) {
        self.deadline = None;
        match failure.map(|failure| failure.code().0) {
            None => {
                let seconds = &self.context.metrics.serving.seconds;
                let took = self.begun.elapsed().as_secs_f64();
                seconds.with_label_values(&[self.deployment]).observe(took);
            }
            Some(Code::Internal | Code::Unavailable | Code::DeadlineExceeded | Code::DataLoss) => self.fail(),
            Some(_) => {}
        }
    }

    fn fail(&self) {
        // A name that a client has made up must not become a label.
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

impl Drop for Outcome<'_> {
    fn drop(&mut self) {
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            self.fail();
        }
    }
}
