//! Surveys the events that a training set would have as its examples, so that a client need not download them.
//!
//! For example, a payment's `status` was set to `refunded` a week after the payment. An example has its event's current values, so a model
//! that reads `status` would see the future. The survey counts such events for each input.

use std::collections::BTreeMap;
use std::ops::Range;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::{EventRoles, KnownAt};
use covey_runtime::error::Failure;
use covey_state::entity::KeyPart;
use covey_state::{Timestamp, Value};
use futures::stream::BoxStream;
use futures::{StreamExt as _, TryStreamExt as _, future, stream};

use crate::push::{CREATED_TIME, EVENT_TIME};
use crate::scan::{Scan, ScanScope};

/// A version this soon after an event's arrival is a correction of the event as it arrived.
const CORRECTION_MICROS: i64 = 200;

/// One version of an event, with the columns of the scan.
type Version = Vec<Value>;

/// The totals of the events so far.
struct Survey {
    /// The position of each column of the scan. The first is the event's ID.
    positions: BTreeMap<String, usize>,
    request: v1::SurveyExamplesRequest,
    roles: EventRoles,
    /// The position of the `deleted` flag, in a scan of versions.
    deleted: Option<usize>,
    /// The versions of the event that is being read, oldest first.
    versions: Vec<Version>,
    totals: v1::ExampleSurvey,
    changed: BTreeMap<String, Affected>,
    early: BTreeMap<String, Affected>,
    /// Whether IDs are left out of the totals.
    hides_ids: bool,
}

/// A number of events, and the time and ID of the first.
type Affected = (u64, (Timestamp, Option<KeyPart>));

/// Streams the totals after each page. The last ones cover all events. Hidden columns count as null.
pub async fn survey(
    ctx: &Context,
    caller: &Caller,
    request: v1::SurveyExamplesRequest,
    is_hidden: &(dyn Fn(&str) -> bool + Sync),
) -> Result<BoxStream<'static, Result<v1::ExampleSurvey, Failure>>, Failure> {
    let catalog = ctx.control.current();
    let view = catalog.views.get(&request.view);
    let roles = view
        .and_then(|it| catalog.event_roles(it))
        .cloned()
        .unwrap_or_default();
    let mut wanted = vec![request.label.clone()];
    if request.checks_leaks {
        wanted.extend(
            request
                .inputs
                .iter()
                .chain(roles.late.keys())
                .chain(&roles.arrived)
                .cloned(),
        );
    }
    let is_wanted = |name: &str| wanted.iter().any(|it| it == name);
    let times = times_of(&request);
    let rows = (request.view.as_str(), ScanScope::History, times);
    let mut scan = Scan::begin(ctx, caller, rows, |name| !is_wanted(name) || is_hidden(name)).await?;
    scan.retain_columns(is_wanted);
    // Versions take several times as long to read. Without late values, only a replaced event can leak.
    let has_late_values = !roles.late.is_empty() || roles.arrived.is_some();
    let reads_versions = request.checks_leaks && (has_late_values || scan.may_have_versions().await?);
    if reads_versions {
        scan.add_versions().await?;
    }
    let names = scan.columns().into_iter().map(|(name, _)| name);
    let positions: BTreeMap<String, usize> = names.zip(0..).collect();
    let label = Some(&request.label).filter(|it| !it.is_empty());
    let mut named = label.into_iter().chain(&request.inputs);
    if let Some(name) = named.find(|it| is_wanted(it) && !positions.contains_key(*it)) {
        return Err(Failure::invalid(
            "inputs",
            format!("the view has no column `{name}`"),
        ));
    }
    let mut survey = Survey {
        hides_ids: scan.view().join_keys.iter().any(|key| is_hidden(&key.name)),
        deleted: reads_versions.then(|| scan.columns().len() - 1),
        totals: v1::ExampleSurvey {
            is_binary: true,
            ..v1::ExampleSurvey::default()
        },
        positions,
        request,
        roles,
        versions: Vec::new(),
        changed: BTreeMap::new(),
        early: BTreeMap::new(),
    };
    let tables = scan.tables().map_ok(Some).chain(stream::once(future::ok(None)));
    let totals = tables.map_ok(move |table| {
        match table {
            Some(columns) => survey.add(&columns),
            None => survey.finish_event(),
        }
        survey.totals()
    });
    Ok(totals.boxed())
}

fn times_of(request: &v1::SurveyExamplesRequest) -> Range<Timestamp> {
    let from = request.from_micros.map_or(Timestamp::MIN, Timestamp::from_micros);
    let until = request
        .until_micros
        .map_or(Timestamp::MAX, Timestamp::from_micros);
    from..until
}

impl Survey {
    fn add(&mut self, columns: &[Vec<Value>]) {
        for row in 0..columns.first().map_or(0, Vec::len) {
            let version: Version = columns.iter().map(|column| column[row].clone()).collect();
            let is_same_event = self.versions.last().is_some_and(|last| last[0] == version[0]);
            if self.deleted.is_none() || !is_same_event {
                self.finish_event();
            }
            self.versions.push(version);
        }
    }

    /// Counts the event whose versions have been read.
    fn finish_event(&mut self) {
        let versions = std::mem::take(&mut self.versions);
        let Some(current) = versions.last().filter(|it| self.is_live(it)) else {
            return;
        };
        let Some(at) = self
            .time(current, EVENT_TIME)
            .filter(|it| times_of(&self.request).contains(it))
        else {
            return;
        };
        let label = self.value(current, &self.request.label);
        let is_example = self.request.label.is_empty() || !label.is_null();
        let is_binary =
            matches!(label, Value::Bool(_)) || label.as_number().is_some_and(|it| [0.0, 1.0].contains(&it));
        if is_example {
            let totals = &mut self.totals;
            totals.examples += 1;
            totals.is_binary &= is_binary;
            totals.first_micros = Some(totals.first_micros.map_or(at.micros(), |it| it.min(at.micros())));
            totals.last_micros = totals.last_micros.max(Some(at.micros()));
        } else {
            self.totals.unlabeled += 1;
        }
        if self.deleted.is_none() {
            return;
        }
        let id = if self.hides_ids { None } else { current[0].key_part() };
        if is_example {
            for column in self.changed_inputs(&versions, current, at) {
                count(&mut self.changed, column, (at, id.clone()));
            }
        }
        for column in self.early_columns(&versions) {
            count(&mut self.early, column, (at, id.clone()));
        }
    }

    /// The inputs in which the current version differs from the event as it arrived.
    fn changed_inputs(&self, versions: &[Version], current: &Version, at: Timestamp) -> Vec<String> {
        let arrived = self
            .roles
            .arrived
            .as_ref()
            .and_then(|name| self.time(current, name));
        let settled = arrived.map_or(at, |it| it.max(at)).plus_micros(CORRECTION_MICROS);
        let first = versions
            .iter()
            .rfind(|it| self.time(it, CREATED_TIME) < Some(settled));
        let Some(first) = first.filter(|it| self.is_live(it)) else {
            return Vec::new();
        };
        let inputs = self.request.inputs.iter();
        let changed = inputs.filter(|name| !self.value(first, name).same_bits(self.value(current, name)));
        changed.cloned().collect()
    }

    /// The late columns that reads see from the event's own time, and the arrival column if reads see the event before it.
    fn early_columns(&self, versions: &[Version]) -> Vec<String> {
        let Some(created) = versions.first().and_then(|it| self.time(it, CREATED_TIME)) else {
            return Vec::new();
        };
        let first = versions
            .iter()
            .rfind(|it| self.time(it, CREATED_TIME) == Some(created));
        let Some(first) = first.filter(|it| self.is_live(it) && self.time(it, EVENT_TIME) == Some(created))
        else {
            return Vec::new();
        };
        let mut columns = Vec::new();
        for (name, known) in &self.roles.late {
            let is_later = match known {
                KnownAt::Delay(micros) => *micros > 0,
                KnownAt::Column(time) => self.time(first, time) > Some(created),
            };
            if is_later && !self.value(first, name).is_null() {
                columns.push(name.clone());
            }
        }
        let arrived = self.roles.arrived.iter();
        columns.extend(
            arrived
                .filter(|name| self.time(first, name) > Some(created))
                .cloned(),
        );
        columns
    }

    fn totals(&self) -> v1::ExampleSurvey {
        let listed = |found: &BTreeMap<String, Affected>| {
            let entry = |(column, (events, (_, id))): (&String, &Affected)| v1::example_survey::Column {
                column: column.clone(),
                events: *events,
                first_event: id.as_ref().map(|id| Value::from(id).into()),
            };
            found.iter().map(entry).collect()
        };
        v1::ExampleSurvey {
            changed: listed(&self.changed),
            early: listed(&self.early),
            ..self.totals.clone()
        }
    }

    fn is_live(&self, version: &Version) -> bool {
        self.deleted
            .is_none_or(|position| version[position] != Value::Bool(true))
    }

    fn value<'a>(&self, version: &'a Version, name: &str) -> &'a Value {
        self.positions
            .get(name)
            .map_or(&Value::Null, |position| &version[*position])
    }

    fn time(&self, version: &Version, name: &str) -> Option<Timestamp> {
        match self.value(version, name) {
            Value::Timestamp(at) => Some(*at),
            _ => None,
        }
    }
}

fn count(found: &mut BTreeMap<String, Affected>, column: String, event: (Timestamp, Option<KeyPart>)) {
    let (events, first) = found.entry(column).or_insert_with(|| (0, event.clone()));
    *events += 1;
    if event < *first {
        *first = event;
    }
}
