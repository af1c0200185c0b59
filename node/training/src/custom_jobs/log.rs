//! The tail of a job's output.
//!
//! Invariants: it has at most [`LOG_BYTES_MAX`] bytes. Verbatim copies of the job's token are redacted, so a job that prints its
//! environment does not leak its credentials to log readers.

use std::time::Duration;

use covey_state::access::Secret;
use covey_state::jobs::custom_job::LOG_BYTES_MAX;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt as _};
use tokio::time::{MissedTickBehavior, interval};

/// The read rate limit. A process that writes faster blocks instead of consuming the node's CPU.
const READ_BYTES_MAX: usize = 64 << 10;
const READ_INTERVAL: Duration = Duration::from_millis(10);

/// A job's log, including the output of earlier attempts.
pub(super) struct Log {
    text: Mutex<Vec<u8>>,
    secret: Vec<u8>,
}

impl Log {
    pub(super) fn new(earlier: Vec<u8>, secret: &Secret) -> Self {
        Self {
            text: Mutex::new(earlier),
            secret: secret.reveal().into_bytes(),
        }
    }

    /// Appends bytes, dropping the oldest if the log is full.
    pub(super) fn append(&self, bytes: &[u8]) {
        let mut text = self.text.lock();
        let length = self.secret.len();
        let mut from = text.len().saturating_sub(length);
        text.extend_from_slice(bytes);
        while let Some(at) = text[from..]
            .windows(length)
            .position(|window| window == self.secret)
        {
            text[from + at..][..length].fill(b'*');
            from += at + length;
        }
        let excess = text.len().saturating_sub(LOG_BYTES_MAX);
        text.drain(..excess);
    }

    /// Appends a stream's output until it ends.
    pub(super) async fn follow(&self, mut output: impl AsyncRead + Unpin) {
        let mut chunk = vec![0; READ_BYTES_MAX];
        let mut ticks = interval(READ_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while let Ok(read @ 1..) = output.read(&mut chunk).await {
            self.append(&chunk[..read]);
            ticks.tick().await;
        }
    }

    /// The current contents.
    pub(super) fn text(&self) -> Vec<u8> {
        self.text.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tail_is_kept_and_secret_is_redacted_across_chunks() {
        let secret = Secret::new([7; 32]);
        let log = Log::new(vec![b'a'; LOG_BYTES_MAX], &secret);
        let text = secret.reveal();
        for chunk in [&text[..9], &text[9..], &text[..], "end"] {
            log.append(chunk.as_bytes());
        }
        let tail = String::from_utf8(log.text()).unwrap();
        assert_eq!(tail.len(), LOG_BYTES_MAX);
        assert!(tail.ends_with(&format!("a{}end", "*".repeat(2 * text.len()))));
    }
}
