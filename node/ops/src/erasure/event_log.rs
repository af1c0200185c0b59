//! Finds the logged predictions of erased events, which need not have the entities' join keys.
//!
//! A prediction is an event's if it recorded the event, or if it has the event's ID and time. One that has only the ID is reported.

use std::collections::{BTreeMap, BTreeSet};

use covey_datasets::dataset;
use covey_datasets::dataset::row_search::RowFilter;
use covey_features::group::{Search, TraceMatches, logged_events};
use covey_features::stream::kept_values;
use covey_runtime::error::Failure;
use covey_state::access::project::project_of;
use covey_state::catalog::InstalledView;
use covey_state::catalog::joined_values::JoinedValues;
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::PredictionLogPosition;
use covey_state::jobs::dataset::Spine;
use covey_state::monitoring::prediction_log::ServedRows;
use covey_state::registry::VersionSpec;
use covey_state::rows::derivation::EventRow;
use covey_state::serving::receipt::key_digest;
use covey_state::{GroupId, Timestamp};

use super::datasets::{self, DatasetFindings};
use super::predictions::Predictions;
use super::records::{self, unexpected_response};
use super::target::key_strings;
use super::{Finding, Report, Run, streams};

/// The maximum number of events per search of a log.
const SEARCHED_MAX: usize = 100_000;

#[derive(Default)]
struct Event {
    /// Its join keys as strings.
    id: Vec<String>,
    /// The event times of its erased versions.
    times: BTreeSet<Timestamp>,
    /// Whether all its versions are erased.
    is_whole: bool,
}

/// The events of a stored stream that refer to the entities.
pub(super) struct ErasedEvents {
    pub(super) stream: String,
    /// The IDs of those that are erased as a whole.
    pub(super) whole: BTreeSet<EntityKey>,
    /// The rows that refer to the entities.
    pub(super) rows: Vec<EventRow>,
    /// The lookups of their events.
    pub(super) joined: BTreeMap<EntityKey, JoinedValues>,
    /// The names of its join keys.
    names: Vec<String>,
    /// By the digest of the stream and the ID.
    events: BTreeMap<u64, Event>,
    /// The digests by which receipts refer to those that are erased as a whole.
    pub(super) receipt_digests: BTreeSet<u64>,
}

/// Searches the streams. Call it before their events are erased.
pub(super) async fn find(run: &Run<'_>) -> Result<Vec<ErasedEvents>, Failure> {
    let (own, others) = streams::covered(run);
    let mut all = Vec::new();
    for stream in [own, others].concat() {
        let mut found = ErasedEvents {
            stream: stream.definition.name.clone(),
            names: stream.join_keys.iter().map(|key| key.name.clone()).collect(),
            whole: BTreeSet::new(),
            rows: Vec::new(),
            joined: BTreeMap::new(),
            events: BTreeMap::new(),
            receipt_digests: BTreeSet::new(),
        };
        // An event that the request names may have left the stream already.
        for (_, ids) in run.target.views.iter().filter(|(view, _)| view.id == stream.id) {
            for id in ids {
                found.add(stream, id, None, true);
            }
        }
        for scan in streams::scans_with_expired(run, stream) {
            let is_current = scan.finds_current();
            for (id, row) in streams::scan_stream(run, stream, scan).await? {
                found.add(stream, &id, Some(row.event_time), is_current);
                found.rows.push(EventRow {
                    id,
                    event_time: row.event_time,
                    values: row.values,
                });
            }
        }
        let ids = found.rows.iter().map(|row| row.id.clone()).collect();
        found.joined = kept_values(run.ctx, run.caller, stream, ids).await?;
        all.push(found);
    }
    all.retain(|it| !it.events.is_empty());
    Ok(all)
}

impl ErasedEvents {
    fn add(&mut self, stream: &InstalledView, id: &EntityKey, time: Option<Timestamp>, is_whole: bool) {
        if is_whole {
            self.whole.insert(id.clone());
        }
        let id = key_strings(id);
        let event = self.events.entry(key_digest(&self.stream, &id)).or_default();
        event.id.clone_from(&id);
        event.times.extend(time);
        if is_whole {
            event.is_whole = true;
            self.receipt_digests
                .insert(key_digest(&stream.definition.entity, &id));
        }
    }

    /// Selects the examples that are events which are erased as a whole, in a file whose spine is the stream.
    pub(super) fn filter(&self) -> RowFilter {
        RowFilter::with_values(&self.names, self.whole.iter().map(key_strings).collect())
    }

    /// Adds the positions of a group's records that may have predictions of the events.
    pub(super) async fn add_candidates(
        &self,
        run: &Run<'_>,
        group: GroupId,
        all: &mut Predictions,
    ) -> Result<(), Failure> {
        let events: Vec<(&u64, &Event)> = self.events.iter().collect();
        for batch in events.chunks(SEARCHED_MAX) {
            let mut page = Some(PredictionLogPosition::first());
            while let Some(after) = page {
                let stream = self.stream.clone();
                let names = self.names.clone();
                let search = if run.is_targeted() {
                    let ids = batch.iter().map(|(_, event)| event.id.clone()).collect();
                    Search::LoggedEventIds {
                        stream,
                        names,
                        ids,
                        after,
                    }
                } else {
                    let digests = batch.iter().map(|(digest, _)| **digest).collect();
                    Search::LoggedEvents {
                        stream,
                        names,
                        digests,
                        after,
                    }
                };
                let TraceMatches::Predictions { found, next } = records::find(run, group, search).await?
                else {
                    return Err(unexpected_response());
                };
                for (place, _) in found {
                    all.entry(place).or_default();
                }
                page = next;
            }
        }
        Ok(())
    }

    /// The IDs of the events' predictions in a record, and of those that may be.
    pub(super) fn classify(
        &self,
        run: &Run<'_>,
        deployment: &str,
        rows: &ServedRows,
    ) -> (BTreeSet<String>, BTreeSet<String>) {
        let mut certain = BTreeSet::new();
        let mut possible = BTreeSet::new();
        let is_logged = |name: &String| rows.keys.iter().chain(&rows.features).any(|it| it.name == *name);
        // The keys then tell which version of a corrected event was scored.
        let has_keys = run.target.names.iter().all(is_logged);
        let may_score = self.may_score(run, deployment, rows);
        for (row, id) in rows.ids.iter().enumerate() {
            for digest in logged_events(rows, row, &self.stream, &self.names) {
                let Some(event) = self.events.get(&digest).filter(|it| it.is_whole || !has_keys) else {
                    continue;
                };
                if rows.event_digest(row).is_some() || (may_score && event.times.contains(&rows.at[row])) {
                    certain.insert(id.clone());
                } else if may_score && (!has_keys || run.target.has_view(&self.stream)) {
                    possible.insert(id.clone());
                }
            }
        }
        (certain, possible)
    }

    /// Whether a record's model reads this stream, or is in its project and reads no other.
    fn may_score(&self, run: &Run<'_>, deployment: &str, rows: &ServedRows) -> bool {
        let service = run
            .lineage
            .versions
            .get(&rows.version)
            .and_then(VersionSpec::pinned_service);
        let definitions = service.and_then(|it| run.catalog.definitions(it).ok());
        let views = definitions.iter().flat_map(|it| it.views.values());
        let read: Vec<&String> = views.filter_map(|view| view.definition.stream.as_ref()).collect();
        read.contains(&&self.stream)
            || (read.is_empty() && project_of(deployment) == project_of(&self.stream))
    }
}

/// Reports the remaining training sets from the logs of these deployments, which had predictions of the events without the join keys.
pub(super) async fn report_datasets(
    run: &Run<'_>,
    deployments: &BTreeSet<String>,
    sets: &DatasetFindings,
    report: &mut Report,
) -> Result<(), Failure> {
    if deployments.is_empty() {
        return Ok(());
    }
    for manifest in dataset::list(run.ctx, run.caller, "").await? {
        if matches!(&manifest.spec.spine, Spine::Served { deployment, .. } if deployments.contains(deployment))
            && manifest.erased_at.is_none()
            && sets.get(&(manifest.spec.name.clone(), manifest.version)) == Some(&Finding::Absent)
        {
            let reason = "may hold them: its spine had predictions of their events";
            datasets::leave(run, &manifest, reason, report);
        }
    }
    Ok(())
}
