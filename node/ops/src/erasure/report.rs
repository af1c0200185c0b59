//! The report of an erasure, and the commands that it accounts for.
//!
//! Invariants: every command goes through [`Report::propose`], which sends none in a dry run; an object is named only through
//! [`Run::show`].

use std::collections::{BTreeMap, BTreeSet};

use covey_proto::v1;
use covey_runtime::error::Failure;
use covey_state::access::{Object, ObjectKind};
use covey_state::governance::erasure::Erasure;
use covey_state::machine::output::CommandOutput;
use covey_state::{Command, GroupId, Position, RequestId};
use parking_lot::Mutex;
use uuid::Uuid;

use super::Run;

/// Stands for all objects that the caller may not describe.
const HIDDEN: &str = "(other projects)";

/// An object's kind and stored name.
pub(super) type Subject<'a> = (ObjectKind, &'a str);

/// What was erased so far, and what was not. Concurrent parts of a step share its commands and counts.
#[derive(Default)]
pub(super) struct Report {
    /// The erased counts by kind and owning object.
    erased: Mutex<BTreeMap<(&'static str, String), u64>>,
    /// The last entry of each group that has erased something.
    positions: Mutex<BTreeMap<GroupId, u64>>,
    /// The added training set versions.
    rewritten: Vec<v1::RewrittenDataset>,
    /// The number of training set versions that still hold the entities, because they could not be rewritten.
    pub(super) failed_rewrites: u64,
    /// Objects that hold or may hold the entities' data.
    pub(super) left: Descriptions,
    /// Places that cannot be searched.
    pub(super) unsearched: Descriptions,
}

/// Descriptions of objects, in the order in which they were found.
#[derive(Default)]
pub(super) struct Descriptions {
    lines: Vec<String>,
    /// The objects that are only counted.
    hidden: BTreeSet<Object>,
}

impl Descriptions {
    /// Adds an object. `describe` receives the name under which the caller knows it.
    pub(super) fn add(
        &mut self,
        run: &Run<'_>,
        (kind, name): Subject<'_>,
        describe: impl FnOnce(&str) -> String,
    ) {
        match run.show(kind, name) {
            Some(shown) => self.add_general(describe(&shown)),
            None => {
                self.hidden.insert(Object::named(kind, name));
            }
        }
    }

    /// Adds a description that names no object.
    pub(super) fn add_general(&mut self, line: String) {
        self.lines.push(line);
    }

    fn into_lines(mut self) -> Vec<String> {
        let mut counts: BTreeMap<ObjectKind, usize> = BTreeMap::new();
        for object in &self.hidden {
            *counts.entry(object.kind).or_default() += 1;
        }
        for (kind, count) in counts {
            self.lines.push(format!(
                "objects of kind `{kind}` in other projects ({count}), which may hold their data: their administrators can list \
                 them with a dry run"
            ));
        }
        self.lines
    }
}

impl Report {
    /// Proposes an erasure to a group, and returns the number of erased items. A dry run returns the number of listed ones.
    ///
    /// Each command gets a fresh id, because a repeated request finds different records and must not get cached responses.
    pub(super) async fn propose(
        &self,
        run: &Run<'_>,
        group: GroupId,
        (kind, name): Subject<'_>,
        erasure: Erasure,
    ) -> Result<u64, Failure> {
        if run.caller.skips(group) {
            return Ok(0);
        }
        if run.options.dry_run {
            return Ok(listed(&erasure) as u64);
        }
        let is_purged = !matches!(erasure, Erasure::FilteredNotice { .. } | Erasure::Build { .. });
        if let Some(job) = run.job
            && is_purged
        {
            job.begin_in(run.ctx, group).await?;
        }
        let caller = run.caller.for_object(Object::named(kind, name));
        let id = RequestId::Unique(Uuid::new_v4().as_u128(), 0);
        let response = run
            .ctx
            .groups
            .propose(&caller, group, id, Command::Erase(erasure))
            .await?;
        self.add_position(response.position);
        match response.response {
            CommandOutput::Number(count) => Ok(count),
            other => Err(Failure::internal("erasing", format!("{other:?} is not a number"))),
        }
    }

    /// Records a log entry that has erased something, which the nodes must purge.
    pub(super) fn add_position(&self, position: Position) {
        let mut positions = self.positions.lock();
        let last = positions.entry(position.group).or_default();
        *last = position.index.max(*last);
    }

    /// Adds to the count of the erased items of one kind in an object.
    pub(super) fn record(&self, run: &Run<'_>, what: &'static str, (kind, name): Subject<'_>, count: u64) {
        self.add_erased(what, run.show(kind, name), count);
    }

    /// Like [`Self::record`], for a version of a training set.
    pub(super) fn record_version(
        &self,
        run: &Run<'_>,
        what: &'static str,
        name: &str,
        version: u64,
        count: u64,
    ) {
        let shown = run.show(ObjectKind::Dataset, name);
        self.add_erased(what, shown.map(|name| title(&name, version)), count);
    }

    /// Lists a new version of a training set, unless the caller may not describe it.
    pub(super) fn record_rewrite(&mut self, run: &Run<'_>, rewrite: v1::RewrittenDataset) {
        // The API layer translates this field's stored name.
        if run.show(ObjectKind::Dataset, &rewrite.dataset).is_some() {
            self.rewritten.push(rewrite);
        }
    }

    /// The last entry of each group that has erased something.
    pub(super) fn positions(&self) -> BTreeMap<GroupId, u64> {
        self.positions.lock().clone()
    }

    /// The response, with the nodes' results of purging their files.
    pub(super) fn into_reply(self, nodes: Vec<v1::CleanedNode>) -> v1::EraseEntitiesReply {
        let erased = self
            .erased
            .into_inner()
            .into_iter()
            .map(|((kind, name), count)| v1::Erased {
                kind: kind.to_owned(),
                name,
                count,
            });
        v1::EraseEntitiesReply {
            erased: erased.collect(),
            left: self.left.into_lines(),
            nodes,
            unsearched: self.unsearched.into_lines(),
            rewritten: self.rewritten,
            failed_rewrites: self.failed_rewrites,
        }
    }

    fn add_erased(&self, what: &'static str, name: Option<String>, count: u64) {
        if count > 0 {
            let name = name.unwrap_or_else(|| HIDDEN.to_owned());
            *self.erased.lock().entry((what, name)).or_default() += count;
        }
    }
}

/// How the report names a version of a training set.
pub(super) fn title(name: &str, version: u64) -> String {
    format!("{name} version {version}")
}

/// The number of items that a command lists.
fn listed(erasure: &Erasure) -> usize {
    match erasure {
        Erasure::DeadLetters { letters, .. } => letters.len(),
        Erasure::Predictions { ids, .. } => ids.len(),
        Erasure::Outcomes { outcomes, .. } => outcomes.len(),
        Erasure::Receipts { receipts } => receipts.len(),
        Erasure::Events { events, .. } => events.len(),
        Erasure::Notice { .. }
        | Erasure::FilteredNotice { .. }
        | Erasure::Build { .. }
        | Erasure::Begin(_)
        | Erasure::Progress { .. }
        | Erasure::End { .. }
        | Erasure::Withhold { .. } => 0,
        Erasure::SkippedEntry { .. } => 1,
        Erasure::Versions { versions, .. } => versions.len(),
        Erasure::DerivedVersions { versions, .. } => versions.len(),
        Erasure::Rewrite { versions, .. } => versions.len(),
        Erasure::Rows { .. } | Erasure::RowsUntil { .. } | Erasure::Dataset { .. } | Erasure::Job { .. } => 1,
    }
}
