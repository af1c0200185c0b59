//! Counts how often each fault and outcome occurs, to show that the runs reach them.

use std::collections::BTreeMap;
use std::fmt;

/// Everything that is counted, in the order of the report.
const NAMES: [&str; 37] = [
    "crashes",
    "crashes during a call",
    "partitions",
    "leader changes",
    "stale catalogs",
    "delayed messages",
    "lost requests",
    "lost responses",
    "splits",
    "views added",
    "erasures",
    "repeated erasures",
    "restores",
    "groups recovered from a backup",
    "groups recovered from a replica",
    "groups recovered empty",
    "losses during a reconciliation",
    "acknowledged pushes",
    "failed pushes",
    "corrections",
    "moves",
    "deletions",
    "writes during a reconciliation",
    "commands for moved slots",
    "outbox claims",
    "drained outbox pages",
    "checked reads",
    "incomplete reads",
    "recounts",
    "compared ties",
    "intact events",
    "rebuilt events",
    "repeated deletions",
    "kept events",
    "lost events",
    "erased events",
    "events erased after their loss",
];

/// The counts of one run, or of many. Events are counted at each recount.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Tally(BTreeMap<&'static str, u64>);

impl Tally {
    pub(super) fn count(&mut self, name: &'static str) {
        assert!(NAMES.contains(&name), "`{name}` is not listed");
        *self.0.entry(name).or_default() += 1;
    }

    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        for (name, count) in &other.0 {
            *self.0.entry(name).or_default() += count;
        }
    }

    /// The faults and outcomes that have not occurred.
    pub fn missing(&self) -> Vec<&'static str> {
        NAMES.into_iter().filter(|it| !self.0.contains_key(it)).collect()
    }
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for name in NAMES {
            writeln!(f, "{:>10} {name}", self.0.get(name).unwrap_or(&0))?;
        }
        Ok(())
    }
}
