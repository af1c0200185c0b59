//! Records the quorum confirmations of this node's replicas, detects degraded mode, and stores both for the next start.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_state::GroupId;
use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::GroupClient;
use super::confirmations::{Age, Confirmations, StoredConfirmations};
use super::quorum::{Degraded, STALE_AFTER};
use crate::error::{BoxError, Failure, chain};
use crate::identity::replace;
use crate::periodic::TaskHealth;

/// The file in the data directory.
const CHECKPOINT_FILE: &str = "quorum.json";
/// How often the replicas are checked.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// How often the checkpoint is written while nothing changes. A crash overstates staleness by at most this much.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// A leader confirms its quorum itself after this long. A busy one has always committed more than it has applied, and so reports no
/// staleness.
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// The timeout for that confirmation.
const PROBE_TIMEOUT: Duration = Duration::from_millis(400);

/// The background task behind [`GroupClient::degraded`].
#[derive(Clone)]
pub struct QuorumMonitor {
    groups: GroupClient,
    path: PathBuf,
}

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct Checkpoint {
    /// The cluster and the node. A restore or recovery changes the cluster ID, which invalidates the file.
    owner: String,
    confirmations: StoredConfirmations,
    disowned: Option<String>,
}

/// The state between checks.
struct Checks {
    monitor: QuorumMonitor,
    /// The replicas that were stale at the last check.
    suspects: BTreeSet<GroupId>,
    /// The flags, time and failure of the last attempt to write the checkpoint.
    saved: (bool, bool),
    saved_at: Instant,
    failure: Option<Failure>,
}

impl Checks {
    async fn pass(&mut self) -> Result<(), Failure> {
        let mut stale = self.monitor.find_stale_replicas().await;
        // A replica must be stale in two checks, because a new one is unconfirmed until its first heartbeat.
        let previous = std::mem::replace(&mut self.suspects, stale.keys().copied().collect());
        stale.retain(|group, _| previous.contains(group));
        self.monitor.publish(&stale);
        let flags = self.monitor.flags();
        if flags != self.saved || self.saved_at.elapsed() >= SAVE_INTERVAL {
            self.saved = flags;
            self.saved_at = Instant::now();
            self.failure = self.monitor.write_checkpoint().await.err();
        }
        match &self.failure {
            Some(failure) => Err(failure.restated("storing the quorum confirmations")),
            None => Ok(()),
        }
    }
}

impl QuorumMonitor {
    /// Loads the checkpoint of the previous process. Call this before the node serves requests.
    pub fn open(groups: GroupClient, data_dir: &Path) -> Self {
        let path = data_dir.join(CHECKPOINT_FILE);
        let monitor = Self { groups, path };
        match monitor.read_checkpoint() {
            Ok(Some(checkpoint)) if checkpoint.owner == monitor.owner() => {
                let wall = monitor.groups.parts.clock.now();
                let now = Instant::now();
                let mut state = monitor.groups.quorum.lock();
                state.confirmations = Confirmations::load(&checkpoint.confirmations, wall, now);
                state.disowned = checkpoint.disowned.map(|reason| (reason, now));
            }
            Ok(_) => {}
            // The file may have recorded the node's removal.
            Err(error) => monitor
                .groups
                .disown(format!("`{CHECKPOINT_FILE}` is unreadable: {error}")),
        }
        monitor
    }

    /// Runs until it is cancelled.
    pub fn run(self, tasks: &TaskHealth) -> BoxFuture<'static, ()> {
        let checks = Checks {
            saved: self.flags(),
            monitor: self,
            suspects: BTreeSet::new(),
            saved_at: Instant::now(),
            failure: None,
        };
        let task = tasks.periodic("quorum", CHECK_INTERVAL);
        task.run(checks, |checks| Box::pin(checks.pass()))
    }

    /// Writes the checkpoint. If that fails, the previous one remains, which only overstates staleness.
    pub fn save(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Err(failure) = self.write_checkpoint().await {
                tracing::warn!(error = chain(&failure), "cannot store the quorum confirmations");
            }
        })
    }

    async fn write_checkpoint(&self) -> Result<(), Failure> {
        let path = self.path.clone();
        let checkpoint = self.checkpoint();
        let write =
            move || -> Result<(), BoxError> { Ok(replace(&path, &serde_json::to_vec(&checkpoint)?)?) };
        let written = crate::blocking::spawn(write).await;
        let written = written.unwrap_or_else(|panic| Err(panic.into()));
        written.map_err(|error| Failure::internal(format!("writing `{}`", self.path.display()), error))
    }

    /// Records the confirmation of every initialized replica, and returns the staleness of the stale ones.
    async fn find_stale_replicas(&self) -> BTreeMap<GroupId, Age> {
        let catalog = self.groups.parts.control.current();
        let mut stale = BTreeMap::new();
        let mut led = Vec::new();
        for group in catalog.placements.keys().copied() {
            if !self.groups.hosts(group) {
                continue;
            }
            let Some(age) = self.confirm(group, Consistency::Local).await else {
                continue;
            };
            if age.at(Instant::now()) > PROBE_AFTER {
                stale.insert(group, age);
                if self.groups.leads(group) {
                    led.push(group);
                }
            }
        }
        let probes: Vec<_> = led
            .iter()
            .map(|group| self.confirm(*group, Consistency::Linearizable))
            .collect();
        let confirmed = join_all(probes).await;
        for (group, age) in led.into_iter().zip(confirmed) {
            stale.extend(age.map(|age| (group, age)));
        }
        stale.retain(|_, age| age.at(Instant::now()) > STALE_AFTER);
        stale
    }

    /// Reads from the local replica, records the confirmation, and returns the best known staleness.
    async fn confirm(&self, group: GroupId, consistency: Consistency) -> Option<Age> {
        let started = Instant::now();
        let read = self
            .groups
            .parts
            .host
            .read(group, consistency, started + PROBE_TIMEOUT);
        let point = read.await.ok()?;
        let mut state = self.groups.quorum.lock();
        state
            .confirmations
            .record(group, point.index, Age::new(point.staleness, started));
        let now = Instant::now();
        Some(Age::new(
            state.confirmations.staleness(group, point.index, now),
            now,
        ))
    }

    fn publish(&self, stale: &BTreeMap<GroupId, Age>) {
        let parts = &self.groups.parts;
        let quorum = &self.groups.quorum;
        let wall = parts.clock.now();
        let now = Instant::now();
        let mut state = quorum.lock();
        let control_staleness = state.confirmations.control_staleness(now);
        if parts.control.is_caught_up() {
            state
                .disowned
                .take_if(|(_, at)| control_staleness < now.saturating_duration_since(*at));
        }
        let oldest = stale.values().map(|age| age.at(now)).max();
        let degraded = oldest.map(|staleness| Degraded {
            groups: stale.keys().copied().collect(),
            since: i64::try_from(staleness.as_micros())
                .ok()
                .map(|micros| wall.plus_micros(-micros)),
            is_isolated: stale.contains_key(&GroupId::CONTROL) && state.confirmations.is_isolated(now),
            age: Age::new(staleness, now),
        });
        let label = degraded.as_ref().map(Degraded::label);
        let has_changed = label != state.degraded.as_deref().map(Degraded::label);
        state.degraded = degraded.map(Arc::new);
        quorum.is_degraded.store(label.is_some(), Ordering::Release);
        drop(state);
        quorum.changed.send_replace(());
        match (has_changed, label) {
            (true, Some(mode)) => tracing::warn!(mode, groups = stale.len(), "degraded: replicas are stale"),
            (true, None) => tracing::info!("a quorum confirms all replicas again"),
            (false, _) => {}
        }
    }

    /// Whether the node is degraded, and whether it is disowned. A change of either is stored at once.
    fn flags(&self) -> (bool, bool) {
        let state = self.groups.quorum.lock();
        (state.degraded.is_some(), state.disowned.is_some())
    }

    fn checkpoint(&self) -> Checkpoint {
        let clock = &self.groups.parts.clock;
        let is_clock_suspect = clock.assessment().is_suspect();
        let state = self.groups.quorum.lock();
        Checkpoint {
            owner: self.owner(),
            confirmations: if is_clock_suspect {
                // The downtime cannot be measured from a wrong time.
                StoredConfirmations::default()
            } else {
                state.confirmations.store(clock.now(), Instant::now())
            },
            disowned: state.disowned.clone().map(|(reason, _)| reason),
        }
    }

    fn read_checkpoint(&self) -> Result<Option<Checkpoint>, BoxError> {
        match std::fs::read(&self.path) {
            Ok(bytes) => Ok(Some(serde_json::from_slice(&bytes)?)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn owner(&self) -> String {
        let identity = self.groups.parts.host.identity();
        format!("{}/{}", identity.cluster, identity.node)
    }
}
