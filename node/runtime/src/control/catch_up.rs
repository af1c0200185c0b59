//! Detects when the copy has caught up after startup: when it includes all writes acknowledged before a linearizable read.

use std::sync::atomic::Ordering;
use std::time::Duration;

use covey_cluster::{Consistency, Host};
use covey_proto::retry::RetryPolicy;
use covey_state::GroupId;
use futures::future::BoxFuture;
use tokio::time::{Instant, sleep};

use super::ControlWatch;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause after a failed attempt.
const RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(100));

/// Requests the log position from the leader of group 0, with retries, and waits until the copy has reached it.
pub fn confirm_caught_up(host: Host, control: ControlWatch) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut backoff = RETRY.backoff();
        loop {
            let deadline = Instant::now() + ATTEMPT_TIMEOUT;
            let read = host.read(GroupId::CONTROL, Consistency::Linearizable, deadline);
            if let Ok(point) = read.await
                && control
                    .wait_for(|snapshot| snapshot.index >= point.index, deadline)
                    .await
                    .is_ok()
            {
                return control.caught_up.store(true, Ordering::Release);
            }
            // sleep: no event reports a new replica or a new leader.
            sleep(backoff.next_delay()).await;
        }
    })
}
