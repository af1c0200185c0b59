//! Writes one deployment's counters and predictions from this node to the groups, one delta at a time.
//!
//! Invariants: the number and content of a command are fixed until it is committed or rejected, so retries count once. Dropping a
//! flush at any await loses nothing.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::monitoring::monitor::FlushSource;
use covey_state::monitoring::prediction_log::{LogBatch, LogCommand, LogTable, ServedBatch, ServedRows};
use covey_state::serving::deployment::PREDICTION_LOG_RETENTION_MICROS;
use covey_state::{ClusterFeature, Command, GroupId, Rejection, RequestId};
use futures::future::join_all;
use tokio::time::Instant;

use super::tally::Delta;
use super::{Tallies, Tally, log_routing};

/// How long one step may take; after that it is repeated with the next flush.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a part waits for those of other deployments, which are flushed at the same time and share its log entry.
const LINGER: Duration = Duration::from_millis(20);
/// The bits of a record's ordinal that number the tables of a flush. The others identify the node.
const TABLE_BITS: u32 = 12;

/// The data of one deployment that has left its tallies, and is not known to be committed.
pub(super) struct FlushQueue {
    context: Context,
    tallies: Tallies,
    deployment: String,
    /// The contents of the tallies at the start of a flush. They are sent before anything newer is taken.
    backlog: VecDeque<Tally>,
    /// The delta that is being sent, with its sequence number.
    pending: Option<(u64, Delta)>,
    sequence: u64,
    /// The number of the last flush of predictions.
    flush: u64,
    /// The flush numbers that its parts have in their groups.
    numbers: FlushNumbers,
    /// Its predictions that have no group yet.
    unrouted: Vec<Vec<LogTable>>,
    /// Its commands that are being sent.
    parts: Vec<Part>,
}

/// The predictions of a flush for one group.
struct Part {
    group: GroupId,
    id: RequestId,
    flush: u64,
    tables: Vec<LogTable>,
}

/// The flush number of each part that a group has stored or may store. A group ignores a second part with the same number.
struct FlushNumbers(BTreeSet<(u64, GroupId)>);

impl FlushNumbers {
    /// The first number from `flush` that the group does not have. It is a later one if an id expired in a former owner after it
    /// was routed, and so follows the other rows of its flush.
    fn claim(&mut self, mut flush: u64, group: GroupId) -> u64 {
        while !self.0.insert((flush, group)) {
            flush += 1;
        }
        flush
    }

    /// Frees the number of a part that was not stored.
    fn release(&mut self, flush: u64, group: GroupId) {
        self.0.remove(&(flush, group));
    }

    /// Ends a flush, and returns its highest number.
    fn finish(&mut self) -> u64 {
        std::mem::take(&mut self.0).last().map_or(0, |(flush, _)| *flush)
    }
}

impl FlushQueue {
    pub(super) const fn new(context: Context, tallies: Tallies, deployment: String) -> Self {
        Self {
            context,
            tallies,
            deployment,
            backlog: VecDeque::new(),
            pending: None,
            sequence: 0,
            flush: 0,
            numbers: FlushNumbers(BTreeSet::new()),
            unrouted: Vec::new(),
            parts: Vec::new(),
        }
    }

    pub(super) fn deployment(&self) -> &str {
        &self.deployment
    }

    /// Whether a flush would send nothing. A failed flush leaves its tally in the backlog.
    pub(super) fn is_idle(&self) -> bool {
        self.backlog.is_empty()
            && self
                .tallies
                .of(&self.deployment)
                .iter()
                .all(|tally| tally.is_empty())
    }

    /// Sends everything that has been counted until now, and returns the number of counted rows.
    pub(super) async fn flush(&mut self) -> Result<u64, Failure> {
        let result = self.send_all().await;
        self.set_stalled(result.is_err());
        result
    }

    async fn send_all(&mut self) -> Result<u64, Failure> {
        let earlier = self.send_backlog().await?;
        for tally in self.tallies.of(&self.deployment) {
            self.backlog.push_back(tally.detach());
        }
        Ok(earlier + self.send_backlog().await?)
    }

    fn set_stalled(&self, is_stalled: bool) {
        for tally in self.tallies.of(&self.deployment) {
            tally.set_stalled(is_stalled);
        }
    }

    async fn send_backlog(&mut self) -> Result<u64, Failure> {
        let mut rows = 0;
        loop {
            if self.pending.is_some() {
                rows += self.send_pending().await?;
                self.set_stalled(false);
            }
            let Some(tally) = self.backlog.front() else {
                return Ok(rows);
            };
            match tally.take(self.context.control.current().version()) {
                Some(delta) => {
                    self.sequence += 1;
                    self.pending = Some((self.sequence, delta));
                }
                None => drop(self.backlog.pop_front()),
            }
        }
    }

    /// Sends the pending delta. From cluster version 3, its predictions are divided among groups and do not accompany its counters.
    async fn send_pending(&mut self) -> Result<u64, Failure> {
        if self
            .context
            .control
            .current()
            .version()
            .supports(ClusterFeature::SpreadLogs)
        {
            let served = self
                .pending
                .as_mut()
                .map(|(_, delta)| std::mem::take(&mut delta.served));
            self.begin_flush(served.unwrap_or_default());
            self.send_predictions().await?;
        }
        let rows = self.send_counters().await?;
        self.pending = None;
        Ok(rows)
    }

    fn begin_flush(&mut self, served: Vec<ServedRows>) {
        if served.is_empty() {
            return;
        }
        let last = self.flush.max(self.numbers.finish());
        self.flush = (last + 1).max(self.context.clock.now().micros().unsigned_abs());
        let first = (self.context.groups.node().get() << TABLE_BITS) as u32;
        let table = |(number, rows): (u32, ServedRows)| LogTable {
            ordinal: first | number,
            rows,
        };
        self.unrouted.push((0..).zip(served).map(table).collect());
    }

    /// Sends the parts of a flush to their groups concurrently. A part that a split group rejects is routed again.
    async fn send_predictions(&mut self) -> Result<(), Failure> {
        let caller = step_caller();
        while !self.unrouted.is_empty() || !self.parts.is_empty() {
            while let Some(tables) = self.unrouted.last() {
                let ids: Vec<String> = tables.iter().flat_map(|table| &table.rows.ids).cloned().collect();
                let groups = log_routing::route(&self.context, &caller, &self.deployment, &ids).await?;
                for (group, tables) in divide(self.unrouted.pop().unwrap_or_default(), &groups) {
                    let id = caller.next_request_id();
                    let flush = self.numbers.claim(self.flush, group);
                    self.parts.push(Part {
                        group,
                        id,
                        flush,
                        tables,
                    });
                }
            }
            if let Some(group) = self.send_parts(&caller).await? {
                log_routing::await_split(&caller, group).await?;
            }
        }
        Ok(())
    }

    /// Sends each part once. Returns a group that has been split, if there is one.
    async fn send_parts(&mut self, caller: &Caller) -> Result<Option<GroupId>, Failure> {
        let mut proposals = Vec::new();
        for part in &self.parts {
            let command = Command::Log(LogCommand::Append(LogBatch {
                deployment: self.deployment.clone(),
                kept_micros: self.retention_micros(),
                flush: part.flush,
                tables: part.tables.clone(),
            }));
            let groups = &self.context.groups;
            let mut request = groups.request(caller, part.id.clone(), command);
            proposals.push(async move {
                let submitted = groups.submit_combined(caller, part.group, &mut request, LINGER);
                submitted.await
            });
        }
        let results = join_all(proposals).await;
        let mut split = None;
        let mut failed = None;
        for (part, result) in std::mem::take(&mut self.parts).into_iter().zip(results) {
            match result {
                Ok(_) => {}
                Err(Failure::Rejected(Rejection::Moved(group))) => {
                    split = Some(group);
                    self.numbers.release(part.flush, part.group);
                    self.unrouted.push(part.tables);
                }
                Err(Failure::Rejected(rejection)) => {
                    let rows: usize = part.tables.iter().map(|table| table.rows.len()).sum();
                    self.report_lost(rows as u64, &rejection);
                }
                Err(failure) => {
                    failed = Some(failure);
                    self.parts.push(part);
                }
            }
        }
        failed.map_or(Ok(split), Err)
    }

    /// Sends the pending delta to the group of the deployment's name, and returns its rows unless it was permanently rejected.
    async fn send_counters(&self) -> Result<u64, Failure> {
        let Some((sequence, delta)) = &self.pending else {
            return Ok(0);
        };
        if delta.windows.is_empty() && delta.served.is_empty() {
            return Ok(0);
        }
        let is_recorded = self
            .context
            .control
            .current()
            .version()
            .supports(ClusterFeature::PredictionLog);
        let served = ServedBatch {
            kept_micros: self.retention_micros(),
            rows: delta.served.clone(),
        };
        let groups = &self.context.groups;
        let command = Command::FlushDrift {
            deployment: self.deployment.clone(),
            source: FlushSource {
                node: groups.node(),
                incarnation: self.context.incarnation,
            },
            sequence: *sequence,
            windows: delta.windows.clone(),
            predictions: if is_recorded { Vec::new() } else { delta.logged() },
            served: Some(served).filter(|served| is_recorded && !served.rows.is_empty()),
            details: delta.details.clone(),
        };
        let caller = step_caller();
        let home = groups.group_of_name(&self.deployment);
        match groups.propose_unique(&caller, home, command).await {
            Ok(_) => Ok(delta.rows),
            Err(Failure::Rejected(rejection)) if !log_routing::is_already_spread(&rejection) => {
                self.report_lost(delta.rows, &rejection);
                Ok(0)
            }
            Err(failure) => Err(failure),
        }
    }

    fn retention_micros(&self) -> i64 {
        let catalog = self.context.control.current();
        let record = catalog.deployments.get(&self.deployment);
        let retention = record.and_then(|record| record.spec.log_retention_micros);
        retention.unwrap_or(PREDICTION_LOG_RETENTION_MICROS)
    }

    fn report_lost(&self, rows: u64, rejection: &Rejection) {
        let deployment = self.deployment.as_str();
        tracing::error!(deployment, rows, %rejection, "a flush was rejected; its rows are lost");
        let dropped = &self.context.metrics.serving.drift_dropped;
        dropped.with_label_values(&[deployment]).inc_by(rows);
    }
}

fn step_caller() -> Caller {
    Caller::internal("drift").with_deadline(Instant::now() + COMMAND_TIMEOUT)
}

/// Divides tables among groups, given the group of each of their rows in order.
fn divide(tables: Vec<LogTable>, mut groups: &[GroupId]) -> BTreeMap<GroupId, Vec<LogTable>> {
    let mut parts: BTreeMap<GroupId, Vec<LogTable>> = BTreeMap::new();
    for LogTable { ordinal, rows } in tables {
        let (own, rest) = groups.split_at(rows.len());
        for (group, rows) in rows.scatter(own) {
            parts.entry(group).or_default().push(LogTable { ordinal, rows });
        }
        groups = rest;
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_that_are_routed_again_never_reuse_the_key_of_a_stored_part() {
        let mut numbers = FlushNumbers(BTreeSet::new());
        let [parent, child] = [1, 2].map(GroupId::new);
        assert_eq!((numbers.claim(7, parent), numbers.claim(7, child)), (7, 7));
        numbers.release(7, parent);
        assert_eq!((numbers.claim(7, parent), numbers.claim(7, child)), (7, 8));
        assert_eq!((numbers.finish(), numbers.finish()), (8, 0));
    }
}
