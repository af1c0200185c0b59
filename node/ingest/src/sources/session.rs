//! One poll of a source: its settings, its checkpoints, and the reader's reports to the log.
//!
//! Invariant: a checkpoint changes only if it is still what the reader last saw, and together with the counts of its rows.

mod rows;
mod stream;
mod warnings;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_features::schema::{self, Destination};
use covey_proto::v1::SourceState;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::EventRoles;
use covey_runtime::error::Failure;
use covey_runtime::group_client::encode;
use covey_sources::kafka::InferredUnits;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::machine::output::CommandOutput;
use covey_state::rows::source::{
    Advance, Counts, IngestPosition, Lag, LagUnit, Mark, MarkChange, MarkIssue, Review, ReviewChange,
    SourceCommand, SourceRecord, SourceReport,
};
use covey_state::topology::Cluster;
use covey_state::{ClusterFeature, ClusterVersion, Command, Digest, Key, Rejection, Timestamp};
use parking_lot::{Mutex, MutexGuard};

pub(super) use self::rows::{Delivery, Origin, Written};
pub(super) use self::stream::{is_same_batch, project};
use self::warnings::Warnings;
use super::READER;
use super::health::is_overdue;
use super::share::Share;

/// How often a reader that has nothing else to report shows that it is alive.
pub(super) const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30);
/// How often a reader reports a change of its lag alone.
const LAG_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum length of a string in a report, in bytes.
const TEXT_BYTES_MAX: usize = 2_000;

/// A source and its view, as they were when the poll began. Its methods may be called concurrently.
pub(super) struct IngestSession {
    pub(super) context: Context,
    pub(super) record: SourceRecord,
    /// See [`Destination::schema`].
    pub(super) view: Arc<InstalledView>,
    /// See [`Destination::members`].
    pub(super) members: Vec<Arc<InstalledView>>,
    /// The roles of the view's columns. If it has any, the source changes only the values that have changed in its rows.
    pub(super) roles: Option<EventRoles>,
    /// The ID of the cluster's [history](covey_state::topology::recovery).
    pub(super) cluster: u128,
    /// The partitions that this node reads.
    pub(super) share: Share,
    pub(super) warnings: Warnings,
    /// The units of a topic's numeric timestamps, which reports add to the source's status.
    pub(super) units: InferredUnits,
    version: ClusterVersion,
    health: Mutex<ReportState>,
    /// The source's revision, which reports must name before cluster version 3. It is locked during a report.
    revision: tokio::sync::Mutex<u64>,
    /// The source's review, as this reader last saw or changed it.
    review: Mutex<Review>,
}

/// The reader's state, and what the log has of it.
struct ReportState {
    /// The last reported error.
    error: String,
    lag: Lag,
    /// The time and lag of the last report.
    reported: Option<(Timestamp, Lag)>,
    /// See [`SourceReport::unreadable`].
    unreadable: String,
}

impl IngestSession {
    /// Opens the source with this name and id. No checkpoint is read yet.
    pub(super) async fn open(context: &Context, name: &str, id: u64, share: Share) -> Result<Self, Failure> {
        let caller = Caller::internal(READER);
        let catalog = context.control.current();
        let record = super::find(context, &caller, name).await?;
        let record = record.filter(|record| record.id == id);
        let record = record.ok_or_else(|| Failure::not_found("source", name))?;
        let lanes = &record.status.lanes;
        let lane = share.lanes().first().and_then(|lane| lanes.get(lane));
        let is_known = share.lanes().iter().all(|lane| lanes.contains_key(lane));
        let mut lag = lane.map(|lane| lane.lag).unwrap_or_default();
        if catalog.version().supports(ClusterFeature::InputLag) {
            let state = super::status::health(context, &record).state();
            let is_overdue = lane.is_some_and(|it| is_overdue(&record.source, it, context.clock.now()));
            lag.is_lower_bound |=
                !is_known || is_overdue || matches!(state, SourceState::Stopped | SourceState::Degraded);
        }
        let health = ReportState {
            error: lane.map_or(&record.trouble, |lane| &lane.error).clone(),
            lag,
            reported: match lane {
                Some(lane) if is_known => Some((lane.reported_at, lane.lag)),
                _ => None,
            },
            unreadable: String::new(),
        };
        let Destination {
            schema: view,
            members,
        } = schema::destination(context, &caller, &record.source.view).await?;
        // A group under repair may lack the schema, and would reject valid input.
        let repairs = catalog.cluster.iter().flat_map(|it| it.recoveries.repairs.keys());
        let groups: Vec<_> = [&view]
            .into_iter()
            .chain(&members)
            .flat_map(|it| catalog.slots.groups(it.span))
            .collect();
        if let Some(group) = repairs.copied().find(|it| groups.contains(it)) {
            return Err(Failure::unavailable(format!(
                "group {group}, which is being recovered"
            )));
        }
        // Input that is read again would count as new, and win over the later corrections and deletions that only the views still have.
        let destination = &view.definition.name;
        if catalog.incomplete_views().contains_key(destination) {
            return Err(Failure::unavailable(format!(
                "stream `{destination}`, which is being rebuilt from its views,"
            )));
        }
        Ok(Self {
            roles: super::event_roles(&catalog, &view).cloned(),
            view,
            members,
            cluster: catalog.cluster.as_ref().map_or(0, Cluster::history),
            version: catalog.version(),
            health: Mutex::new(health),
            revision: tokio::sync::Mutex::new(record.revision),
            review: Mutex::new(record.status.review.clone()),
            warnings: Warnings::new(name),
            units: InferredUnits::new(record.status.units.clone()),
            context: context.clone(),
            record,
            share,
        })
    }

    /// Whether marks keep their `data`, `issue` and `end`, and unreadable rows become dead letters. This needs cluster version 3.
    pub(super) fn has_details(&self) -> bool {
        self.version.supports(ClusterFeature::DeadLetterDetails)
    }

    /// Whether the source's status has a [`Review`]. This needs cluster version 5.
    pub(super) fn has_reviews(&self) -> bool {
        self.version.supports(ClusterFeature::SourceReviews)
    }

    pub(super) fn review(&self) -> Review {
        self.review.lock().clone()
    }

    /// Changes the review. Fails with a conflict if a user or another reader has changed it since the poll began.
    pub(super) async fn set_review(&self, to: Review) -> Result<(), Failure> {
        let from = self.review();
        if from == to {
            return Ok(());
        }
        let change = Box::new(ReviewChange { from, to: to.clone() });
        let error = self.health().error.clone();
        self.send(BTreeMap::new(), Counts::default(), error, Some(change))
            .await?;
        *self.review.lock() = to;
        Ok(())
    }

    /// Whether the source feeds a stream.
    pub(super) const fn is_stream(&self) -> bool {
        !self.members.is_empty()
    }

    /// Whether the marks of files say when and how they were read. This needs cluster version 4.
    pub(super) fn has_provenance(&self) -> bool {
        self.version.supports(ClusterFeature::GroupRecovery)
    }

    /// Whether the views, the cluster version and its history are unchanged. A long poll should end if they are not.
    pub(super) fn is_current(&self) -> bool {
        let catalog = self.context.control.current();
        let is_same = |known: &Arc<InstalledView>| {
            catalog.views.get(&known.definition.name).is_some_and(|view| {
                view.id == known.id
                    && (view.schema_version == known.schema_version || view.phase != Phase::Active)
            })
        };
        catalog.version() == self.version
            && self.is_same_history()
            && if self.is_stream() {
                self.members.iter().all(is_same) && self.check_members().is_ok()
            } else {
                is_same(&self.view)
            }
    }

    /// Whether no group has been recovered since the poll began.
    pub(super) fn is_same_history(&self) -> bool {
        let catalog = self.context.control.current();
        catalog.cluster.as_ref().map_or(0, Cluster::history) == self.cluster
    }

    /// Fails if the owner has lost access. That is a conflict, because the input is not at fault and must be read again.
    pub(super) fn check_owner(&self) -> Result<(), Failure> {
        super::check_owner(&self.context, &self.record).map_err(|_| {
            Failure::Rejected(Rejection::Conflict {
                kind: "source".to_owned(),
                name: self.record.source.name.clone(),
                expected: "an owner with access".to_owned(),
                found: "one without".to_owned(),
            })
        })
    }

    /// Fails with a conflict if a view has joined or left the stream since the poll began.
    fn check_members(&self) -> Result<(), Failure> {
        let catalog = self.context.control.current();
        let name = &self.record.source.view;
        if catalog.views.contains_key(name) && self.members.is_empty() {
            return Ok(());
        }
        let mut remaining = self.members.len();
        let mut has_joined = false;
        for view in covey_state::catalog::stream::members(catalog.views.values(), name) {
            let is_known = self.members.iter().any(|known| known.id == view.id);
            remaining -= usize::from(is_known);
            has_joined |= !is_known && view.phase == Phase::Active;
        }
        if remaining == 0 && !has_joined {
            return Ok(());
        }
        Err(Failure::Rejected(Rejection::Conflict {
            kind: "stream".to_owned(),
            name: name.clone(),
            expected: "the views that this reader saw".to_owned(),
            found: "others".to_owned(),
        }))
    }

    /// A digest of everything besides the input that determines the rows of a batch, and their division into commands. For a
    /// stream, it is followed by the version of each view.
    pub(super) fn fingerprint(&self) -> String {
        let source = &self.record.source;
        let view = &self.view;
        let options = &source.options;
        let decoding = (&options.file_options, options.format, &options.schema_registry);
        let schema = (view.id, view.schema_version, self.version);
        let digest = Digest::of(&encode(&(&source.rename, decoding, options.envelope, schema)));
        let mut words: Vec<String> = vec![digest.to_string().chars().take(16).collect()];
        let views = self.members.iter();
        words.extend(views.map(|view| format!("{}.{}", view.id.get(), view.schema_version)));
        words.join(" ")
    }

    /// Describes a batch of this many rows for [`is_same_batch`].
    pub(super) fn describe_batch(&self, rows: usize) -> String {
        if self.is_stream() {
            format!("{rows}/{}", self.fingerprint())
        } else {
            format!("{}/{rows}", self.fingerprint())
        }
    }

    /// A checkpoint for this cluster.
    pub(super) const fn checkpoint(&self, position: IngestPosition) -> Mark {
        Mark::new(self.cluster, position)
    }

    /// The stored checkpoints with these names, in the same order.
    pub(super) async fn marks(&self, names: &[String]) -> Result<Vec<Option<Mark>>, Failure> {
        let source = &self.record.source.name;
        let groups = &self.context.groups;
        let key = |name: &String| Key::SourceMark(source.clone(), name.clone());
        let caller = Caller::internal(READER);
        let keys = names.iter().map(key).collect();
        let group = groups.group_of_name(source);
        let records = groups.get_many(&caller, group, keys, Consistency::Linearizable);
        let records = records.await?.into_iter();
        Ok(records.map(|record| record?.try_into().ok()).collect())
    }

    /// All stored checkpoints, by name.
    pub(super) async fn all_marks(&self) -> Result<BTreeMap<String, Mark>, Failure> {
        super::marks_of(&self.context, &Caller::internal(READER), &self.record.source.name).await
    }

    /// Changes checkpoints and adds counts, atomically. After an error, the stored checkpoints are unknown and must be read again.
    pub(super) async fn commit(
        &self,
        mut marks: BTreeMap<String, MarkChange>,
        mut counts: Counts,
    ) -> Result<(), Failure> {
        if marks.is_empty() && counts == Counts::default() {
            return Ok(());
        }
        for change in marks.values_mut() {
            [&mut change.from, &mut change.to]
                .into_iter()
                .flatten()
                .for_each(limit_issue);
        }
        counts.last_unapplied = truncate(&counts.last_unapplied);
        let error = self.health().error.clone();
        self.send(marks, counts, error, None).await
    }

    /// Sets the lag for the next reports: the number of unread items, and the time of the oldest one if it is known.
    pub(super) fn set_lag(&self, pending: u64, unit: LagUnit, oldest: Option<Timestamp>) {
        let now = self.context.clock.now().micros();
        let micros = match oldest {
            Some(oldest) if pending > 0 => now.saturating_sub(oldest.micros()).max(0),
            _ => 0,
        };
        let mut health = self.health();
        health.lag = Lag {
            pending,
            unit,
            micros,
            ..health.lag
        };
    }

    /// Records that the lag covers all input.
    pub(super) fn confirm_lag(&self) {
        self.health().lag.is_lower_bound = false;
    }

    /// Records that some input has not been seen by this reader. That only matters if an earlier one left a backlog.
    pub(super) fn doubt_lag(&self) {
        let mut health = self.health();
        health.lag.is_lower_bound |= health.lag.micros > 0 && self.version.supports(ClusterFeature::InputLag);
    }

    /// Reports the error that stops the reader, or clears it with an empty string. Writes to the log only if that is news, so it
    /// may be called often.
    pub(super) async fn report_status(&self, error: &str) -> Result<(), Failure> {
        let error = truncate(error);
        let is_due = {
            let health = self.health();
            health.error != error || self.has_details() && health.is_due(self.context.clock.now())
        };
        let keeps_warnings = self.version.supports(ClusterFeature::ValueConversion);
        let has_warnings = keeps_warnings && self.warnings.has_news(&self.record.status.warnings);
        if !is_due && !has_warnings && !self.warnings.has_resolved() {
            return Ok(());
        }
        self.send(BTreeMap::new(), Counts::default(), error, None).await
    }

    /// Reports that the reader is alive, if that is due.
    pub(super) async fn heartbeat(&self) -> Result<(), Failure> {
        let error = self.health().error.clone();
        self.report_status(&error).await
    }

    async fn send(
        &self,
        marks: BTreeMap<String, MarkChange>,
        counts: Counts,
        error: String,
        review: Option<Box<ReviewChange>>,
    ) -> Result<(), Failure> {
        let (lag, unreadable) = {
            let mut health = self.health();
            (health.lag, truncate(&std::mem::take(&mut health.unreadable)))
        };
        if self.has_details() {
            let advance = Advance {
                id: self.record.id,
                declared_index: self.record.status.declared_index,
                marks,
                counts,
                lanes: self.share.lanes().to_vec(),
                error: error.clone(),
                lag,
                unreadable,
                warnings: if self.version.supports(ClusterFeature::ValueConversion) {
                    self.warnings.take()
                } else {
                    Vec::new()
                },
                resolved: self.warnings.take_resolved(),
                review,
                units: if self.version.supports(ClusterFeature::ValueConversion) {
                    self.units.get()
                } else {
                    BTreeMap::new()
                },
            };
            let name = self.record.source.name.clone();
            self.propose(SourceCommand::Advance(name, Box::new(advance)))
                .await?;
        } else {
            let report = SourceReport {
                marks: BTreeMap::new(),
                rows: counts.stored,
                refused: counts.dead_lettered,
                trouble: error.clone(),
                unreadable,
            };
            self.send_by_revision(marks, report).await?;
        }
        let mut health = self.health();
        health.error = error;
        health.reported = Some((self.context.clock.now(), lag));
        Ok(())
    }

    /// Reports in the form of cluster version 2, which compares the source's revision instead of the checkpoints. A reader may
    /// have seen these in an earlier session, so they are compared here.
    async fn send_by_revision(
        &self,
        marks: BTreeMap<String, MarkChange>,
        mut report: SourceReport,
    ) -> Result<(), Failure> {
        let mut revision = self.revision.lock().await;
        let plain = |mark: Option<Mark>| mark.map(|mark| Mark::new(mark.cluster, mark.reached));
        let names: Vec<String> = marks.keys().cloned().collect();
        for ((name, change), stored) in marks.into_iter().zip(self.marks(&names).await?) {
            if plain(change.from) != stored {
                return Err(Failure::Rejected(Rejection::Conflict {
                    kind: "checkpoint".to_owned(),
                    name,
                    expected: "the one that this reader saw".to_owned(),
                    found: "another".to_owned(),
                }));
            }
            report.marks.insert(name, plain(change.to));
        }
        let name = self.record.source.name.clone();
        match self
            .propose(SourceCommand::Report(name, *revision, report))
            .await?
        {
            CommandOutput::Number(next) => *revision = next,
            _ => {
                let what = "reporting on a source";
                return Err(Failure::internal(what, "the response has no revision"));
            }
        }
        Ok(())
    }

    async fn propose(&self, command: SourceCommand) -> Result<CommandOutput, Failure> {
        let caller = Caller::internal(READER);
        let groups = &self.context.groups;
        let group = groups.group_of_name(command.name());
        let applied = groups.propose_unique(&caller, group, Command::Source(command));
        Ok(applied.await?.response)
    }

    fn health(&self) -> MutexGuard<'_, ReportState> {
        self.health.lock()
    }
}

impl ReportState {
    /// Whether the log needs a report although the error is unchanged.
    fn is_due(&self, now: Timestamp) -> bool {
        let Some((at, lag)) = self.reported else {
            return true;
        };
        let age = now.micros().saturating_sub(at.micros());
        let age = Duration::from_micros(u64::try_from(age).unwrap_or(0));
        let has_caught_up = lag.pending > 0 && self.lag.pending == 0;
        let is_confirmed = lag.is_lower_bound && !self.lag.is_lower_bound;
        has_caught_up || is_confirmed || age >= HEARTBEAT_INTERVAL || age >= LAG_INTERVAL && lag != self.lag
    }
}

/// The time by a reader's clock up to which no write of an earlier history is missing, if that is known. A reader's clock and a
/// leader's may each be off by the allowed skew.
pub(super) fn complete_until(context: &Context, history: u128) -> Option<Timestamp> {
    let as_of = context
        .control
        .current()
        .cluster
        .as_ref()?
        .complete_until(history)?;
    let margin = i64::try_from(2 * context.config.max_clock_skew.as_micros()).ok()?;
    Some(Timestamp::from_micros(as_of.micros().saturating_sub(margin)))
}

/// Truncates the message of a mark's issue. A reader may hold the longer form, so expected marks are truncated as well.
fn limit_issue(mark: &mut Mark) {
    if let Some(MarkIssue::Failed(text) | MarkIssue::Skipped(text)) = &mut mark.issue {
        *text = truncate(text);
    }
}

fn truncate(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}
