//! An actor that scores windows on the leader of their deployment's group, after counters have been flushed.
//!
//! A window is scored when it is over ([`super::window_close`]), or on request; one that is not over then gets a preliminary verdict,
//! which has no consequences. Rows that come later open a window again.
//!
//! Invariant: an alert starts its pipeline before the verdict is recorded, with a request id derived from the window. The
//! pipeline thus starts exactly once, despite crashes and leader changes.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_named;
use covey_runtime::record_watch::{RecordChange, RecordWatch};
use covey_state::monitoring::monitor::{DriftReport, DriftSummary, Monitor};
use covey_state::registry::VersionId;
use covey_state::{ClusterFeature, Command, Key, Record, Timestamp};
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort, cast};
use tokio::time::Instant;

use super::evaluation::Evaluation;
use super::references::References;
use super::window_close::{Due, FlushTracker, is_over};
use super::windows::Windows;
use super::{WINDOW_MICROS_DEFAULT, monitor_of, retraining, verdict, window_micros_of};

/// How often the actor checks whether anything has been flushed.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Open windows per page.
const PAGE_SIZE: usize = 100;

pub(super) struct Scorer;

/// The messages of the actor.
pub(super) enum Message {
    /// Check what has been flushed.
    Poll,
    /// Score the open windows of a deployment as they are now; replies with the number of verdicts.
    Score(String, RpcReplyPort<Result<usize, Failure>>),
    /// Reply with this node's cache of references.
    References(RpcReplyPort<References>),
}

/// The state of the actor.
pub(super) struct ScorerState {
    context: Context,
    /// One for each deployment whose group this node leads.
    trackers: BTreeMap<String, FlushTracker>,
    /// The deployments that are not polled until their summary changes, or the window with this start is over.
    idle: BTreeMap<String, (RecordChange, Option<Timestamp>)>,
    /// The deployments whose last scoring failed.
    failures: BTreeMap<String, Failure>,
    summaries: RecordWatch,
    references: References,
}

/// The version and the start of a window.
type WindowId = (VersionId, Timestamp);

impl Actor for Scorer {
    type Msg = Message;
    type State = ScorerState;
    type Arguments = Context;

    async fn pre_start(
        &self,
        myself: ActorRef<Message>,
        context: Context,
    ) -> Result<ScorerState, ActorProcessingErr> {
        cast!(myself, Message::Poll)?;
        Ok(ScorerState {
            summaries: RecordWatch::new(context.groups.clone(), POLL_INTERVAL),
            idle: BTreeMap::new(),
            failures: BTreeMap::new(),
            context,
            trackers: BTreeMap::new(),
            references: References::default(),
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Message>,
        message: Message,
        state: &mut ScorerState,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Poll => {
                let result = state.poll().await;
                state.context.tasks.record("drift scoring", result);
                // Scheduled only now: checks that take longer than their interval would pile up and delay other messages.
                myself.send_after(POLL_INTERVAL, || Message::Poll);
            }
            Message::Score(deployment, reply) => {
                let scored = state.score(&deployment, Due::All).await;
                if scored.as_ref().is_ok_and(|scored| scored.failure.is_none()) {
                    state.failures.remove(&deployment);
                }
                // An error means that the caller has stopped waiting.
                let _ = reply.send(scored.map(|scored| scored.verdicts));
            }
            Message::References(reply) => {
                // An error means that the caller has stopped waiting.
                let _ = reply.send(state.references.clone());
            }
        }
        Ok(())
    }
}

/// The result of scoring the open windows of a deployment.
#[derive(Debug, Default)]
struct ScoreSummary {
    /// How many got a verdict.
    verdicts: usize,
    /// How many still need a final verdict.
    open: usize,
    /// The start of the oldest window that was open.
    oldest: Option<Timestamp>,
    /// The first permanent failure of a window.
    failure: Option<Failure>,
}

impl ScorerState {
    /// The deployments whose group this node leads, and that are not idle.
    fn due(&mut self) -> Vec<String> {
        let catalog = self.context.control.current();
        let groups = &self.context.groups;
        let is_led = |name: &str| groups.leads(groups.group_of_name(name));
        // Reversed, because a deployment's first monitor applies.
        let monitors = catalog.monitors.values().rev();
        let mut lengths = BTreeMap::new();
        for monitor in monitors {
            lengths.insert(monitor.deployment.as_str(), monitor.window_micros);
        }
        let now = self.context.clock.now();
        self.idle.retain(|name, (change, oldest)| {
            let length = lengths
                .get(name.as_str())
                .copied()
                .unwrap_or(WINDOW_MICROS_DEFAULT);
            let is_closing = oldest.is_some_and(|start| is_over(start, length, now));
            !is_closing && !change.has_occurred() && catalog.deployments.contains_key(name)
        });
        self.failures
            .retain(|name, _| catalog.deployments.contains_key(name) && is_led(name));
        let mut due = Vec::new();
        for name in catalog.deployments.keys() {
            if !is_led(name) {
                self.trackers.remove(name);
                self.idle.remove(name);
            } else if !self.idle.contains_key(name) {
                due.push(name.clone());
            }
        }
        due
    }

    /// Polls the deployments that are due. Fails for as long as the last scoring of one has failed.
    async fn poll(&mut self) -> Result<(), Failure> {
        let mut result = Ok(());
        for name in self.due() {
            if let Err(error) = self.poll_deployment(&name).await {
                tracing::warn!(
                    deployment = name,
                    error = chain(&error),
                    "failed to score drift; retrying"
                );
                result = result.and(Err(error));
            }
        }
        result?;
        match self.failures.first_key_value() {
            Some((name, failure)) => Err(failure.restated(format!("scoring `{name}`"))),
            None => Ok(()),
        }
    }

    async fn poll_deployment(&mut self, name: &str) -> Result<(), Failure> {
        let caller = Caller::internal("drift");
        let groups = &self.context.groups;
        let group = groups.group_of_name(name);
        let key = Key::DriftSummary(name.to_owned());
        // The leader's own state has every verdict that this actor has written.
        let stored = groups
            .get(&caller, group, key.clone(), Consistency::Local)
            .await?;
        let flush_state = match &stored {
            Some(Record::DriftSummary(flush_state)) => *flush_state,
            _ => DriftSummary::default(),
        };
        let now = Instant::now();
        let tracker = self
            .trackers
            .entry(name.to_owned())
            .or_insert_with(|| FlushTracker::new(now));
        let Some(due) = tracker.observe(&flush_state, now) else {
            if tracker.is_idle() {
                self.idle.insert(
                    name.to_owned(),
                    (self.summaries.changed(group, key, stored), None),
                );
            }
            return Ok(());
        };
        let is_settled = tracker.is_settled();
        let mut scored = match self.score(name, due).await {
            Ok(scored) => scored,
            Err(failure) => {
                let restated = failure.restated(format!("scoring `{name}`"));
                self.failures.insert(name.to_owned(), failure);
                return Err(restated);
            }
        };
        match scored.failure.take() {
            Some(failure) => self.failures.insert(name.to_owned(), failure),
            None => self.failures.remove(name),
        };
        let length = window_micros_of(&self.context.control.current(), name);
        if is_settled
            && scored
                .oldest
                .is_some_and(|start| !is_over(start, length, self.context.clock.now()))
        {
            let change = self.summaries.changed(group, key, stored);
            self.idle.insert(name.to_owned(), (change, scored.oldest));
        }
        if let Some(tracker) = self.trackers.get_mut(name)
            && scored.open == 0
        {
            tracker.suspend();
        }
        Ok(())
    }

    /// A page of windows with unscored rows after `last`, oldest first, and the start of the next page.
    async fn open_windows(
        &self,
        name: &str,
        last: Option<Key>,
    ) -> Result<(Vec<WindowId>, Option<Key>), Failure> {
        let caller = Caller::internal("drift");
        let groups = &self.context.groups;
        let group = groups.group_of_name(name);
        let oldest = (Timestamp::MIN, VersionId::default());
        let from = last
            .clone()
            .unwrap_or(Key::DriftOpen(name.to_owned(), oldest.0, oldest.1));
        let found = groups
            .scan(&caller, group, from, same_named, PAGE_SIZE, Consistency::Local)
            .await?;
        let next = if found.len() == PAGE_SIZE {
            found.last().map(|(key, _)| key.clone())
        } else {
            None
        };
        let opened = found.into_iter().map(|(key, _)| key);
        let window_id = |key| match key {
            Key::DriftOpen(_, start, version) => Some((version, start)),
            _ => None,
        };
        let windows = opened
            .filter(|key| last.as_ref() != Some(key))
            .filter_map(window_id);
        Ok((windows.collect(), next))
    }

    /// Scores the open windows that are due. One that cannot be scored does not hold up the others.
    async fn score(&self, name: &str, due: Due) -> Result<ScoreSummary, Failure> {
        let catalog = self.context.control.current();
        if !catalog.deployments.contains_key(name) {
            return Ok(ScoreSummary::default());
        }
        let monitor = monitor_of(&catalog, name);
        let now = self.context.clock.now();
        let window_micros = window_micros_of(&catalog, name);
        // Cluster version 1 has no preliminary verdicts, so a request gets a final one.
        let supports_preliminary = catalog.version().supports(ClusterFeature::PreliminaryReports);
        let mut evaluation = Evaluation::new(
            &self.context,
            &self.references,
            name,
            monitor,
            Windows::Stored(Consistency::Local),
        );
        let mut scored = ScoreSummary::default();
        let mut last = None;
        loop {
            let (windows, next) = self.open_windows(name, last).await?;
            for window_id in windows {
                scored.oldest = scored.oldest.or(Some(window_id.1));
                let is_over = is_over(window_id.1, window_micros, now);
                let is_due = match due {
                    Due::All => true,
                    Due::Before(cutoff) => is_over && window_id.1 < cutoff,
                };
                let is_final = is_over || !supports_preliminary;
                scored.open += usize::from(!is_due || !is_final);
                if !is_due {
                    continue;
                }
                let version = window_id.0.clone();
                let start = window_id.1;
                let result = match evaluation.report(&version, start).await {
                    Ok(Some(mut report)) => {
                        report.preliminary = (!is_final).then_some(true);
                        self.record(name, monitor, window_id, report).await.map(|()| true)
                    }
                    unscored => unscored.map(|_| false),
                };
                match result {
                    Ok(is_scored) => scored.verdicts += usize::from(is_scored),
                    Err(failure) if failure.is_transient() => return Err(failure),
                    Err(failure) => {
                        tracing::error!(
                            deployment = name,
                            %version,
                            window = start.micros(),
                            error = chain(&failure),
                            "drift window cannot be scored"
                        );
                        // A user may delete a version while its window is open.
                        if !matches!(failure, Failure::NotFound { .. }) {
                            scored.failure.get_or_insert(failure);
                        }
                    }
                }
            }
            match next {
                Some(next) => last = Some(next),
                None => return Ok(scored),
            }
        }
    }

    /// Records the verdict on a window. Only a final one raises an alert.
    async fn record(
        &self,
        name: &str,
        monitor: Option<&Monitor>,
        (version, start): WindowId,
        mut report: DriftReport,
    ) -> Result<(), Failure> {
        let cluster = self.context.control.current().version();
        if cluster.lacks(ClusterFeature::DriftNoise) {
            report.remove_v4_results();
        }
        let mut alert = match monitor {
            Some(monitor) if !report.is_preliminary() => {
                verdict::alert(monitor, (version.clone(), start), &report)
            }
            _ => None,
        };
        if let (Some(monitor), Some(alert)) = (monitor, &mut alert) {
            let length = report
                .details
                .as_ref()
                .map_or(monitor.window_micros, |it| it.window_micros);
            tracing::warn!(deployment = name, monitor = monitor.name, features = ?alert.features, "drift alert");
            let action = retraining::act_on(&self.context, monitor, alert, length).await?;
            if cluster.supports(ClusterFeature::RetrainingLoop) {
                alert.action = Some(Box::new(action));
            }
        }
        if cluster.lacks(ClusterFeature::DriftDetails) {
            verdict::remove_v3_results(&mut report);
        }
        let command = Command::ReportDrift {
            deployment: name.to_owned(),
            version,
            window: start,
            report,
            alert,
        };
        let caller = Caller::internal("drift");
        let groups = &self.context.groups;
        groups
            .propose_unique(&caller, groups.group_of_name(name), command)
            .await
            .map(drop)
    }
}
