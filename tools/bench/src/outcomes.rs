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
const REFUSED_BUSY: &str = "rejected as busy";

impl Outcomes {
    /// Records a result and returns whether the request was rejected as busy.
    pub(super) fn add<T>(&mut self, answer: Result<Result<Response<T>, Status>, Elapsed>) -> bool {
        let (name, told) = match answer {
            Ok(Ok(_)) => (ACKNOWLEDGED.to_owned(), String::new()),
            Ok(Err(status)) if status.code() == Code::ResourceExhausted => {
                (REFUSED_BUSY.to_owned(), status.message().to_owned())
            }
            Ok(Err(status)) => (format!("{:?}", status.code()), chain(&status)),
            Err(late) => ("timed out".to_owned(), late.to_string()),
        };
        let busy = name == REFUSED_BUSY;
        self.0.entry(name).or_insert((0, told)).0 += 1;
        busy
    }

    /// Merges another set of counts into this one.
    pub(super) fn add_all(&mut self, others: Self) {
        for (name, (count, told)) in others.0 {
            self.0.entry(name).or_insert((0, told)).0 += count;
        }
    }

    pub(super) fn acknowledged(&self) -> f64 {
        self.count(ACKNOWLEDGED)
    }

    pub(super) fn refused_busy(&self) -> f64 {
        self.count(REFUSED_BUSY)
    }

    /// The number of requests with any other outcome.
    pub(super) fn otherwise(&self) -> f64 {
        let all: f64 = self.0.values().map(|(count, _)| f64::from(*count)).sum();
        all - self.acknowledged() - self.refused_busy()
    }

    fn count(&self, name: &str) -> f64 {
        self.0.get(name).map_or(0.0, |(count, _)| f64::from(*count))
    }
}

impl fmt::Display for Outcomes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, (count, told)) in &self.0 {
            writeln!(formatter, "{count} {name}, for instance: {told}")?;
        }
        Ok(())
    }
}
