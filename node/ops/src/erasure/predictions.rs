//! Erases the entities' logged predictions, with their labels and score pairs.
//!
//! The groups return the records of the log that have one of the values anywhere. The lineage of each record then decides which of
//! its columns identify the entities.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_features::group::{FeatureValues, Search, TraceMatches, key_text};
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::catalog::is_lookup_key;
use covey_state::catalog::revision::ServiceRevision;
use covey_state::catalog::rule_features::SUFFIX;
use covey_state::governance::erasure::{ERASURE_BATCH_MAX, Erasure, PredictionLogPosition};
use covey_state::monitoring::prediction_log::{SAMPLE_COLUMN, ServedRows};
use covey_state::registry::VersionSpec;
use covey_state::serving::outputs::parse_logged_name;
use covey_state::serving::retrieval::{POSITION_COLUMN, REQUEST_ID_COLUMN};
use covey_state::{GroupId, Key, Record};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};

use super::concurrency::concurrently;
use super::lineage::{Aliases, KeyColumns, has_key, selection_of};
use super::records::{count, find, purge_ancestors, unexpected_response};
use super::{Report, Run};

/// The number of a group's records that are read at once. Each has a part of one flush.
const RECORDS_AT_ONCE: usize = 8;

/// Prediction ids by their position in the log.
pub(super) type Predictions = BTreeMap<PredictionLogPosition, BTreeSet<String>>;

/// Erases the predictions, and reports those that may be the entities'. Returns the deployments in which only the events found some.
pub(super) async fn erase(run: &Run<'_>, report: &mut Report) -> Result<BTreeSet<String>, Failure> {
    let mut parts = Vec::new();
    let shared = &*report;
    for group in log_groups(run).await? {
        parts.push(async move {
            let (found, remarks) = search(run, group).await?;
            erase_in_group(run, group, found, shared).await?;
            Ok(remarks)
        });
    }
    let mut doubtful: BTreeMap<String, usize> = BTreeMap::new();
    let mut by_events = BTreeSet::new();
    let mut same_ids = BTreeMap::<String, BTreeSet<String>>::new();
    for remarks in concurrently(parts).await? {
        by_events.extend(remarks.by_events);
        for (deployment, count) in remarks.doubtful {
            *doubtful.entry(deployment).or_default() += count;
        }
        for (deployment, id) in remarks.same_ids {
            same_ids.entry(deployment).or_default().insert(id);
        }
    }
    for (deployment, count) in doubtful {
        report.left.add(run, (ObjectKind::Deployment, &deployment), |name| {
            format!(
                "logged predictions of deployment `{name}` ({count}), which have their key in a column that the lineage does not \
                 attribute to them"
            )
        });
    }
    for (deployment, ids) in same_ids {
        let count = ids.len();
        report.left.add(run, (ObjectKind::Deployment, &deployment), |name| {
            format!("logged predictions of deployment `{name}` ({count}), which have the ID of an erased event, but another time")
        });
    }
    Ok(by_events)
}

/// What a search says about deployments besides the predictions to erase.
#[derive(Default)]
struct Remarks {
    /// The numbers of predictions with a key in a column that the lineage does not explain.
    doubtful: Vec<(String, usize)>,
    /// Those in which only the events found some predictions.
    by_events: BTreeSet<String>,
    /// The predictions with the ID of an erased event, but another time.
    same_ids: Vec<(String, String)>,
}

/// The entities' predictions in a group.
async fn search(run: &Run<'_>, group: GroupId) -> Result<(Predictions, Remarks), Failure> {
    let mut places = candidates(run, group).await?;
    for stream in &run.events {
        stream.add_candidates(run, group, &mut places).await?;
    }
    let mut found = Predictions::new();
    let mut remarks = Remarks::default();
    let reads = places.into_iter().map(|(place, mentioned)| async move {
        let groups = &run.ctx.groups;
        let record = groups.get(run.caller, group, place.key(), Consistency::Linearizable);
        Ok::<_, Failure>((record.await?, place, mentioned))
    });
    let mut reads = stream::iter(Vec::from_iter(reads)).buffered(RECORDS_AT_ONCE);
    while let Some((record, place, mentioned)) = reads.try_next().await? {
        let Some(Record::Served(rows)) = record else {
            continue;
        };
        let deployment = &place.deployment;
        let (mut ids, others) = classify(run, deployment, &rows, mentioned);
        let mut unsure = BTreeSet::<String>::new();
        for stream in &run.events {
            let (certain, possible) = stream.classify(run, deployment, &rows);
            if !certain.is_subset(&ids) {
                remarks.by_events.insert(deployment.clone());
            }
            ids.extend(certain);
            unsure.extend(possible);
        }
        for id in unsure.difference(&ids) {
            remarks.same_ids.push((deployment.clone(), id.clone()));
        }
        if others > 0 {
            remarks.doubtful.push((deployment.clone(), others));
        }
        if !ids.is_empty() {
            found.insert(place, ids);
        }
    }
    Ok((found, remarks))
}

/// Erases the predictions of other entities whose features have a copy of an erased value.
pub(super) async fn erase_copies(run: &Run<'_>, report: &Report) -> Result<(), Failure> {
    for (project, values) in run.copies.by_project() {
        let values = &values;
        let mut parts = Vec::new();
        for group in log_groups(run).await? {
            parts.push(async move {
                let mut found = find_copies(run, group, values).await?;
                found.retain(|place, _| project_of(&place.deployment) == project);
                erase_in_group(run, group, found, report).await
            });
        }
        concurrently(parts).await?;
    }
    Ok(())
}

async fn find_copies(run: &Run<'_>, group: GroupId, copies: &FeatureValues) -> Result<Predictions, Failure> {
    let mut all = Predictions::new();
    let mut page = Some(PredictionLogPosition::first());
    while let Some(after) = page {
        let copies = copies.clone();
        let TraceMatches::Predictions { found, next } =
            find(run, group, Search::LoggedCopies { copies, after }).await?
        else {
            return Err(unexpected_response());
        };
        all.extend(found);
        page = next;
    }
    Ok(all)
}

/// The available groups that may have logged predictions.
async fn log_groups(run: &Run<'_>) -> Result<Vec<GroupId>, Failure> {
    let catalog = run.ctx.groups.fresh_catalog(run.caller).await?;
    let mut groups = Vec::new();
    for root in run.ctx.groups.data_groups() {
        groups.extend(catalog.slots.family(root));
    }
    groups.retain(|group| !run.caller.skips(*group));
    Ok(groups)
}

/// The predictions in a group that have one of the entities' values in a column that may be a join key.
async fn candidates(run: &Run<'_>, group: GroupId) -> Result<Predictions, Failure> {
    let mut aliases = Aliases::from([run.target.names.clone()]);
    for (_, columns) in &run.lineage.services {
        aliases.extend(columns.bound.iter().chain(&columns.related).cloned());
    }
    let first_parts = |all: &Aliases| -> BTreeSet<String> {
        all.iter().filter_map(|parts| parts.first().cloned()).collect()
    };
    let features = first_parts(&aliases)
        .into_iter()
        .flat_map(|name| [format!("{name}{SUFFIX}"), name]);
    let features = features.collect::<BTreeSet<_>>();
    let values = first_parts(&run.target.keys);
    let mut all = Predictions::new();
    for names in &aliases {
        let mut page = Some(PredictionLogPosition::first());
        while let Some(after) = page {
            let search = if run.is_v3() {
                Search::LoggedValues {
                    features: features.clone(),
                    values: values.clone(),
                    after,
                }
            } else {
                Search::Predictions {
                    names: names.clone(),
                    keys: run.target.keys.as_ref().clone(),
                    after,
                }
            };
            let TraceMatches::Predictions { found, next } = find(run, group, search).await? else {
                return Err(unexpected_response());
            };
            for (place, ids) in found {
                all.entry(place).or_default().extend(ids);
            }
            page = next;
        }
        if run.is_v3() {
            // That search covers all aliases.
            break;
        }
    }
    Ok(all)
}

/// The ids of the entities' predictions in a record, and the number of others that may be theirs.
fn classify(
    run: &Run<'_>,
    deployment: &str,
    rows: &ServedRows,
    mentioned: BTreeSet<String>,
) -> (BTreeSet<String>, usize) {
    let project = project_of(deployment);
    let services = run.catalog.lineage().rules_services(deployment).into_iter();
    let rules: Vec<&ServiceRevision> = services
        .flat_map(|it| run.catalog.revisions_of(it))
        .map(|(_, it)| it)
        .collect();
    let candidates = lineages(run, deployment, rows, &rules);
    let of_rules = rules.iter().map(|it| KeyColumns::of_service(run.target, it));
    let mut columns = KeyColumns::agreed(&candidates.iter().cloned().chain(of_rules).collect::<Vec<_>>());
    let record = run.catalog.deployments.get(deployment);
    if let Some(retrieval) = record.and_then(|record| record.spec.retrieval.as_ref())
        && retrieval
            .searches()
            .any(|nearest| run.target.has_view(&nearest.view))
    {
        columns.bound.insert(vec![retrieval.item.clone()]);
    }
    let ids = matching(run, rows, &columns.identifying(run.target, project));
    let has_features = rows
        .features
        .iter()
        .any(|column| run.target.is_feature(&column.name));
    let is_reached = run.target.has_project(project) || has_features && run.lineage.reaches(project);
    let others = if candidates.is_empty() && is_reached {
        mentioned
    } else {
        matching(run, rows, &columns.related)
    };
    let others = others.difference(&ids).count();
    (ids, others)
}

/// The lineages that a record may have: those that its version and deployment have pinned, or else all of its project that fit.
/// They need not have the columns of `rules`, the revisions that the deployment's rules may have read.
fn lineages(
    run: &Run<'_>,
    deployment: &str,
    rows: &ServedRows,
    rules: &[&ServiceRevision],
) -> Vec<KeyColumns> {
    let keys = rows.keys.iter().map(|key| key.name.as_str());
    let keys: Vec<&str> = keys
        .filter(|name| ![REQUEST_ID_COLUMN, POSITION_COLUMN].contains(name))
        .filter(|name| !rules.iter().any(|it| has_key(it, name)))
        .collect();
    let is_stored =
        |name: &&str| is_lookup_key(name) && *name != SAMPLE_COLUMN && parse_logged_name(name).is_none();
    let stored: Vec<&str> = rows
        .features
        .iter()
        .map(|column| column.name.as_str())
        .filter(is_stored)
        .filter(|name| rules.iter().all(|it| selection_of(it, name).is_none()))
        .collect();
    let has_keys = |it: &ServiceRevision| keys.iter().all(|key| has_key(it, key));
    let defines = |it: &ServiceRevision, name: &str| {
        selection_of(it, name).is_some()
            || it.service.request.iter().any(|own| own.name == name)
            || it.service.transformations.iter().any(|own| own.name == name)
    };
    let fits = |it: &ServiceRevision| has_keys(it) && stored.iter().all(|name| defines(it, name));
    let of_version = run
        .lineage
        .versions
        .get(&rows.version)
        .and_then(VersionSpec::pinned_service);
    let of_deployment = run
        .catalog
        .deployments
        .get(deployment)
        .and_then(|record| record.pinned_service());
    let mut found = Vec::new();
    // Only a version's own revision cannot have changed since the prediction.
    for (service, is_immutable) in [(of_version, true), (of_deployment, false)] {
        if let Some(service) = service
            && let Ok(definitions) = run.catalog.definitions(service)
            && (fits(&definitions) || is_immutable && !service.is_legacy && has_keys(&definitions))
        {
            found.push(KeyColumns::of_service(run.target, &definitions));
        }
    }
    if found.is_empty() && !(keys.is_empty() && stored.is_empty()) {
        run.lineage.candidates(project_of(deployment), fits)
    } else {
        found
    }
}

/// The ids of the predictions that have one of the entities in any of these sets of columns.
fn matching(run: &Run<'_>, rows: &ServedRows, aliases: &Aliases) -> BTreeSet<String> {
    let mut ids = BTreeSet::new();
    let find = |name: &str| {
        rows.keys
            .iter()
            .chain(&rows.features)
            .find(|column| column.name == name)
    };
    // The rules may have looked up another entity than the model, by their own definition of the same feature.
    let has_renamed = rows.features.iter().any(|column| column.name.ends_with(SUFFIX));
    let suffixes = if has_renamed { &["", SUFFIX][..] } else { &[""] };
    for (names, suffix) in aliases
        .iter()
        .flat_map(|names| suffixes.iter().map(move |it| (names, it)))
    {
        let column = |name: &String| find(&format!("{name}{suffix}")).or_else(|| find(name));
        let Some(columns) = names.iter().map(column).collect::<Option<Vec<_>>>() else {
            continue;
        };
        for (row, id) in rows.ids.iter().enumerate() {
            let key: Option<Vec<String>> = columns
                .iter()
                .map(|column| key_text(&column.values[row]))
                .collect();
            if key.is_some_and(|key| run.target.keys.contains(&key)) {
                ids.insert(id.clone());
            }
        }
    }
    ids
}

/// Erases predictions of one group. Whatever is found only through them comes first, so that a repeated request misses nothing.
async fn erase_in_group(
    run: &Run<'_>,
    group: GroupId,
    found: Predictions,
    report: &Report,
) -> Result<(), Failure> {
    let mut by_deployment: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for (place, ids) in &found {
        by_deployment
            .entry(place.deployment.clone())
            .or_default()
            .extend(ids.iter().cloned());
    }
    if let Some(name) = by_deployment.keys().next() {
        let nothing = Erasure::Outcomes {
            deployment: name.clone(),
            outcomes: BTreeSet::new(),
        };
        purge_ancestors(run, group, (ObjectKind::Deployment, name), nothing, report).await?;
    }
    let mut pairs = Vec::new();
    for (name, ids) in &by_deployment {
        erase_outcomes(run, group, name, ids, report).await?;
        pairs.push(count_pairs(run, name, ids).await?);
    }
    let mut parts = Vec::new();
    for (place, ids) in found {
        parts.push(async move {
            let name = place.deployment.clone();
            let subject = (ObjectKind::Deployment, name.as_str());
            let erasure = Erasure::Predictions { place, ids };
            // The home group has the score pairs.
            let home = run.ctx.groups.group_of_name(&name);
            if home != group {
                report.propose(run, home, subject, erasure.clone()).await?;
            }
            let count = report.propose(run, group, subject, erasure).await?;
            report.record(run, "predictions", subject, count);
            Ok(())
        });
    }
    concurrently(parts).await?;
    for ((name, ids), pairs) in by_deployment.iter().zip(pairs) {
        report.record(run, "score pairs", (ObjectKind::Deployment, name), pairs);
        if !run.options.dry_run {
            // A label may have arrived meanwhile.
            erase_outcomes(run, group, name, ids, report).await?;
        }
    }
    Ok(())
}

/// The number of these predictions that a rollout has scored with both versions.
async fn count_pairs(run: &Run<'_>, deployment: &str, ids: &BTreeSet<String>) -> Result<u64, Failure> {
    let groups = &run.ctx.groups;
    let fresh = Consistency::Linearizable;
    let home = groups.group_of_name(deployment);
    let mut count = 0;
    if run.caller.skips(home)
        || groups
            .get(run.caller, home, Key::PairSet(deployment.to_owned()), fresh)
            .await?
            .is_none()
    {
        return Ok(0);
    }
    let keys: Vec<Key> = ids
        .iter()
        .map(|id| Key::ScorePair(deployment.to_owned(), id.clone()))
        .collect();
    for keys in keys.chunks(1_000) {
        let pairs = groups.get_many(run.caller, home, keys.to_vec(), fresh).await?;
        count += pairs.iter().flatten().count() as u64;
    }
    Ok(count)
}

/// Erases the predictions' labels and the scores stored with them.
async fn erase_outcomes(
    run: &Run<'_>,
    group: GroupId,
    deployment: &str,
    ids: &BTreeSet<String>,
    report: &Report,
) -> Result<(), Failure> {
    let subject = (ObjectKind::Deployment, deployment);
    let search = Search::Outcomes {
        deployment: deployment.to_owned(),
        ids: ids.clone(),
    };
    if run.options.dry_run {
        let count = count(run, group, Search::Count(Box::new(search))).await?;
        report.record(run, "labels", subject, count);
        return Ok(());
    }
    loop {
        let TraceMatches::Outcomes(outcomes) = find(run, group, search.clone()).await? else {
            return Err(unexpected_response());
        };
        let is_last_page = outcomes.len() < ERASURE_BATCH_MAX;
        if !outcomes.is_empty() {
            let erasure = Erasure::Outcomes {
                deployment: deployment.to_owned(),
                outcomes,
            };
            let count = report.propose(run, group, subject, erasure).await?;
            report.record(run, "labels", subject, count);
        }
        if is_last_page {
            return Ok(());
        }
    }
}
