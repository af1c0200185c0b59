//! The history of a run: each client operation's request, outcome and timing, as one line of JSON.
//!
//! The verdict depends on the history alone, so it can be checked again long after the run (`covey-jepsen check`). Times are
//! microseconds of one monotonic clock, counted from the start of the run. The time of a call is taken before the request is
//! sent, the time of its end after the response has arrived.

mod stream;

use std::fs::File;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::ops::Range;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

pub use self::stream::{DerivedView, StreamRow, StreamState};

/// Maximum retained client errors.
const CALL_ERRORS_MAX: usize = 20;

/// One operation of a client.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Event {
    /// The name of the client: its workload and its number.
    pub client: String,
    /// The number of the node that received the last attempt.
    pub node: usize,
    /// The name of the workload.
    pub workload: String,
    /// The object of the operation.
    pub key: String,
    /// The request.
    pub call: Call,
    /// When the operation began.
    pub called_us: u64,
    /// When the outcome was known, or when the client gave up.
    pub ended_us: u64,
    pub outcome: Outcome,
}

/// A request to an object.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "do", rename_all = "kebab-case")]
pub enum Call {
    /// Reads the object.
    Read {
        /// The requested consistency.
        fresh: ReadConsistency,
    },
    /// Sets the value.
    Write { value: u64 },
    /// Sets the value to `new` if it is `expected`.
    CompareAndSet {
        /// The expected value; 0 if there should be none.
        expected: u64,
        /// The new value.
        new: u64,
    },
    /// Appends an item to a list.
    Append { item: u64 },
    /// Adds an item to a counter.
    Add {
        /// The size of the item.
        size: i64,
    },
    /// Moves money between two accounts of a bank.
    Transfer {
        /// The number of the transfer, counted from 1 in each bank.
        step: u64,
        /// The position of the account that pays.
        from: usize,
        /// The position of the account that receives.
        to: usize,
        amount: i64,
    },
    /// Uploads a file and registers a model version that references it.
    Publish {
        /// The checksum of the content.
        checksum: u64,
    },
    /// Downloads a file while faults are active.
    Download,
    /// Downloads a file that a version references after the cluster has recovered. Retried only if it fails.
    FinalDownload,
    /// Pushes a version of an event to a stored stream.
    PushVersion {
        /// The ID of the event.
        id: i64,
        /// Unique among all events. A higher version has a later created time.
        version: i64,
        /// `None` for a deletion.
        row: Option<StreamRow>,
        /// Whether the deadline is meant to expire during the push.
        has_short_deadline: bool,
    },
    /// Declares a derived view, and waits for its backfill.
    AddView,
}

impl Call {
    /// Whether the request can change the object.
    pub(crate) fn is_write(&self) -> bool {
        !matches!(self, Self::Read { .. } | Self::Download | Self::FinalDownload)
    }
}

/// The consistency of a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ReadConsistency {
    /// The read must see everything that was acknowledged before it.
    Linearizable,
    /// The read must see the client's own writes.
    OwnWrites,
    /// The data may be at most this many milliseconds old.
    Bounded(u64),
    /// Any staleness is allowed, but the response must report it correctly.
    Local,
}

/// The outcome of an operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "is", rename_all = "kebab-case")]
pub enum Outcome {
    /// The operation completed.
    Ok {
        /// The response.
        answer: OpResponse,
    },
    /// The operation certainly did not take effect.
    Failed {
        /// The reason.
        why: String,
    },
    /// The operation may have taken effect, or may still do so.
    Unknown { why: String },
}

/// The response to an operation.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "was", rename_all = "kebab-case")]
pub enum OpResponse {
    /// The request succeeded.
    Done,
    /// The object did not have the expected value, and did not change.
    Mismatch,
    /// The current value; 0 if there is none.
    Value {
        value: u64,
        /// The staleness that the response reports, in microseconds.
        staleness_us: u64,
    },
    /// The items of a list.
    Items {
        /// The items, oldest first.
        items: Vec<u64>,
        /// For each item the one before it, which is stored together with the item.
        previous: Vec<u64>,
    },
    /// The totals of a counter.
    Total {
        /// The number of items.
        count: u64,
        /// The sum of their sizes.
        sum: i64,
    },
    /// The requested elements of a set, and how often each was counted.
    Elements { counts: Vec<(String, u64)> },
    /// The accounts of a bank, read together.
    Accounts {
        /// The balance of each account, by position.
        balances: Vec<i64>,
        /// For each account the number of the transfer that wrote it.
        steps: Vec<u64>,
    },
    /// A prediction, and the feature value that the model used.
    Prediction {
        /// The feature value.
        feature: u64,
        prediction: f64,
    },
    /// A completely downloaded file.
    File {
        /// The checksum of the content.
        checksum: u64,
    },
    /// A stored stream and its derived views.
    Stream { state: StreamState },
}

/// Write latency statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WriteLatencies {
    /// The number of acknowledged writes.
    pub count: usize,
    /// The shortest time.
    pub fastest: Option<Duration>,
    /// The median time.
    pub median: Option<Duration>,
}

/// Records operations as they end. All clients share it.
pub struct Recorder {
    started: Instant,
    state: Mutex<RecorderState>,
}

struct RecorderState {
    file: BufWriter<File>,
    events: Vec<Event>,
    /// The first errors that clients received, including those that a retry hid from the history.
    call_errors: Vec<String>,
    /// The first write error, which is returned at the end.
    error: Option<std::io::Error>,
}

impl Recorder {
    /// Creates a recorder that writes to `path`. The clock of the run starts now.
    pub fn create(path: &Path) -> Result<Self> {
        let file = File::create(path).with_context(|| format!("cannot write {}", path.display()))?;
        let state = RecorderState {
            file: BufWriter::new(file),
            events: Vec::new(),
            call_errors: Vec::new(),
            error: None,
        };
        Ok(Self {
            started: Instant::now(),
            state: Mutex::new(state),
        })
    }

    /// The time since the start of the run, in microseconds.
    pub fn now_us(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_micros()).unwrap_or(u64::MAX)
    }

    /// Records an operation.
    pub fn record(&self, event: Event) {
        let mut state = self.lock();
        let line = serde_json::to_string(&event).expect("an event has string keys and finite numbers only");
        if let Err(error) = writeln!(state.file, "{line}") {
            state.error.get_or_insert(error);
        }
        state.events.push(event);
    }

    /// Records an error that a client received for one attempt.
    pub(crate) fn record_call_error(&self, error: String) {
        let mut state = self.lock();
        if state.call_errors.len() < CALL_ERRORS_MAX {
            state.call_errors.push(error);
        }
    }

    /// The first errors that clients received since the last call.
    pub(crate) fn take_call_errors(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().call_errors)
    }

    /// The number of successful operations of a workload since the start of the run.
    pub fn ok_count(&self, workload: &str) -> usize {
        let state = self.lock();
        let successful = state
            .events
            .iter()
            .filter(|event| event.workload == workload && matches!(event.outcome, Outcome::Ok { .. }));
        successful.count()
    }

    /// Latency statistics of the writes that started and were acknowledged within an interval.
    pub fn write_latencies(&self, interval: Range<u64>) -> WriteLatencies {
        let state = self.lock();
        let writes = state.events.iter().filter(|event| {
            let within = interval.contains(&event.called_us) && interval.contains(&event.ended_us);
            event.call.is_write() && within && matches!(event.outcome, Outcome::Ok { .. })
        });
        let mut latencies: Vec<u64> = writes.map(|event| event.ended_us - event.called_us).collect();
        latencies.sort_unstable();
        WriteLatencies {
            count: latencies.len(),
            fastest: latencies.first().copied().map(Duration::from_micros),
            median: latencies
                .get(latencies.len() / 2)
                .copied()
                .map(Duration::from_micros),
        }
    }

    /// All operations so far, after they have been flushed to the file.
    pub fn history(&self) -> Result<Vec<Event>> {
        let mut state = self.lock();
        state.file.flush().context("cannot write the history")?;
        match state.error.take() {
            Some(error) => Err(error).context("cannot write the history"),
            None => Ok(state.events.clone()),
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, RecorderState> {
        self.state.lock()
    }
}

/// Reads a history from a file.
pub fn read(path: &Path) -> Result<Vec<Event>> {
    let file = File::open(path).with_context(|| format!("cannot read {}", path.display()))?;
    let lines = BufReader::new(file).lines();
    lines
        .enumerate()
        .map(|(index, line)| {
            serde_json::from_str(&line?)
                .with_context(|| format!("{}:{}: invalid operation", path.display(), index + 1))
        })
        .collect()
}
