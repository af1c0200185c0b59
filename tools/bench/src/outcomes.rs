//! Counts the outcomes of requests.

use std::collections::BTreeMap;
use std::fmt;

use covey_cli_core::error::chain;
use tokio::time::error::Elapsed;
use tonic::{Code, Response, Status};

/// For each outcome, the number of requests and the first message.
#[derive(Debug, Default)]
pub(super) struct Outcomes(BTreeMap<String, (u32, String)>);

/// The two expected outcomes.
const ACKNOWLEDGED: &str = "acknowledged";
const REJECTED_BUSY: &str = "rejected as busy";

impl Outcomes {
    /// Records a result and returns whether the request was rejected as busy.
    pub(super) fn add<T>(&mut self, result: Result<Result<Response<T>, Status>, Elapsed>) -> bool {
        let (name, message) = match result {
            Ok(Ok(_)) => (ACKNOWLEDGED.to_owned(), String::new()),
            Ok(Err(status)) if status.code() == Code::ResourceExhausted => {
                (REJECTED_BUSY.to_owned(), status.message().to_owned())
            }
            Ok(Err(status)) => (format!("{:?}", status.code()), chain(&status)),
            Err(elapsed) => ("timed out".to_owned(), elapsed.to_string()),
        };
        let busy = name == REJECTED_BUSY;
        self.0.entry(name).or_insert((0, message)).0 += 1;
        busy
    }

    /// Merges another set of counts into this one.
    pub(super) fn merge(&mut self, others: Self) {
        for (name, (count, message)) in others.0 {
            self.0.entry(name).or_insert((0, message)).0 += count;
        }
    }

    pub(super) fn acknowledged(&self) -> f64 {
        self.count(ACKNOWLEDGED)
    }

    pub(super) fn rejected_busy(&self) -> f64 {
        self.count(REJECTED_BUSY)
    }

    /// The number of requests with any other outcome.
    pub(super) fn unexpected(&self) -> f64 {
        let all: f64 = self.0.values().map(|(count, _)| f64::from(*count)).sum();
        all - self.acknowledged() - self.rejected_busy()
    }

    fn count(&self, name: &str) -> f64 {
        self.0.get(name).map_or(0.0, |(count, _)| f64::from(*count))
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, (count, message)) in &self.0 {
            writeln!(formatter, "{count} {name}, for instance: {message}")?;
        }
        Ok(())
    }
}
