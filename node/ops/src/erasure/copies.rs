//! Finds the values of erased events that windows have copied into the stored features of other entities.
//!
//! For example, a shop's last three customers are in the examples and logged predictions of its later orders. A value counts as erased
//! if no remaining event has it in that column: the customer's ID does, and a department that others also bought from does not.

use std::collections::{BTreeMap, BTreeSet};

use covey_datasets::dataset::row_search::RowFilter;
use covey_features::group::{FeatureValues, Search, TraceMatches, ValueScan, key_text, value_texts};
use covey_runtime::error::Failure;
use covey_runtime::group_client::GroupWalk;
use covey_state::GroupId;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::catalog::computed::Origin;
use covey_state::catalog::revision::ServiceRevision;
use covey_state::catalog::stream::derived;
use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{InstalledView, ViewSelection};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::kinds::WindowValue;
use covey_state::serving::receipt::key_digest;
use futures::future::try_join_all;

use super::event_log::ErasedEvents;
use super::records::{find, unexpected_response};
use super::{Report, Run, streams};

/// Values by the field of a stream, or by the formula that computes them from its rows.
type FieldValues = Vec<(Origin, BTreeSet<String>)>;

/// The erased values that the features of each service may have, in any of its revisions.
#[derive(Default)]
pub(super) struct Copies {
    by_service: BTreeMap<String, FeatureValues>,
    /// The services with a transformation that reads one of the values.
    computing: BTreeSet<String>,
    /// The digests of the entities whose windows had the events.
    holders: BTreeSet<u64>,
}

impl Copies {
    /// Call it before the events are erased.
    pub(super) async fn find(run: &Run<'_>) -> Result<Self, Failure> {
        let mut all = Self::default();
        if !run.is_targeted() {
            return Ok(all);
        }
        let (own, others) = streams::covered(run);
        for stream in [own, others].concat() {
            let events = run.events.iter().find(|it| it.stream == stream.definition.name);
            let mut features = Vec::new();
            for (definitions, _) in &run.lineage.services {
                let service = &definitions.service.name;
                let copying = copying_features(run, stream, definitions);
                features.extend(copying.into_iter().map(|(name, field)| (service, name, field)));
            }
            let fields = features.iter().map(|(_, _, field)| field);
            let whole = events.map(|it| it.whole.clone()).unwrap_or_default();
            // The index has no computed values, and the search for the others must not lose it.
            let candidates = values_of(run, stream, events, fields).into_iter();
            let (computed, stored) = candidates.partition(|(field, _)| field.is_computed());
            let mut values = erased_values(run, stream, whole.clone(), stored).await?;
            values.extend(erased_values(run, stream, whole, computed).await?);
            for (service, name, field) in features {
                if let Some((_, texts)) = values.iter().find(|(it, _)| *it == field) {
                    let known = all.by_service.entry(service.clone()).or_default();
                    known.entry(name).or_default().extend(texts.iter().cloned());
                }
            }
            all.holders
                .extend(events.map(|it| holders_of(run, stream, it)).unwrap_or_default());
        }
        for (definitions, _) in &run.lineage.services {
            all.add_listed_keys(run, definitions);
            let service = &definitions.service;
            let copied = all.by_service.get(&service.name);
            let mut computed = service.transformations.iter();
            if copied.is_some_and(|copied| computed.any(|it| copied.contains_key(&it.name))) {
                all.computing.insert(service.name.clone());
            }
        }
        Ok(all)
    }

    /// Adds the entities' join keys to the list features by whose elements a service reads their views.
    fn add_listed_keys(&mut self, run: &Run<'_>, definitions: &ServiceRevision) {
        for selection in definitions.service.views.iter().filter(|it| it.element.is_some()) {
            if definitions
                .views
                .get(&selection.view)
                .is_some_and(|it| run.target.owns(it))
            {
                let known = self
                    .by_service
                    .entry(definitions.service.name.clone())
                    .or_default();
                for list in selection.lookup_keys() {
                    known
                        .entry(list.clone())
                        .or_default()
                        .extend(run.target.keys.iter().flatten().cloned());
                }
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_service.is_empty()
    }

    pub(super) const fn holders(&self) -> &BTreeSet<u64> {
        &self.holders
    }

    /// The values of all features.
    pub(super) fn values(&self) -> BTreeSet<String> {
        let features = self.by_service.values().flat_map(BTreeMap::values);
        features.flatten().cloned().collect()
    }

    /// Reports the transformations that may have turned a copy into another value, which no search recognizes.
    pub(super) fn report_computed(&self, run: &Run<'_>, report: &mut Report) {
        for service in &self.computing {
            report.unsearched.add(run, (ObjectKind::Service, service), |name| {
                format!(
                    "values that transformations of service `{name}` have computed from their events for other entities, in files and \
                     logs that lack the inputs"
                )
            });
        }
    }

    /// Whether the features of a service may have an erased value.
    pub(super) fn reach(&self, service: &str) -> bool {
        self.by_service.contains_key(service)
    }

    /// Together, these select the rows with a copy in a file of a service's features.
    pub(super) fn of_service(&self, service: &str) -> Vec<RowFilter> {
        self.by_service.get(service).map(filters).unwrap_or_default()
    }

    /// The values of all services, by project.
    pub(super) fn by_project(&self) -> BTreeMap<&str, FeatureValues> {
        let mut projects = BTreeMap::<&str, FeatureValues>::new();
        for (service, features) in &self.by_service {
            let known = projects.entry(project_of(service)).or_default();
            for (name, texts) in features {
                known
                    .entry(name.clone())
                    .or_default()
                    .extend(texts.iter().cloned());
            }
        }
        projects
    }

    /// Like [`Self::of_service`], for any service of a project.
    pub(super) fn of_project(&self, project: &str) -> Vec<RowFilter> {
        self.by_project().get(project).map(filters).unwrap_or_default()
    }
}

fn filters(features: &FeatureValues) -> Vec<RowFilter> {
    let filter = |(name, texts): (&String, &BTreeSet<String>)| RowFilter::with_element(name, texts);
    features.iter().map(filter).collect()
}

/// The digests of the entities under which the stream's views have the events.
fn holders_of(run: &Run<'_>, stream: &InstalledView, events: &ErasedEvents) -> BTreeSet<u64> {
    let mut digests = BTreeSet::new();
    for view in derived(run.catalog.views.values(), &stream.definition.name) {
        let fields = view.join_keys.iter().map(|key| stream.origin_of(view, &key.name));
        let Some(fields) = fields.collect::<Option<Vec<Origin>>>() else {
            continue;
        };
        for row in &events.rows {
            let id = row.id_values();
            let text = |field: &Origin| key_text(&field.value(row.with_lookups(&id, &events.joined)));
            let key: Option<Vec<String>> = fields.iter().map(text).collect();
            digests.extend(key.map(|key| key_digest(&view.definition.entity, &key)));
        }
    }
    digests
}

/// The features of a service that can repeat a value of an erased event for another entity, each with the stream's field.
fn copying_features(
    run: &Run<'_>,
    stream: &InstalledView,
    definitions: &ServiceRevision,
) -> Vec<(String, Origin)> {
    let mut found = Vec::new();
    for selection in &definitions.service.views {
        let Some(view) = definitions.views.get(&selection.view) else {
            continue;
        };
        // The examples of the entities, and those of their events, are found by their keys.
        let is_own = run.target.owns(view) || (view.definition.stores_stream() && selection.keys.is_empty());
        if view.definition.stream == stream.definition.stream && !is_own {
            found.extend(selected_copies(stream, view, selection));
        }
    }
    for transformation in &definitions.service.transformations {
        let inputs = transformation.expression.features();
        let read = found.iter().filter(|(name, _)| inputs.contains(name.as_str()));
        let computed: Vec<_> = read
            .map(|(_, field)| (transformation.name.clone(), field.clone()))
            .collect();
        found.extend(computed);
    }
    found
}

/// The selected columns, and the selected windows that repeat values.
fn selected_copies(
    stream: &InstalledView,
    view: &InstalledView,
    selection: &ViewSelection,
) -> Vec<(String, Origin)> {
    let definition = &view.definition;
    let mut found = Vec::new();
    for column in &definition.columns {
        let Some(field) = stream.origin_of(view, &column.name) else {
            continue;
        };
        let mut names = vec![column.name.clone()];
        for window in &definition.aggregates {
            if window.column == column.name && repeats_values(window) {
                names.push(window.name());
            }
        }
        if !selection.features.is_empty() {
            names.retain(|name| selection.features.contains(name));
        }
        found.extend(names.iter().map(|name| (selection.name_of(name), field.clone())));
    }
    found
}

/// A sum or a mean of the last value alone is that value.
fn repeats_values(window: &Aggregate) -> bool {
    let is_one_value = window.last == 1 && matches!(window.function, Function::Sum | Function::Mean);
    is_one_value || window.function.window_value() == WindowValue::Copy
}

/// The values that the erased events have in these fields. Of the events that have expired, only the entities' join keys are known.
fn values_of<'a>(
    run: &Run<'_>,
    stream: &InstalledView,
    events: Option<&ErasedEvents>,
    fields: impl Iterator<Item = &'a Origin>,
) -> FieldValues {
    let expires = stream.retained_since(run.ctx.clock.now()).is_some();
    let scans = if expires { streams::scans(run, stream) } else { Vec::new() };
    let mut all = FieldValues::new();
    for field in fields {
        if all.iter().any(|(known, _)| known == field) {
            continue;
        }
        let mut texts = BTreeSet::new();
        for scan in scans
            .iter()
            .filter(|it| !field.is_computed() && it.fields == field.fields())
        {
            texts.extend(scan.keys.keys().flatten().cloned());
        }
        if let Some(events) = events {
            for row in &events.rows {
                let id = row.id_values();
                texts.extend(value_texts(&field.value(row.with_lookups(&id, &events.joined))));
            }
        }
        all.push((field.clone(), texts));
    }
    all.retain(|(_, texts)| !texts.is_empty());
    all
}

/// Those of the values that no remaining event has. The events in `whole` are erased with all their versions.
async fn erased_values(
    run: &Run<'_>,
    stream: &InstalledView,
    whole: BTreeSet<EntityKey>,
    mut values: FieldValues,
) -> Result<FieldValues, Failure> {
    for erased in streams::scans(run, stream) {
        let scan = ValueScan {
            erased,
            whole: whole.clone(),
            values: values.clone(),
        };
        let searches = stream
            .span
            .roots()
            .map(|root| missing_values(run, root, scan.clone()));
        for missing in try_join_all(searches).await? {
            for (field, texts) in &mut values {
                let still = missing.iter().find(|(it, _)| it == field);
                texts.retain(|text| still.is_some_and(|(_, it)| it.contains(text)));
            }
        }
        values.retain(|(_, texts)| !texts.is_empty());
    }
    Ok(values)
}

/// The values that a group and its descendants lack.
async fn missing_values(run: &Run<'_>, root: GroupId, mut scan: ValueScan) -> Result<FieldValues, Failure> {
    let first = scan.erased.from.clone();
    let mut walk = GroupWalk::new(root);
    while let Some(group) = walk.current()
        && !scan.values.is_empty()
    {
        let mut next = if run.caller.skips(group) { None } else { Some(first.clone()) };
        while let Some(from) = next {
            scan.erased.from = from;
            let search = Search::MissingValues(Box::new(scan.clone()));
            let TraceMatches::MissingValues(page) = find(run, group, search).await? else {
                return Err(unexpected_response());
            };
            scan.values = page.values;
            next = page.next;
        }
        walk.advance(&run.ctx.groups, run.caller).await?;
    }
    Ok(scan.values)
}
