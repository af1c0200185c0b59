//! The course of a run: rounds of random faults under load, each followed by a recount once the cluster has settled.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::catalog::Phase;
use covey_state::machine::output::CommandOutput;
use covey_state::time_span::HOUR;
use covey_state::topology::split::SplitCommand;
use covey_state::{Command, GroupId, Key, NodeId};
use tokio::sync::oneshot;
use tokio::task::AbortHandle;
use tokio::time::Instant;

use super::clients::{CARDS, Clients};
use super::cluster::{Cluster, Sim};
use super::disasters::{self, Backup, Source};
use super::group::Group;
use super::network::Weather;
use super::node::{self, Node};
use super::schema::{Field, View};
use super::{checks, erasure};

const NODES: usize = 3;
const ROUNDS: usize = 2;
const FAULTS_PER_ROUND: usize = 8;
const DATA_GROUPS_MAX: usize = 6;
const ERASURES_MAX: usize = 2;
/// How far a node's clock may be ahead or behind.
const SKEWS_MICROS: [i64; 3] = [-300_000, 0, 300_000];
/// How long the cluster may take to settle after the faults have stopped.
const SETTLING_TIME_MAX: Duration = Duration::from_secs(180);

/// The operator, who also causes the faults.
pub(super) struct Scenario {
    sim: Sim,
    clients: Clients,
    /// Those of the current cluster, and the one that it was restored from.
    backups: Vec<Backup>,
    /// Erasures and splits that the operator is waiting for. A restore ends them.
    operations: Vec<AbortHandle>,
}

impl Scenario {
    /// Creates a cluster with a stream and two or three views.
    pub(super) fn new(sim: &Sim) -> Self {
        let cluster = &mut *sim.lock();
        for _ in 0..NODES {
            let skew_micros = cluster.pick(&SKEWS_MICROS);
            cluster.nodes.push(Node::new(skew_micros));
        }
        create_groups(cluster);
        for field in [Field::Id, Field::Card, Field::Merchant] {
            cluster.execute(GroupId::CONTROL, Command::PutEntity(field.entity()));
        }
        let count = cluster.pick(&[3, 4]);
        for view in &View::ALL[..count] {
            install(cluster, *view);
        }
        for node in 0..NODES {
            node::start(sim, cluster, node);
        }
        Self {
            sim: sim.clone(),
            clients: Clients::default(),
            backups: Vec::new(),
            operations: Vec::new(),
        }
    }

    /// Runs until the last recount, or the first violation.
    pub(super) async fn run(mut self) {
        for _ in 0..ROUNDS {
            let load = self.sim.spawn(self.clients.clone().run(self.sim.clone()));
            change_weather(&mut self.sim.lock());
            for _ in 0..FAULTS_PER_ROUND {
                self.sim.pause(0, 3_000).await;
                self.inject_fault().await;
                if self.sim.lock().failure.is_some() {
                    return;
                }
            }
            self.sim.pause(0, 3_000).await;
            load.abort();
            self.settle().await;
            let mut cluster = self.sim.lock();
            if cluster.failure.is_some() {
                return;
            }
            cluster.trace("== recount");
            checks::recount(&mut cluster);
            // Later losses are then outside the margins within which a recovery repeats erasures.
            cluster.skipped_micros += cluster.pick(&[0, 2 * HOUR]);
        }
    }

    async fn inject_fault(&mut self) {
        let choice = self.sim.lock().rng.gen_range(0, 21);
        match choice {
            0..=5 => disturb(&self.sim),
            6..=7 => self.split().await,
            8..=9 => add_view(&mut self.sim.lock()),
            10..=11 => self.erase(),
            12..=15 => self.back_up().await,
            16..=19 => self.lose_groups().await,
            _ => self.restore().await,
        }
    }

    async fn back_up(&mut self) {
        self.backups.push(disasters::back_up(&self.sim, 700).await);
    }

    /// Cuts a group, and publishes the cut later.
    async fn split(&mut self) {
        self.await_splits().await;
        let cluster = &mut *self.sim.lock();
        let groups = cluster.control.data_groups();
        if groups.len() == DATA_GROUPS_MAX {
            return;
        }
        let parent = cluster.pick(&groups);
        let shard = cluster.control.slots.shard(cluster.control.stream().span, parent);
        let shard = shard.expect("it is a data group");
        let reserve = Command::Split(SplitCommand::Reserve(parent, shard));
        let CommandOutput::Number(child) = cluster.execute(GroupId::CONTROL, reserve) else {
            unreachable!("a reservation returns the child")
        };
        let child = GroupId::new(child);
        cluster.note("splits", format_args!("{parent} into {child}"));
        cluster.execute(parent, Command::Split(SplitCommand::Begin(child, shard)));
        cluster.execute(parent, Command::Split(SplitCommand::Cut(child)));
        let data = &mut cluster.hosted(parent).data;
        let cut = data.cuts().pop().expect("the group has been cut");
        let child_data = data.split_off(cut.shard);
        cluster.host(child, child_data);
        let sim = self.sim.clone();
        self.operations.push(self.sim.spawn(async move {
            sim.pause(1, 2_500).await;
            let publish = Command::Split(SplitCommand::Publish(cut));
            sim.lock().execute(GroupId::CONTROL, publish);
        }));
    }

    async fn await_splits(&self) {
        while !self.sim.lock().control.slots.pending.is_empty() {
            self.sim.pause(200, 200).await;
        }
    }

    fn erase(&mut self) {
        let card = {
            let mut cluster = self.sim.lock();
            let card = cluster.rng.gen_range(0, CARDS - 1);
            let erased = &cluster.model.erased_cards;
            let is_idle = *erased == cluster.finished_erasures;
            if !is_idle || erased.contains(&card) || erased.len() == ERASURES_MAX {
                return;
            }
            card
        };
        self.begin_erasures(vec![card]);
    }

    /// Erases cards in the background. Clients no longer write to their events.
    fn begin_erasures(&mut self, cards: Vec<u64>) {
        let mut cluster = self.sim.lock();
        for card in &cards {
            cluster.note("erasures", format_args!("c{card}"));
            let events = cluster.model.events_of(*card);
            let floors = events.iter().map(|id| (*id, cluster.floors(*id))).collect();
            cluster.model.begin_erasure(*card, &floors);
            for hosted in cluster.groups.values_mut() {
                hosted.data.copies.forget_derived(&events);
            }
        }
        let erasures = erase_cards(self.sim.clone(), self.clients.clone(), cards);
        self.operations.push(self.sim.spawn(erasures));
    }

    /// Loses one or two groups. Sometimes that happens again before they are reconciled.
    async fn lose_groups(&mut self) {
        self.await_splits().await;
        loop {
            let replicas = disasters::back_up(&self.sim, 0).await;
            self.sim.pause(200, 4_000).await;
            let mut lost = BTreeMap::new();
            {
                let mut cluster = self.sim.lock();
                let groups = cluster.control.data_groups();
                for _ in 0..cluster.pick(&[1, 1, 2]) {
                    let source = match (cluster.rng.gen_range(0, 4), cluster.rng.pick(&self.backups)) {
                        (0, _) => Source::Empty,
                        (1..=3, Some(backup)) => Source::Backup(backup),
                        _ => Source::Replica(&replicas),
                    };
                    lost.insert(cluster.pick(&groups), source);
                }
            }
            disasters::lose(&self.sim, &lost).await;
            if !self.sim.lock().rng.gen_bool(0.3) {
                return;
            }
        }
    }

    /// Restores a backup, and repeats the erasures that it lacks.
    async fn restore(&mut self) {
        if self.backups.is_empty() {
            self.back_up().await;
        }
        let position = self.sim.lock().pick(&Vec::from_iter(0..self.backups.len()));
        self.backups = vec![self.backups.swap_remove(position)];
        for operation in self.operations.drain(..) {
            operation.abort();
        }
        disasters::restore(&self.sim, &self.backups[0]);
        let missing = {
            let cluster = self.sim.lock();
            &cluster.model.erased_cards - &cluster.finished_erasures
        };
        self.begin_erasures(Vec::from_iter(missing));
    }

    /// Stops the faults, and waits until no work remains.
    async fn settle(&self) {
        self.sim.lock().weather = Weather::CALM;
        let end = Instant::now() + SETTLING_TIME_MAX;
        while let Some(work) = self.remaining_work() {
            if Instant::now() > end {
                return self
                    .sim
                    .lock()
                    .fail("progress", format_args!("{work} do not end"));
            }
            self.sim.pause(500, 500).await;
        }
    }

    fn remaining_work(&self) -> Option<&'static str> {
        let cluster = self.sim.lock();
        let control = &cluster.control;
        let first_entry = Key::Outbox(control.stream().id, 0);
        let has_entries = |data: &Group| {
            let entries = data.scan(&first_entry, |key| matches!(key, Key::Outbox(..)), 1);
            !entries.is_empty()
        };
        let work = [
            ("pushes", !self.clients.have_finished(|_| true)),
            ("repairs", !control.cluster_record().recoveries.repairs.is_empty()),
            ("reconciliations", control.awaits_reconciliation()),
            (
                "backfills",
                control.views.values().any(|it| it.phase != Phase::Active),
            ),
            (
                "erasures or splits",
                self.operations.iter().any(|it| !it.is_finished()),
            ),
            (
                "outbox entries",
                cluster.groups.values().any(|it| has_entries(&it.data)),
            ),
        ];
        work.into_iter()
            .find(|(_, remains)| *remains)
            .map(|(name, _)| name)
    }
}

fn create_groups(cluster: &mut Cluster) {
    let groups = cluster.pick(&[2, 4]);
    for group in 0..=groups {
        cluster.host(GroupId::new(group), Group::default());
    }
    let init = Command::InitCluster {
        id: 1,
        name: "simulation".to_owned(),
        groups,
        replication_factor: 1,
        first: disasters::node_spec("first"),
    };
    cluster.execute(GroupId::CONTROL, init);
    cluster.execute(
        GroupId::CONTROL,
        Command::RegisterNode(disasters::node_spec("lost")),
    );
    for group in (0..=groups).map(GroupId::new) {
        let node = NodeId::new(1);
        cluster.execute(GroupId::CONTROL, Command::FoundGroup { group, node });
    }
}

/// Declares a view and activates it, before the stream has events.
fn install(cluster: &mut Cluster, view: View) {
    cluster.execute(GroupId::CONTROL, Command::PutView(view.definition()));
    let installed = cluster.control.view(view).expect("it was declared").clone();
    for group in cluster.control.data_groups() {
        cluster.execute(group, Command::InstallSchema(installed.clone()));
    }
    let activate = Command::ActivateView {
        name: installed.definition.name,
        schema_version: installed.schema_version,
    };
    cluster.execute(GroupId::CONTROL, activate);
}

/// Declares a view, which the nodes then backfill.
fn add_view(cluster: &mut Cluster) {
    let missing = Vec::from_iter(
        View::ALL
            .into_iter()
            .filter(|it| cluster.control.view(*it).is_none()),
    );
    if let Some(view) = cluster.rng.pick(&missing) {
        cluster.note("views added", view.name());
        cluster.execute(GroupId::CONTROL, Command::PutView(view.definition()));
    }
}

fn change_weather(cluster: &mut Cluster) {
    let weather = Weather {
        latency_ms_max: cluster.pick(&[5, 20, 60]),
        delay_rate: cluster.pick(&[0.0, 0.005, 0.03]),
        loss_rate: cluster.pick(&[0.0, 0.01, 0.05]),
        crash_rate: cluster.pick(&[0.0, 0.001, 0.005]),
    };
    cluster.trace(format_args!("== {weather:?}"));
    cluster.weather = weather;
}

/// Injects a fault that loses no data, and heals automatically.
fn disturb(sim: &Sim) {
    let cluster = &mut *sim.lock();
    let mut node = cluster.any_node();
    if cluster.rng.gen_bool(0.4) {
        node = cluster.hosted(GroupId::CONTROL).leader;
    }
    let until = Instant::now() + cluster.duration(500, 14_000);
    match cluster.rng.gen_range(0, 3) {
        0 => {
            cluster.note("crashes", node);
            node::crash(sim, cluster, node);
        }
        1 => {
            cluster.note("partitions", node);
            cluster.nodes[node].isolated_until = until;
            node::depose(cluster, node);
        }
        2 => {
            cluster.note("stale catalogs", node);
            cluster.nodes[node].stale_until = until;
        }
        _ => {
            cluster.note("leader changes", node);
            cluster.nodes[node].stale_until = until;
            node::depose(cluster, node);
        }
    }
}

/// Sends each erasure to random nodes until one completes it. The clients' last writes to its events end first.
async fn erase_cards(sim: Sim, clients: Clients, cards: Vec<u64>) {
    for card in &cards {
        let events = sim.lock().model.events_of(*card);
        while !clients.have_finished(|id| events.contains(&id)) {
            sim.pause(300, 300).await;
        }
        while !try_erasure(&sim, *card).await {
            sim.pause(100, 1_000).await;
        }
    }
    let mut cluster = sim.lock();
    for card in cards {
        cluster.trace(format_args!("== erased c{card}"));
        cluster.model.end_erasure(card);
        cluster.finished_erasures.insert(card);
    }
}

async fn try_erasure(sim: &Sim, card: u64) -> bool {
    let (respond, response) = oneshot::channel();
    {
        let cluster = &mut *sim.lock();
        let Some(node) = node::any_running(cluster) else {
            return false;
        };
        node::spawn(sim, cluster, node, |access| async move {
            match erasure::erase(&access, card).await {
                Ok(()) => respond.send(()).unwrap_or_default(),
                Err(error) => node::trace_error(&access, "erasure", &error),
            }
        });
    }
    response.await.is_ok()
}
