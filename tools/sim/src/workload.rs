//! Simulated clients. Through any node, they append model versions, push rows, flush drift counters, and read all of these back.
//!
//! A write is retried with the same request ID until it is acknowledged or the client gives up, and some are replayed much later.
//! Version numbers reveal the order of appends, so every guarantee can be checked.

mod requests;
mod tally;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_cluster::{Consistency, Error, ReadPoint};
use covey_state::machine::output::CommandOutput;
use covey_state::{Command, NodeId, Request, Timestamp};
use covey_storage::StateDb;
use parking_lot::Mutex;
use tokio::time::Instant;

use self::requests::RequestGenerator;
pub use self::tally::Tally;
use crate::event::{Appended, Counted, Event, Read, Recounted};
use crate::ledger::{Counts, Ledger};
use crate::machine::decode_success;
use crate::node::{GROUP, Node, count, position};
use crate::rng::SimRng;
use crate::sim_time::SimTime;
use crate::trace::Trace;

/// The models that are appended to.
pub(crate) const MODELS: [&str; 2] = ["larch", "rowan"];

/// The timeout of one attempt, on its node's clock.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a client retries an append, in milliseconds.
const RETRY_TIMEOUT_MS: u64 = 8_000;

/// Maximum requests retained for replay.
const REPLAYABLE_MAX: usize = 64;

/// All clients of a run.
pub(crate) struct Workload {
    rng: SimRng,
    trace: Trace,
    clients: Vec<Client>,
    completions: Completions,
    attempts: u64,
    requests: RequestGenerator,
    /// Acknowledged requests, retained for replay.
    replayable: Vec<Request>,
    pub(crate) tally: Tally,
}

/// Attempts that have ended, with their outcomes.
type Completions = Arc<Mutex<Vec<(u64, Outcome)>>>;

enum Outcome {
    Committed(Bytes),
    Read(ReadPoint, u64),
    Recounted(u64, Ledger),
    Failed(String),
}

#[derive(Default)]
struct Client {
    pending: Option<PendingOp>,
    /// The highest index that it has read.
    index: u64,
}

struct PendingOp {
    attempt: u64,
    node: NodeId,
    incarnation: u64,
    task: Task,
    /// When the client first sent it.
    invoked: SimTime,
    /// True during an attempt; otherwise it waits for the next one.
    in_flight: bool,
}

#[derive(Clone)]
enum Task {
    /// An append, a push or a flush.
    Write(Request),
    Replay(Request),
    Read(String, Consistency),
    Recount(Consistency),
}

impl Workload {
    pub(crate) fn new(seed: u64, clients: usize, trace: Trace) -> Self {
        Self {
            rng: SimRng::new(seed, "clients"),
            trace,
            clients: (0..clients).map(|_| Client::default()).collect(),
            completions: Completions::default(),
            attempts: 0,
            requests: RequestGenerator::new(seed, clients),
            replayable: Vec::new(),
            tally: Tally::default(),
        }
    }

    /// The requests that create the views and the models.
    pub(crate) fn setup_requests() -> Vec<Bytes> {
        requests::setup_requests()
    }

    /// Advances the time of the clients by a day.
    pub(crate) fn next_day(&mut self) {
        self.requests.next_day();
    }

    /// The time of the clients.
    pub(crate) fn clock(&self, now: SimTime) -> Timestamp {
        self.requests.clock(now)
    }

    /// Whether all clients are idle.
    pub(crate) fn is_idle(&self) -> bool {
        self.clients.iter().all(|client| client.pending.is_none())
    }

    /// Processes completed attempts, and starts an operation on each idle client with probability `start_probability`.
    pub(crate) fn step(&mut self, now: SimTime, nodes: &[Node], start_probability: f64) {
        let completions = std::mem::take(&mut *self.completions.lock());
        for (attempt, outcome) in completions {
            self.finish(now, attempt, outcome);
        }
        for client_index in 0..self.clients.len() {
            self.fail_lost_attempt(client_index, nodes);
            let op = match self.clients[client_index].pending.take() {
                Some(op) if op.in_flight => Some(op),
                Some(op) => self.retry(now, op),
                None => self.begin(now, client_index, start_probability),
            };
            self.clients[client_index].pending = op.map(|op| self.attempt(op, nodes));
        }
    }

    /// Counts an attempt as failed if its node has crashed, because no response will arrive.
    fn fail_lost_attempt(&mut self, client_index: usize, nodes: &[Node]) {
        if let Some(op) = &mut self.clients[client_index].pending
            && op.in_flight
            && !nodes
                .iter()
                .any(|node| node.id == op.node && node.incarnation() == op.incarnation && node.is_up())
        {
            op.in_flight = false;
            self.tally.failures += 1;
        }
    }

    fn finish(&mut self, now: SimTime, attempt: u64, outcome: Outcome) {
        let found = self.clients.iter().position(|client| {
            client
                .pending
                .as_ref()
                .is_some_and(|op| op.attempt == attempt && op.in_flight)
        });
        let Some(client_index) = found else { return };
        let Some(mut op) = self.clients[client_index].pending.take() else {
            return;
        };
        match (outcome, &op.task) {
            (Outcome::Committed(response), Task::Write(request) | Task::Replay(request)) => {
                let repeat = matches!(op.task, Task::Replay(_));
                self.on_acknowledged(op.invoked, now, request, &response, repeat);
            }
            (Outcome::Recounted(index, ledger), Task::Recount(consistency)) => {
                self.tally.recounts += 1;
                self.trace.event(Event::Recounted(Recounted {
                    node: op.node,
                    consistency: *consistency,
                    index,
                    ledger,
                    invoked: op.invoked,
                }));
            }
            (Outcome::Read(point, count), Task::Read(model, consistency)) => {
                self.tally.reads += 1;
                self.trace.event(Event::Read(Read {
                    client: client_index,
                    node: op.node,
                    consistency: *consistency,
                    model: model.clone(),
                    count,
                    index: point.index,
                    staleness: point.staleness,
                    invoked: op.invoked,
                    answered: now,
                }));
                self.clients[client_index].index = self.clients[client_index].index.max(point.index);
            }
            (Outcome::Failed(reason), _) => {
                self.tally.failures += 1;
                self.trace.line(format_args!(
                    "client {client_index} failed on {}: {reason}",
                    op.node
                ));
                op.in_flight = false;
                self.clients[client_index].pending = Some(op);
            }
            (Outcome::Committed(_) | Outcome::Read(..) | Outcome::Recounted(..), _) => {}
        }
    }

    fn on_acknowledged(
        &mut self,
        invoked: SimTime,
        answered: SimTime,
        request: &Request,
        response: &[u8],
        repeat: bool,
    ) {
        let id = request.id.to_string();
        let (event, counter) = match (&request.command, decode_success(response)) {
            (Command::CreateVersion { model, .. }, Some(CommandOutput::Number(number))) => {
                let appended = Appended {
                    request: id,
                    model: model.clone(),
                    number,
                    invoked,
                    answered,
                };
                (Event::Appended(appended), &mut self.tally.appends)
            }
            (_, Some(response)) => {
                let accepted = match response.fragment().1 {
                    CommandOutput::Rows { accepted, .. } => Some(u64::from(*accepted)),
                    _ => None,
                };
                let counted = Counted {
                    request: id,
                    accepted,
                    answered,
                };
                (Event::Counted(counted), &mut self.tally.counts)
            }
            (_, None) => return self.trace.line(format_args!("{id} was refused")),
        };
        if repeat {
            self.tally.repeats += 1;
        } else {
            *counter += 1;
            if self.replayable.len() < REPLAYABLE_MAX {
                self.replayable.push(request.clone());
            }
        }
        self.trace.event(event);
    }

    /// Retries an operation unless it has timed out, in which case a write's outcome remains unknown.
    fn retry(&mut self, now: SimTime, mut op: PendingOp) -> Option<PendingOp> {
        if now.ms_since(op.invoked) < RETRY_TIMEOUT_MS {
            if let Task::Write(request) = &mut op.task
                && matches!(request.command, Command::FlushDrift { .. })
            {
                self.requests.reassign_id(request);
                self.report_request(request);
            }
            return Some(op);
        }
        if matches!(op.task, Task::Write(_)) {
            self.tally.unknown += 1;
        }
        None
    }

    fn begin(&mut self, now: SimTime, client_index: usize, start_probability: f64) -> Option<PendingOp> {
        if !self.rng.gen_bool(start_probability) {
            return None;
        }
        let model = (*self.rng.pick(&MODELS)?).to_owned();
        let task = match self.rng.gen_range(0, 115) {
            0..40 => Task::Write(self.requests.append(now, model)),
            40..48 => match self.rng.pick(&self.replayable) {
                Some(request) => Task::Replay(request.clone()),
                None => return None,
            },
            48..75 => Task::Read(model, Consistency::Linearizable),
            75..85 => Task::Read(model, Consistency::AtLeast(self.clients[client_index].index)),
            85..95 => {
                let bound = Duration::from_millis(self.rng.gen_range(50, 3_000));
                Task::Read(model, Consistency::Bounded(bound))
            }
            95..100 => Task::Read(model, Consistency::Local),
            100..106 => Task::Write(self.requests.push(now)),
            106..111 => Task::Write(self.requests.flush(now, client_index)),
            111..114 => Task::Recount(Consistency::Linearizable),
            _ => Task::Recount(Consistency::Local),
        };
        if let Task::Write(request) = &task {
            self.report_request(request);
        }
        Some(PendingOp {
            attempt: 0,
            node: NodeId::new(0),
            incarnation: 0,
            task,
            invoked: now,
            in_flight: false,
        })
    }

    /// Reports a request's rows or counters to the property checkers.
    fn report_request(&self, request: &Request) {
        if let Some(counts) = Counts::from_command(&request.command) {
            let request = request.id.to_string();
            self.trace.event(Event::Requested { request, counts });
        }
    }

    /// Sends an operation to a random node, unless it is already in flight.
    fn attempt(&mut self, mut op: PendingOp, nodes: &[Node]) -> PendingOp {
        if op.in_flight {
            return op;
        }
        // Clients only use nodes that have a replica.
        let up: Vec<&Node> = nodes.iter().filter(|node| node.status(GROUP).is_some()).collect();
        let Some(node) = self.rng.pick(&up) else {
            return op;
        };
        let Some((host, runtime)) = node.host() else {
            return op;
        };
        self.attempts += 1;
        let attempt = self.attempts;
        let completions = Arc::clone(&self.completions);
        let host = host.clone();
        op.attempt = attempt;
        op.node = node.id;
        op.incarnation = node.incarnation();
        op.in_flight = true;
        let end = move |outcome| completions.lock().push((attempt, outcome));
        match &op.task {
            Task::Write(request) | Task::Replay(request) => {
                let entry = Bytes::from(request.encode());
                runtime.spawn(async move {
                    let committed = host.propose(GROUP, entry, Instant::now() + ATTEMPT_TIMEOUT).await;
                    end(committed.map_or_else(failed, |committed| Outcome::Committed(committed.response)));
                });
            }
            Task::Read(model, consistency) => {
                let model = model.clone();
                let consistency = *consistency;
                let statedb = node.statedb();
                runtime.spawn(async move {
                    let deadline = Instant::now() + ATTEMPT_TIMEOUT;
                    let read = host.read(GROUP, consistency, deadline).await;
                    let seen = statedb.map(|statedb| count(&statedb.group(GROUP).read(), &model));
                    end(match (read, seen) {
                        (Ok(point), _) if !host.is_read_valid(&point) => {
                            Outcome::Failed("the replica was erased".to_owned())
                        }
                        (Ok(point), Some(Ok(count))) => Outcome::Read(point, count),
                        (Err(error), _) => failed(error),
                        (_, Some(Err(error))) => Outcome::Failed(error.to_string()),
                        (_, None) => Outcome::Failed("the node is gone".to_owned()),
                    });
                });
            }
            Task::Recount(consistency) => {
                let consistency = *consistency;
                let statedb = node.statedb();
                runtime.spawn(async move {
                    let deadline = Instant::now() + ATTEMPT_TIMEOUT;
                    let read = host.read(GROUP, consistency, deadline).await;
                    let counted = statedb.map(|statedb| read_ledger(&statedb));
                    end(match (read, counted) {
                        (Ok(point), _) if !host.is_read_valid(&point) => {
                            Outcome::Failed("the replica was erased".to_owned())
                        }
                        (Ok(_), Some(Ok((index, ledger)))) => Outcome::Recounted(index, ledger),
                        (Err(error), _) => failed(error),
                        (_, Some(Err(error))) => Outcome::Failed(error.to_string()),
                        (_, None) => Outcome::Failed("the node is gone".to_owned()),
                    });
                });
            }
        }
        op
    }
}

/// The counts of a state, and the last entry applied to it.
fn read_ledger(statedb: &StateDb) -> anyhow::Result<(u64, Ledger)> {
    let view = statedb.group(GROUP).read();
    Ok((position(&view)?, Ledger::read(&view)?))
}

fn failed(error: Error) -> Outcome {
    Outcome::Failed(error.to_string())
}
