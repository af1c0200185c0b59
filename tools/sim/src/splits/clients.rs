//! The clients of the view that is split. They start most attempts with a stale slot table, retry through other nodes, and repeat
//! pushes and reads from before a split.

use std::time::Duration;

use covey_state::time_span::SECOND;
use covey_state::topology::split::SlotTable;
use covey_state::{GroupId, Request};
use tokio::sync::oneshot::{self, error::TryRecvError};

use super::operations::{self, Positions};
use super::{EntityRead, Gateway, Guarantee, SPAN, SplitControl, SplitEvent};
use crate::ledger::{EVENTS_END, Fact};
use crate::node::Node;
use crate::rng::SimRng;
use crate::sim_time::SimTime;

/// The number of clients.
const CLIENTS: usize = 3;

/// The number of entities; most of the final groups get a few.
const ENTITIES: u64 = 48;

/// Maximum rows per push.
const ROWS_MAX: u64 = 5;

/// The rate at which these clients start operations, relative to the main workload.
const RELATIVE_RATE: f64 = 0.3;

/// How long a client retries an operation, in milliseconds.
const RETRY_TIMEOUT_MS: u64 = 6_000;

/// The pause after a failed attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(30);

/// All clients of the view.
pub(crate) struct SplitClients {
    rng: SimRng,
    control: SplitControl,
    pending: Vec<Option<Pending>>,
    /// The number of rows so far.
    rows: i64,
    /// The acknowledged pushes, oldest first.
    pushes: Vec<(Push, Positions)>,
    /// The completed linearizable reads.
    reads: Vec<EntityRead>,
}

#[derive(Clone)]
struct Push {
    request: Request,
    facts: Vec<Fact>,
}

#[derive(Clone)]
enum Task {
    Push(Box<Push>),
    Read(String, Guarantee),
    Verify(GroupId),
}

enum Outcome {
    Pushed(Box<Push>, Positions),
    Read(EntityRead),
    /// The operation has ended without a result that later ones use.
    Done,
}

struct Pending {
    task: Task,
    invoked: SimTime,
    /// Closes if the attempt fails or its node crashes.
    attempt: oneshot::Receiver<Outcome>,
}

impl SplitClients {
    pub(crate) fn new(seed: u64, control: SplitControl) -> Self {
        Self {
            rng: SimRng::new(seed, "split clients"),
            control,
            pending: (0..CLIENTS).map(|_| None).collect(),
            rows: 0,
            pushes: Vec::new(),
            reads: Vec::new(),
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.pending.iter().all(Option::is_none)
    }

    /// Whether a push and a linearizable read have succeeded.
    pub(crate) fn were_served(&self) -> bool {
        !self.pushes.is_empty() && !self.reads.is_empty()
    }

    /// Processes completed attempts, and starts operations on idle clients.
    pub(crate) fn step(&mut self, now: SimTime, nodes: &[Node], start_probability: f64) {
        for client in 0..CLIENTS {
            let next = match self.pending[client].take() {
                Some(pending) => self.poll(now, nodes, pending),
                None if self.rng.gen_bool(start_probability * RELATIVE_RATE) => {
                    self.choose(now).map(|task| self.attempt(task, now, nodes))
                }
                None => None,
            };
            self.pending[client] = next;
        }
    }

    fn poll(&mut self, now: SimTime, nodes: &[Node], mut pending: Pending) -> Option<Pending> {
        match pending.attempt.try_recv() {
            Err(TryRecvError::Empty) => return Some(pending),
            Err(TryRecvError::Closed) if now.ms_since(pending.invoked) < RETRY_TIMEOUT_MS => {
                return Some(self.attempt(pending.task, pending.invoked, nodes));
            }
            Ok(Outcome::Pushed(push, positions)) => self.pushes.push((*push, positions)),
            Ok(Outcome::Read(read)) if matches!(read.guarantee, Guarantee::Linearizable(_)) => {
                self.reads.push(read);
            }
            Ok(Outcome::Read(_) | Outcome::Done) | Err(TryRecvError::Closed) => {}
        }
        None
    }

    fn choose(&mut self, now: SimTime) -> Option<Task> {
        Some(match self.rng.gen_range(0, 99) {
            0..35 => Task::Push(Box::new(self.new_push())),
            35..48 => Task::Push(Box::new(self.rng.pick(&self.pushes)?.0.clone())),
            48..60 => {
                let key = self.rng.pick(&self.pushes.last()?.0.facts)?.key.clone();
                Task::Read(key, Guarantee::Linearizable(now))
            }
            60..66 => Task::Read(self.key(), Guarantee::Linearizable(now)),
            66..80 => {
                let (push, positions) = self.pushes.last()?;
                let key = self.rng.pick(&push.facts)?.key.clone();
                let own = push.facts.iter().filter(|fact| fact.key == key);
                let amounts: Vec<i64> = own.map(|fact| fact.amount).collect();
                Task::Read(key, Guarantee::OwnWrites(amounts, positions.clone()))
            }
            80..91 => {
                let read = self.rng.pick(&self.reads)?;
                let guarantee = Guarantee::Pinned(read.group, read.index, read.totals);
                Task::Read(read.key.clone(), guarantee)
            }
            91..96 => Task::Read(self.key(), Guarantee::Local),
            _ => {
                let table = self.control.table();
                let splitting = table.pending.keys().next().copied();
                Task::Verify(splitting.or(self.rng.pick(&table.groups(SPAN)).copied())?)
            }
        })
    }

    fn key(&mut self) -> String {
        format!("pine-{}", self.rng.gen_range(1, ENTITIES))
    }

    /// A push of rows whose event times and amounts are unique.
    fn new_push(&mut self) -> Push {
        let mut facts = Vec::new();
        for _ in 0..self.rng.gen_range(1, ROWS_MAX) {
            self.rows += 1;
            let second = self.rng.gen_range(0, (EVENTS_END / SECOND - 1).cast_unsigned());
            facts.push(Fact {
                key: self.key(),
                at: second.cast_signed() * SECOND + self.rows,
                amount: self.rows,
            });
        }
        let request = self.control.request(operations::push_command(&facts));
        Push { request, facts }
    }

    /// Starts an attempt on a random node. It fails at once if that node is down.
    fn attempt(&mut self, task: Task, invoked: SimTime, nodes: &[Node]) -> Pending {
        let (sender, attempt) = oneshot::channel();
        let age = self.rng.pick(&[0, 0, 1, 2, 4, usize::MAX]).copied();
        let table = self.control.earlier_table(age.unwrap_or(0));
        if let Some(node) = self.rng.pick(nodes)
            && let Some((_, runtime)) = node.host()
        {
            let gateway = node.gateway();
            let task = task.clone();
            runtime.spawn(async move {
                match execute(&gateway, table, task).await {
                    Ok(outcome) => drop(sender.send(outcome)),
                    Err(error) => {
                        let line = format!("a client failed on {}: {error:#}", gateway.local);
                        gateway.trace.line(line);
                        // sleep: this is simulated time, which passes quickly.
                        tokio::time::sleep(RETRY_PAUSE).await;
                    }
                }
            });
        }
        Pending {
            task,
            invoked,
            attempt,
        }
    }
}

async fn execute(gateway: &Gateway, table: SlotTable, task: Task) -> anyhow::Result<Outcome> {
    match task {
        Task::Push(push) => {
            let positions = operations::push(gateway, table, &push.request, &push.facts).await?;
            Ok(positions.map_or(Outcome::Done, |positions| Outcome::Pushed(push, positions)))
        }
        Task::Read(key, guarantee) => {
            let read = operations::read(gateway, table, key, guarantee).await?;
            gateway.trace.split_event(SplitEvent::Read(read.clone()));
            Ok(Outcome::Read(read))
        }
        Task::Verify(group) => gateway.verify(group).await.map(|()| Outcome::Done),
    }
}
