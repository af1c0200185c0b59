//! The shared state of a run: the groups, the nodes, the network and the oracle.
//!
//! Invariant: all tasks run on one thread and hold the lock only between two awaits, so each use of [`Cluster`] is atomic.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::row::IncomingRow;
use covey_state::rows::derivation::StreamCommand;
use covey_state::rows::event::Event;
use covey_state::{
    ClusterVersion, Command, GroupId, Key, Position, Rejection, Request, RequestId, Timestamp, Value,
};
use covey_streams::Applied;
use futures::FutureExt as _;
use parking_lot::{Mutex, MutexGuard};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use super::group::{Control, Group};
use super::model::{Copies, Floors, Model};
use super::network::Weather;
use super::node::Node;
use super::schema::View;
use super::{Tally, trace};
use crate::rng::SimRng;
use crate::run::Verbosity;

/// The time of day at which a run begins. Log indexes after a restore are as large as in production.
const START: Timestamp = Timestamp::from_micros(1_800_000_000_000_000);
/// The parameters of the FNV-1a hash.
const FNV_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
const FNV_PRIME: u64 = 0x0100_0000_01b3;

/// A handle of the [`Cluster`]. Clones share it.
#[derive(Clone)]
pub(super) struct Sim(Arc<Mutex<Cluster>>);

pub(super) struct Cluster {
    pub(super) rng: SimRng,
    pub(super) groups: BTreeMap<GroupId, Hosted>,
    /// The control group's newest catalog.
    pub(super) control: Arc<Control>,
    pub(super) nodes: Vec<Node>,
    pub(super) weather: Weather,
    pub(super) model: Model,
    pub(super) tally: Tally,
    /// The number of losses and restores so far.
    pub(super) losses: u64,
    /// Whether a backup from before an earlier loss has been loaded since the last recount. It may have rows that were lost then.
    pub(super) has_outdated_rows: bool,
    /// The cards whose erasure has ended.
    pub(super) finished_erasures: BTreeSet<u64>,
    /// How far the time of day has jumped ahead.
    pub(super) skipped_micros: i64,
    /// The first violation.
    pub(super) failure: Option<String>,
    /// The hash of all log entries' times and positions.
    pub(super) hash: u64,
    requests: u128,
    started: Instant,
    verbosity: Verbosity,
}

/// A group with its availability.
pub(super) struct Hosted {
    pub(super) data: Group,
    pub(super) leader: usize,
    /// It serves no request before this time, because it is electing a leader.
    pub(super) elected_at: Instant,
    /// Whether it has lost its quorum, and is not recovered yet.
    pub(super) is_lost: bool,
    /// Changes when its state is replaced. Messages for an earlier one are dropped.
    pub(super) incarnation: u64,
}

impl Sim {
    pub(super) fn new(seed: u64, verbosity: Verbosity) -> Self {
        Self(Arc::new(Mutex::new(Cluster {
            rng: SimRng::new(seed, "streams"),
            groups: BTreeMap::new(),
            control: Arc::default(),
            nodes: Vec::new(),
            weather: Weather::CALM,
            model: Model::default(),
            tally: Tally::default(),
            losses: 0,
            has_outdated_rows: false,
            finished_erasures: BTreeSet::new(),
            skipped_micros: 0,
            failure: None,
            hash: FNV_BASIS,
            requests: 0,
            started: Instant::now(),
            verbosity,
        })))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Cluster> {
        self.0.lock()
    }

    /// Starts a task. Its panic fails the run.
    pub(super) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) -> AbortHandle {
        let sim = self.clone();
        let checked = async move {
            if AssertUnwindSafe(task).catch_unwind().await.is_err() {
                sim.lock().fail("no panic", "a task has panicked");
            }
        };
        tokio::spawn(checked).abort_handle()
    }

    /// Waits for a random number of milliseconds.
    pub(super) async fn pause(&self, min_ms: u64, max_ms: u64) {
        let duration = self.lock().duration(min_ms, max_ms);
        // sleep: the clock is simulated.
        sleep(duration).await;
    }
}

impl Cluster {
    /// The simulated time since the run began.
    pub(super) fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// The true time of day.
    pub(super) fn now(&self) -> Timestamp {
        let elapsed = i64::try_from(self.elapsed().as_micros()).expect("a run is short");
        START.plus_micros(elapsed + self.skipped_micros)
    }

    pub(super) fn duration(&mut self, min_ms: u64, max_ms: u64) -> Duration {
        Duration::from_millis(self.rng.gen_range(min_ms, max_ms))
    }

    /// A random one of items that are not empty.
    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        self.rng.pick(items).expect("there are items").clone()
    }

    pub(super) fn any_node(&mut self) -> usize {
        self.pick(&Vec::from_iter(0..self.nodes.len()))
    }

    pub(super) fn trace(&self, line: impl Display) {
        if self.verbosity == Verbosity::Verbose {
            eprintln!("{:9.3}s {line}", self.elapsed().as_secs_f64());
        }
    }

    /// Counts and traces a fault.
    pub(super) fn note(&mut self, name: &'static str, details: impl Display) {
        self.tally.count(name);
        self.trace(format_args!("== {name}: {details}"));
    }

    pub(super) fn fail(&mut self, property: &str, details: impl Display) {
        if self.failure.is_none() {
            self.trace(format_args!("== failed: {property}"));
            self.failure = Some(format!(
                "{:.3}s: {property}: {details}",
                self.elapsed().as_secs_f64()
            ));
        }
    }

    pub(super) fn hosted(&mut self, group: GroupId) -> &mut Hosted {
        self.groups.get_mut(&group).expect("the group exists")
    }

    /// Starts a group with this data, in place of any earlier one.
    pub(super) fn host(&mut self, group: GroupId, data: Group) {
        let hosted = Hosted {
            data,
            leader: self.any_node(),
            elected_at: Instant::now(),
            is_lost: false,
            incarnation: self.losses,
        };
        self.groups.insert(group, hosted);
    }

    /// The group that has an entity, which the catalog may not know yet.
    pub(super) fn owner(&self, entity: &EntityKey) -> GroupId {
        let mut group = self.control.group_of(entity);
        while let Some(cut) = self.groups[&group]
            .data
            .cuts()
            .iter()
            .find(|it| it.shard.owns(entity))
        {
            group = cut.child;
        }
        group
    }

    pub(super) fn floors(&self, event: i64) -> Floors {
        Copies::floors(self.groups.values().map(|it| &it.data.copies), event)
    }

    /// A request with a new ID, from a proposer whose clock is ahead by `skew_micros`.
    pub(super) fn request(&mut self, command: Command, skew_micros: i64) -> Request {
        self.requests += 1;
        Request {
            id: RequestId::Unique(self.requests, 0),
            at: self.now().plus_micros(skew_micros),
            by: "simulation".to_owned(),
            command,
            version: ClusterVersion::CURRENT,
            origin: None,
        }
    }

    /// Applies a command of an operator, which must be accepted.
    pub(super) fn execute(&mut self, group: GroupId, command: Command) -> CommandOutput {
        let request = self.request(command, 0);
        let applied = self.apply(group, &request);
        applied.expect("an operator's command is valid").response
    }

    /// Commits a request in a group.
    pub(super) fn apply(&mut self, group: GroupId, request: &Request) -> Result<Applied, Rejection> {
        let data = &mut self.hosted(group).data;
        let outcome = data.apply(group, request);
        let index = data.index;
        for number in [self.now().micros().unsigned_abs(), group.get(), index] {
            self.hash = (self.hash ^ number).wrapping_mul(FNV_PRIME);
        }
        self.trace(format_args!(
            "{group}@{index} {}",
            trace::Entry(request, &outcome)
        ));
        if group == GroupId::CONTROL {
            self.read_control();
        }
        if let Err(Rejection::Moved(_)) = outcome {
            self.tally.count("commands for moved slots");
        }
        let response = outcome?;
        match &request.command {
            Command::PushRows { rows, .. } => self.record_push(group, rows),
            Command::Stream(StreamCommand::Claim(..)) => self.tally.count("outbox claims"),
            Command::Stream(StreamCommand::Acknowledge {
                covers_dropped: true, ..
            }) => {
                self.tally.count("drained outbox pages");
            }
            _ => {}
        }
        let position = Position { group, index };
        Ok(Applied { position, response })
    }

    pub(super) fn read_control(&mut self) {
        self.control = Arc::new(Control::read(&self.groups[&GroupId::CONTROL].data));
    }

    /// Gives the model the rows that a group's last entry has stored. Only a deletion or a retry may be a repeat.
    fn record_push(&mut self, group: GroupId, rows: &[IncomingRow]) {
        for row in rows {
            let Value::Int64(amount) = row.values[0] else {
                unreachable!("the amount is the first column")
            };
            let write = self.model.write(amount).expect("a client has sent it").clone();
            let id = write.event;
            let entity = EntityKey::integer(id);
            let key = Key::Event(entity.clone(), self.control.stream().id, EntityKey(Vec::new()));
            let data = &self.groups[&group].data;
            let stored: Event = data.get(&key).unwrap_or_default();
            let known = self.model.events.get(&id).and_then(|it| it.first_version(amount));
            if stored.versions().iter().any(|it| it.row.log_index == data.index) {
                let version = self.model.store(write);
                self.hosted(group)
                    .data
                    .copies
                    .add(id, View::Payments, entity, version);
                if self.control.awaits_reconciliation() {
                    self.tally.count("writes during a reconciliation");
                }
            } else if known.is_none() && !write.is_deletion {
                self.fail(
                    "stored writes",
                    format_args!("{write:?} was accepted, but not stored"),
                );
            }
        }
    }
}
