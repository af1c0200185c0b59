//! A stored stream whose events are corrected and deleted: every derived view must end equal to a recount of the stream.
//!
//! Any later version of an event makes a node derive all its versions again, which would hide a lost derivation. So a push with an
//! unknown outcome is never retried, and the clients stop choosing its events.

mod schema;

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use covey_proto::v1::features_client::FeaturesClient;
use parking_lot::{Mutex, MutexGuard};
use rand::Rng;
use tokio::time::Instant;

use self::schema::{ENTITIES, HOUR_MICROS, ID, STREAM, Version, WINDOW_MICROS};
use super::catalog::SETUP_TIMEOUT;
use super::{Workload, WorkloadKind};
use crate::analysis::views_match_stream;
use crate::client::{CallError, Client, EVENT_TIME, column, integer, text};
use crate::fleet::Fleet;
use crate::history::{Call, DerivedView, OpResponse, Outcome, ReadConsistency, StreamRow, StreamState};
use crate::waiting::{pause, retry_request};

/// The number of events that get versions concurrently.
const LANES: usize = 8;
/// The probability that a version begins a new event. It keeps events far below the limit of 100 versions.
const NEW_EVENT_PROBABILITY: f64 = 0.3;
const DELETION_PROBABILITY: f64 = 0.2;
const NULL_KEY_PROBABILITY: f64 = 0.1;
/// The probability that a version's event time is before the window of the views.
const OLD_EVENT_PROBABILITY: f64 = 0.1;
const SHORT_DEADLINE_PROBABILITY: f64 = 0.1;
/// Deadlines that often expire between the commit in the stream and those in the views, in milliseconds.
const SHORT_DEADLINE_MS: Range<u64> = 1..40;
const VERSIONS_PER_PUSH_MAX: usize = 3;
const KEYS_PER_ENTITY: usize = 32;
/// The number of versions in one read.
const READ_BATCH_SIZE: usize = 500;
/// Time limit for the backfill after all faults have been repaired, and then for the views to converge.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// The pause between two attempts.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The events that the clients use.
pub(super) struct Payments {
    /// How long after the first operation the last view is added.
    late_view_after: Duration,
    started: OnceLock<Instant>,
    has_late_view: AtomicBool,
    issued: Mutex<IssuedVersions>,
}

/// Declares the stream, and waits until every node accepts its rows.
pub(super) async fn declare(fleet: &Fleet) -> Result<()> {
    retry_request("the stream is declared", SETUP_TIMEOUT, async || {
        let mut features = FeaturesClient::new(fleet.channel(1)?);
        Ok(features.apply_catalog(schema::initial_catalog()).await?)
    })
    .await?;
    for number in 1..=fleet.size() {
        let condition = format!("stream `{STREAM}` is usable on node {number}");
        retry_request(&condition, SETUP_TIMEOUT, async || {
            let mut features = FeaturesClient::new(fleet.channel(number)?);
            Ok(features.push(schema::push_request(&[])).await?)
        })
        .await?;
    }
    Ok(())
}

impl Payments {
    /// The workload for a run of this length.
    pub(super) fn new(length: Duration) -> Self {
        Self {
            late_view_after: length / 2,
            started: OnceLock::new(),
            has_late_view: AtomicBool::new(false),
            issued: Mutex::default(),
        }
    }

    fn issued(&self) -> MutexGuard<'_, IssuedVersions> {
        self.issued.lock()
    }

    async fn push(&self, client: &mut Client) -> bool {
        let count = client.rng.gen_range(1..=VERSIONS_PER_PUSH_MAX);
        let versions: Vec<Version> = (0..count).map(|_| self.issued().issue(&mut client.rng)).collect();
        let has_short_deadline = client.rng.gen_bool(SHORT_DEADLINE_PROBABILITY);
        let deadline =
            has_short_deadline.then(|| Duration::from_millis(client.rng.gen_range(SHORT_DEADLINE_MS)));
        let called_us = client.now_us();
        // All rows are valid, so one that becomes a dead letter counts as lost.
        let outcome = write_outcome(
            client
                .push_events(schema::push_request(&versions), deadline)
                .await,
        );
        for version in versions {
            if matches!(outcome, Outcome::Unknown { .. }) {
                self.issued().retire(version.id);
            }
            let call = Call::PushVersion {
                id: version.id,
                version: version.number,
                row: version.row,
                has_short_deadline,
            };
            let key = format!("{ID}-{}", version.id);
            client.record(
                WorkloadKind::Stream.name(),
                &key,
                call,
                called_us,
                outcome.clone(),
            );
        }
        matches!(outcome, Outcome::Ok { .. })
    }

    /// Declares the last view unless that has succeeded. Returns whether its backfill is complete.
    async fn add_late_view(&self, client: &mut Client) -> bool {
        if self.has_late_view.load(Ordering::Relaxed) {
            return true;
        }
        let called_us = client.now_us();
        let outcome = write_outcome(client.apply_catalog(schema::late_catalog()).await);
        let succeeded = matches!(outcome, Outcome::Ok { .. });
        self.has_late_view.store(succeeded, Ordering::Relaxed);
        let view = schema::view_name(schema::LATE_ENTITY);
        client.record(
            WorkloadKind::Stream.name(),
            &view,
            Call::AddView,
            called_us,
            outcome,
        );
        succeeded
    }

    /// Reads the stream and its views. Returns `None` if they differ before the deadline.
    async fn read_converged(
        &self,
        client: &mut Client,
        deadline: Instant,
    ) -> Result<Option<StreamState>, CallError> {
        let mut state = StreamState {
            rows: read_rows(client, STREAM).await?,
            ..StreamState::default()
        };
        for entity in ENTITIES {
            state.views.push(read_view(client, entity).await?);
        }
        if !views_match_stream(&state) && Instant::now() < deadline {
            return Ok(None);
        }
        let versions = self.issued().versions.clone();
        for batch in versions.chunks(READ_BATCH_SIZE) {
            let (ids, numbers): (Vec<i64>, Vec<i64>) = batch.iter().copied().unzip();
            let ids = column(ID, ids.into_iter().map(integer).collect());
            // A read sees what was created strictly before its time.
            let times: Vec<i64> = numbers.iter().map(|it| schema::created_time(*it) + 1).collect();
            let amounts = client.read_as_of(STREAM, ids, times).await?;
            state.amounts.extend(numbers.into_iter().zip(amounts));
        }
        Ok(Some(state))
    }
}

#[tonic::async_trait]
impl Workload for Payments {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        let elapsed = self.started.get_or_init(Instant::now).elapsed();
        if client.number() == 0 && elapsed >= self.late_view_after {
            self.add_late_view(client).await;
        }
        self.push(client).await
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        if client.number() > 0 {
            return Ok(());
        }
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        while !self.add_late_view(client).await {
            ensure!(
                Instant::now() < deadline,
                "a view could not be added to stream `{STREAM}` after the cluster recovered"
            );
            pause(RETRY_INTERVAL).await;
            client.switch_node();
        }
        let called_us = client.now_us();
        let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
        let state = loop {
            client.switch_node();
            match self.read_converged(client, deadline).await {
                Ok(Some(state)) => break state,
                Err(error) if Instant::now() >= deadline => {
                    bail!("stream `{STREAM}` could not be read after the cluster recovered: {error:?}")
                }
                Ok(None) | Err(_) => pause(RETRY_INTERVAL).await,
            }
        };
        let call = Call::Read {
            fresh: ReadConsistency::Linearizable,
        };
        let answer = OpResponse::Stream { state };
        client.record(
            WorkloadKind::Stream.name(),
            STREAM,
            call,
            called_us,
            Outcome::Ok { answer },
        );
        Ok(())
    }
}

/// The versions that the clients have been given.
#[derive(Default)]
struct IssuedVersions {
    /// The ID of each lane's event, which is the number of its first version.
    lanes: [Option<i64>; LANES],
    /// The ID and the number of every version.
    versions: Vec<(i64, i64)>,
}

impl IssuedVersions {
    /// A new event, or a correction or deletion of a recent one.
    fn issue(&mut self, rng: &mut impl Rng) -> Version {
        let number = self.versions.last().map_or(1, |(_, last)| last + 1);
        let lane = &mut self.lanes[rng.gen_range(0..LANES)];
        if rng.gen_bool(NEW_EVENT_PROBABILITY) {
            *lane = None;
        }
        let id = *lane.get_or_insert(number);
        self.versions.push((id, number));
        let is_deletion = id != number && rng.gen_bool(DELETION_PROBABILITY);
        let row = (!is_deletion).then(|| random_row(id, number, rng));
        Version { id, number, row }
    }

    /// Issues no more versions of an event.
    fn retire(&mut self, id: i64) {
        for lane in &mut self.lanes {
            lane.take_if(|current| *current == id);
        }
    }
}

/// A row whose event time is far from the start of the window, so that rounding that start has no effect.
fn random_row(id: i64, amount: i64, rng: &mut impl Rng) -> StreamRow {
    let mut keys = BTreeMap::new();
    for entity in ENTITIES {
        if !rng.gen_bool(NULL_KEY_PROBABILITY) {
            keys.insert(
                entity.to_owned(),
                entity_key(entity, rng.gen_range(0..KEYS_PER_ENTITY)),
            );
        }
    }
    let age_hours = if rng.gen_bool(OLD_EVENT_PROBABILITY) { 48 } else { 1 };
    StreamRow {
        id,
        amount,
        event_time_us: EVENT_TIME - age_hours * HOUR_MICROS - rng.gen_range(0..HOUR_MICROS),
        keys,
    }
}

fn entity_key(entity: &str, number: usize) -> String {
    format!("{entity}-{number}")
}

fn write_outcome<T>(result: Result<T, CallError>) -> Outcome {
    match result {
        Ok(_) => Outcome::Ok {
            answer: OpResponse::Done,
        },
        // A conflict is no result of these requests, and may follow a partial write.
        Err(CallError::Mismatch) => Outcome::Unknown {
            why: "conflict".to_owned(),
        },
        Err(error) => error.into_write_outcome(),
    }
}

async fn read_rows(client: &mut Client, view: &str) -> Result<Vec<StreamRow>, CallError> {
    let pages = client.read_events(view).await?;
    Ok(pages.iter().flat_map(schema::rows_of).collect())
}

async fn read_view(client: &mut Client, entity: &str) -> Result<DerivedView, CallError> {
    let view = schema::view_name(entity);
    let keys: Vec<String> = (0..KEYS_PER_ENTITY)
        .map(|number| entity_key(entity, number))
        .collect();
    let values = column(entity, keys.iter().map(|key| text(key)).collect());
    let sums = client
        .read_as_of(&view, values, vec![EVENT_TIME; keys.len()])
        .await?;
    Ok(DerivedView {
        entity: entity.to_owned(),
        rows: read_rows(client, &view).await?,
        window_start_us: EVENT_TIME - WINDOW_MICROS,
        sums: keys.into_iter().zip(sums).collect(),
    })
}
