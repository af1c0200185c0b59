//! This node's traffic for each deployment, across restarts. It is kept in a file, so that serving needs no log writes.
//!
//! Invariants: each increase of a counter is added once, and a removed deployment's traffic is dropped.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use covey_proto::node::v1::StoredTraffic;
use covey_proto::v1;
use covey_proto::v1::durations::Range;
use covey_proto::v1::traffic_history::Hour;
use covey_runtime::context::{Context, TrafficLedger};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::periodic::NextPass;
use covey_state::Digest;
use covey_state::time_span::{DAY, HOUR};
use futures::future::BoxFuture;
use prost::Message as _;
use tokio::fs;
use tokio::sync::MutexGuard;
use tokio::time::Instant;

/// The file in the data directory. It is not encrypted, so it has hashes instead of names.
const FILE: &str = "traffic";
/// A crash loses the traffic of up to this interval.
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// How long hourly counts are kept.
const HOURS_RETENTION_MICROS: i64 = 7 * DAY;

/// Saves the traffic periodically, and when a deployment is removed or gets another model.
pub fn run(context: Context) -> BoxFuture<'static, ()> {
    let task = context
        .periodic("traffic history", SAVE_INTERVAL)
        .on_change(&context.control);
    let saver = Saver {
        context,
        due: Instant::now(),
    };
    task.run_paced(saver, |saver, next| Box::pin(saver.pass(next)))
}

struct Saver {
    context: Context,
    /// The time of the next regular save. After a failure it is in the past, so that every pass retries.
    due: Instant,
}

impl Saver {
    async fn pass(&mut self, next: &mut NextPass) -> Result<(), Failure> {
        let context = &self.context;
        let mut ledger = context.traffic_history.lock().await;
        let is_outdated = observe(&mut ledger, &context.control.current());
        drop(ledger);
        if !is_outdated && Instant::now() < self.due {
            next.after(self.due.saturating_duration_since(Instant::now()));
            return Ok(());
        }
        if let Err(failure) = save(context).await {
            self.due = Instant::now();
            return Err(failure);
        }
        if context.control.is_caught_up() {
            self.due = Instant::now() + SAVE_INTERVAL;
        }
        Ok(())
    }
}

/// Writes the file if the traffic has changed.
pub fn save(context: &Context) -> BoxFuture<'_, Result<(), Failure>> {
    Box::pin(async move {
        let mut ledger = updated(context).await;
        if ledger.saved.as_ref() == Some(&ledger.current) {
            return Ok(());
        }
        let path = context.config.data_dir.join(FILE);
        let current = ledger.current.clone();
        let written = replace(&path, current.encode_to_vec()).await;
        written.map_err(|error| Failure::internal(format!("writing {}", path.display()), error))?;
        ledger.saved = Some(current);
        Ok(())
    })
}

/// A deployment's traffic up to now; `None` if this node has had none.
pub(super) async fn of(context: &Context, deployment: &str) -> Option<v1::TrafficHistory> {
    let ledger = updated(context).await;
    ledger.current.deployments.get(&hash(deployment))?.history.clone()
}

async fn updated(context: &Context) -> MutexGuard<'_, TrafficLedger> {
    let mut ledger = context.traffic_history.lock().await;
    if ledger.saved.is_none() {
        let bytes = match fs::read(context.config.data_dir.join(FILE)).await {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => {
                tracing::warn!(%error, "the traffic history is unreadable, and restarts at zero");
                Vec::new()
            }
        };
        let stored = StoredTraffic::decode(bytes.as_slice()).unwrap_or_else(|error| {
            tracing::warn!(%error, "the traffic history is corrupt, and restarts at zero");
            StoredTraffic::default()
        });
        ledger.saved = Some(stored.clone());
        ledger.current = stored;
    }
    update(&mut ledger, context);
    ledger
}

async fn replace(path: &Path, bytes: Vec<u8>) -> io::Result<()> {
    let unfinished = path.with_extension("unfinished");
    fs::write(&unfinished, bytes).await?;
    fs::File::open(&unfinished).await?.sync_all().await?;
    fs::rename(&unfinished, path).await
}

/// Records new deployments. Returns whether one was removed, created again or given another model, which needs an update.
fn observe(ledger: &mut TrafficLedger, catalog: &ControlState) -> bool {
    let mut known = ledger.models.iter().peekable();
    let mut created = Vec::new();
    let mut is_outdated = false;
    for (name, record) in &catalog.deployments {
        if let Some((_, model)) = known.next_if(|(next, _)| *next == name) {
            is_outdated |= *model != record.spec.model;
        } else if !ledger.models.contains_key(name) {
            is_outdated |= ledger.added.contains_key(name);
            created.push((name.clone(), record.spec.model.clone()));
        }
    }
    is_outdated |= known.next().is_some();
    ledger.models.extend(created);
    is_outdated
}

/// Adds the traffic since the last update.
fn update(ledger: &mut TrafficLedger, context: &Context) {
    let is_caught_up = context.control.is_caught_up();
    let catalog = context.control.current();
    // A catalog that is being replayed may lack deployments that exist.
    if is_caught_up {
        let existing: BTreeSet<String> = catalog.deployments.keys().map(|name| hash(name)).collect();
        ledger.current.deployments.retain(|key, _| existing.contains(key));
    }
    let models = catalog
        .deployments
        .iter()
        .map(|(name, it)| (name.clone(), it.spec.model.clone()));
    let earlier_models = std::mem::replace(&mut ledger.models, models.collect());
    if catalog.deployments.is_empty() && ledger.added.is_empty() {
        return;
    }
    for now in context.metrics.traffic() {
        let before = ledger
            .added
            .insert(now.deployment.clone(), now.clone())
            .unwrap_or_default();
        let Some(record) = catalog.deployments.get(&now.deployment) else {
            continue;
        };
        let entry = ledger
            .current
            .deployments
            .entry(hash(&now.deployment))
            .or_default();
        let history = entry.history.get_or_insert_default();
        add(history, &before, &now, context.clock.now().micros());
        let model_hash = hash(&record.spec.model);
        if entry.model_hash.is_empty() {
            entry.model_hash = hash(earlier_models.get(&now.deployment).unwrap_or(&record.spec.model));
        }
        if is_caught_up && entry.model_hash != model_hash {
            // The numbers are those of another model's versions.
            history.version_rows.clear();
            entry.model_hash = model_hash;
        }
    }
}

fn hash(name: &str) -> String {
    Digest::of(name.as_bytes()).to_string()
}

/// Adds the increase between two readings of the counters.
fn add(
    history: &mut v1::TrafficHistory,
    before: &v1::DeploymentActivity,
    now: &v1::DeploymentActivity,
    at_micros: i64,
) {
    let requests = now.requests.saturating_sub(before.requests);
    let failed = (now.failed + now.refused).saturating_sub(before.failed + before.refused);
    history.requests += requests;
    history.failed += failed;
    for version in &now.versions {
        let earlier = before.versions.iter().find(|it| it.version == version.version);
        let rows = version.rows.saturating_sub(earlier.map_or(0, |it| it.rows));
        if rows > 0 {
            *history.version_rows.entry(version.version).or_default() += rows;
        }
    }
    if let Some(durations) = &now.durations {
        let earlier = before.durations.clone().unwrap_or_default();
        add_durations(history.durations.get_or_insert_default(), &earlier, durations);
    }
    let start_micros = at_micros - at_micros.rem_euclid(HOUR);
    history
        .hours
        .retain(|hour| hour.start_micros > start_micros - HOURS_RETENTION_MICROS);
    match history
        .hours
        .binary_search_by_key(&start_micros, |hour| hour.start_micros)
    {
        Ok(index) => {
            history.hours[index].requests += requests;
            history.hours[index].failed += failed;
        }
        Err(index) if requests + failed > 0 => history.hours.insert(
            index,
            Hour {
                start_micros,
                requests,
                failed,
            },
        ),
        Err(_) => {}
    }
}

fn add_durations(total: &mut v1::Durations, before: &v1::Durations, now: &v1::Durations) {
    total.seconds += now.seconds - before.seconds;
    for range in &now.ranges {
        let seconds_max = range.seconds_max;
        let find = |ranges: &[Range]| ranges.binary_search_by(|it| it.seconds_max.total_cmp(&seconds_max));
        let earlier = find(&before.ranges).map_or(0, |index| before.ranges[index].requests);
        let requests = range.requests.saturating_sub(earlier);
        match find(&total.ranges) {
            Ok(index) => total.ranges[index].requests += requests,
            Err(index) if requests > 0 => total.ranges.insert(
                index,
                Range {
                    seconds_max,
                    requests,
                },
            ),
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn totals_continue_after_a_restart_and_outlast_their_hours() {
        let reading = |requests| v1::DeploymentActivity {
            requests,
            ..v1::DeploymentActivity::default()
        };
        let mut history = v1::TrafficHistory::default();
        for (before, now, at) in [(0, 3, 1), (3, 5, DAY), (0, 4, DAY + 1), (4, 4, 7 * DAY)] {
            add(&mut history, &reading(before), &reading(now), at);
        }
        assert_eq!(history.requests, 9);
        assert_eq!(
            history.hours,
            [Hour {
                start_micros: DAY,
                requests: 6,
                failed: 0
            }]
        );
    }
}
