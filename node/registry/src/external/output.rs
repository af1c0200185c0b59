//! Forwards a process's standard output and standard error to the node's log.
//!
//! Invariant: a process cannot exhaust the node's memory or flood its log: long lines are truncated, and excess lines are only
//! counted. The output is always drained, so the process never blocks on it.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Child;
use tokio::task::JoinHandle;
use tokio::time::Instant;

/// The maximum line length.
const LINE_BYTES: usize = 2_000;
/// The maximum lines logged per second and stream.
const LINES_PER_SECOND: u32 = 50;
/// The number of trailing lines retained to explain an exit.
const TAIL_LINES: usize = 3;
/// How long to wait for the last line of a process that has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// The last lines of a process.
type Tail = Arc<Mutex<VecDeque<String>>>;

/// Reads the output of a process as long as there is any.
#[derive(Debug)]
pub(super) struct Output {
    tail: Tail,
    readers: Vec<JoinHandle<()>>,
}

impl Output {
    /// Starts reading. `name` identifies the model.
    pub(super) fn follow(name: &str, process: &mut Child) -> Self {
        let tail = Tail::default();
        let stdout = process.stdout.take();
        let stderr = process.stderr.take();
        let log = || Log::new(name.to_owned(), Arc::clone(&tail));
        let stdout = stdout.map(|stream| tokio::spawn(read(stream, log())));
        let stderr = stderr.map(|stream| tokio::spawn(read(stream, log())));
        Self {
            readers: stdout.into_iter().chain(stderr).collect(),
            tail,
        }
    }

    /// The last lines of a process that has ended.
    pub(super) async fn tail(&mut self) -> String {
        let readers = futures::future::join_all(self.readers.drain(..));
        // Descendants of the process may still hold the pipes open.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, readers).await;
        let mut tail = self.tail.lock();
        tail.make_contiguous().join("; ")
    }
}

async fn read(stream: impl AsyncRead + Unpin, mut log: Log) {
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    loop {
        let part = match stream.fill_buf().await {
            Ok([]) | Err(_) => break,
            Ok(part) => part,
        };
        let end = part.iter().position(|byte| *byte == b'\n');
        let text = &part[..end.unwrap_or(part.len())];
        line.extend_from_slice(&text[..text.len().min(LINE_BYTES - line.len())]);
        let read = end.map_or(part.len(), |end| end + 1);
        stream.consume(read);
        if end.is_some() {
            log.line(&line);
            line.clear();
        }
    }
    log.line(&line);
}

/// The lines of a stream.
struct Log {
    name: String,
    tail: Tail,
    /// The start of the current rate limit window.
    since: Instant,
    lines: u32,
}

impl Log {
    fn new(name: String, tail: Tail) -> Self {
        Self {
            name,
            tail,
            since: Instant::now(),
            lines: 0,
        }
    }

    fn push_tail(&self, line: &str) {
        let mut tail = self.tail.lock();
        tail.push_back(line.to_owned());
        if tail.len() > TAIL_LINES {
            tail.pop_front();
        }
    }

    fn line(&mut self, line: &[u8]) {
        let line = String::from_utf8_lossy(line);
        let line = line.trim_end();
        if line.is_empty() {
            return;
        }
        self.push_tail(line);
        if self.since.elapsed() >= Duration::from_secs(1) {
            if let Some(left_out) = self
                .lines
                .checked_sub(LINES_PER_SECOND)
                .filter(|count| *count > 0)
            {
                tracing::warn!(
                    model = self.name,
                    left_out,
                    "external model output is rate limited"
                );
            }
            self.since = Instant::now();
            self.lines = 0;
        }
        self.lines = self.lines.saturating_add(1);
        if self.lines <= LINES_PER_SECOND {
            tracing::info!(model = self.name, line, "external model output");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn tail_of(text: &[u8]) -> String {
        let mut output = Output {
            tail: Tail::default(),
            readers: Vec::new(),
        };
        read(text, Log::new("m".to_owned(), Arc::clone(&output.tail))).await;
        output.tail().await
    }

    #[tokio::test]
    async fn tail_is_retained_and_long_lines_are_truncated() {
        assert_eq!(tail_of(b"1\n2\n\n3\n4\n").await, "2; 3; 4");
        assert_eq!(tail_of(b"without an end").await, "without an end");
        let long = [vec![b'a'; 3 * LINE_BYTES], b"\nb".to_vec()].concat();
        assert!(tail_of(&long).await.ends_with("a; b"));
        assert_eq!(tail_of(&long[..3 * LINE_BYTES]).await.len(), LINE_BYTES);
    }
}
