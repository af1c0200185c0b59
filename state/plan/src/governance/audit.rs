//! Appends to a group's audit log and deletes expired records.
//!
//! Invariant: a change and its audit record are part of one decision, so they are applied atomically.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::access::{AccessCommand, AccessSettings, Action, Method, Object, ObjectKind};
use covey_state::command::Command;
use covey_state::governance::audit::{
    AGGREGATION_WINDOW_MICROS, AuditBounds, AuditRecord, Definition, DefinitionChange, Observation,
    Operation, Origin, Outcome, SealedRecord, target_key,
};
use covey_state::governance::erasure::Erasure;
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::id::{Digest, Timestamp};
use covey_state::key::Key;
use covey_state::machine::expiry::Expiry;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::{Request, RequestId};
use covey_state::machine::state_reader::Fault;
use covey_state::machine::validation::{OBSERVATIONS_MAX, check_label, check_limit, ensure};
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;
use covey_state::rows::derivation::StreamCommand;
use covey_state::time_span::DAY;
use covey_state::topology::backup::BackupCommand;

use crate::draft::Draft;

/// Maximum number of aggregates finalized per entry.
const CLOSED_PER_REQUEST: usize = 200;

/// Rejects a request that cannot be audited.
pub(crate) fn check(request: &Request) -> Result<(), Rejection> {
    if let Some(origin) = &request.origin {
        check_origin("origin", origin)?;
    }
    let Command::Observe(observations) = &request.command else {
        return Ok(());
    };
    check_limit(observations.len(), OBSERVATIONS_MAX, "observations in one entry")?;
    for (position, observation) in observations.iter().enumerate() {
        let field = format!("observations[{position}]");
        check_label(&format!("{field}.by"), &observation.by)?;
        check_origin(&field, &observation.origin)?;
        ensure(observation.times > 0, &format!("{field}.times"), || {
            "an observation is of one request at least".to_owned()
        })?;
    }
    Ok(())
}

fn check_origin(field: &str, origin: &Origin) -> Result<(), Rejection> {
    check_label(&format!("{field}.source"), &origin.source)?;
    match &origin.object.name {
        Some(name) => check_label(&format!("{field}.object.name"), name),
        None => Ok(()),
    }
}

/// Buffers a decision's audit log changes, so that each is written once at the end.
#[derive(Default)]
pub(crate) struct AuditWriter {
    bounds: Option<AuditBounds>,
    counts: BTreeMap<(Timestamp, Digest), AuditRecord>,
}

impl AuditWriter {
    /// Records a request, if it is audited.
    pub(crate) fn record(
        &mut self,
        draft: &mut Draft<'_>,
        request: &Request,
        outcome: &Result<CommandOutput, Rejection>,
    ) -> Result<(), Fault> {
        let Ok(output) = outcome else { return Ok(()) };
        if let Command::Observe(observations) = &request.command {
            for observation in observations {
                self.set_retention(draft, observation.origin.kept_micros)?;
                let record = record_from_observation(draft, observation);
                self.aggregate(draft, record)?;
            }
            return Ok(());
        }
        let Some(origin) = &request.origin else {
            return Ok(());
        };
        self.set_retention(draft, origin.kept_micros)?;
        let mut record = new_record(draft, &request.by, origin, &request.id);
        if let (Some(operation), Some(approver)) = (&mut record.operation, &draft.approver) {
            let detail = format!("{} (approved by {approver})", operation.detail);
            *operation = Operation::new(&operation.name, detail.trim_start());
        }
        match &request.command {
            command if command.is_high_volume() => self.aggregate(draft, record),
            // A repair has one entry for each page of events.
            Command::Stream(StreamCommand::RepairOrder(..)) => self.aggregate(draft, record),
            // One erasure request becomes many entries, each covering some of the records.
            Command::Erase(erasure)
                if !matches!(
                    erasure,
                    Erasure::Dataset { .. }
                        | Erasure::Job { .. }
                        | Erasure::Rewrite { .. }
                        | Erasure::SkippedEntry { .. }
                ) =>
            {
                self.aggregate(draft, record)
            }
            Command::Lifecycle(LifecycleCommand::Apply(declared)) => {
                declared.objects().try_for_each(|(object, key)| {
                    let applied = |_| Operation::new(&format!("apply {}", object.kind), "");
                    let operation = record.operation.as_ref().map(applied);
                    let mut record = AuditRecord {
                        object,
                        operation,
                        ..record.clone()
                    };
                    compare(draft, &request.command, &key, &mut record)?;
                    self.append(draft, record)
                })
            }
            command => {
                if let Some(key) = target_key(command, output) {
                    compare(draft, command, &key, &mut record)?;
                }
                self.append(draft, record)
            }
        }
    }

    /// Records that the entry with this name was kept instead of applied. The record has the ID of the entry's request.
    pub(crate) fn record_skip(
        &mut self,
        draft: &mut Draft<'_>,
        request: &Request,
        name: &str,
    ) -> Result<(), Fault> {
        let origin = Origin {
            method: Method::Node,
            source: String::new(),
            action: Action::Alter,
            object: Object::all(ObjectKind::Cluster),
            kept_micros: self.bounds_mut(draft)?.kept_micros,
            operation: Some(Operation::new("keep skipped entry", name)),
            on_behalf_of: None,
            creators: Vec::new(),
            account: None,
            owner: None,
        };
        let record = new_record(draft, &request.by, &origin, &request.id);
        self.append(draft, record)
    }

    /// Writes audit records for the requests aggregated in the bucket starting at `bucket`.
    pub(crate) fn close(&mut self, draft: &mut Draft<'_>, bucket: Timestamp) -> Result<(), Fault> {
        let mut aggregates = Vec::new();
        let mut more = false;
        draft.scan(
            &Key::AuditCount(bucket, Digest::new([0; 32])),
            &mut |key, record| match (key, record) {
                (Key::AuditCount(start, digest), Record::AuditCount(record)) if start == bucket => {
                    more = aggregates.len() == CLOSED_PER_REQUEST;
                    if more {
                        return ControlFlow::Break(());
                    }
                    aggregates.push((digest, *record));
                    ControlFlow::Continue(())
                }
                (_, _) => ControlFlow::Break(()),
            },
        )?;
        for (digest, record) in aggregates {
            draft.delete(Key::AuditCount(bucket, digest));
            self.append(draft, record)?;
        }
        if more {
            // Continue with the next entry.
            draft.schedule_deletion(1, Expiry::AuditCounts(bucket));
        }
        Ok(())
    }

    /// Deletes the records before `number`. The seal of the last one is kept, so that the rest can be verified.
    pub(crate) fn delete_before(&mut self, draft: &mut Draft<'_>, number: u64) -> Result<(), Fault> {
        let last = draft.get::<SealedRecord>(&Key::Audit(number - 1))?;
        let bounds = self.bounds_mut(draft)?;
        // A shorter retention may have deleted them already.
        if let Some(last) = last
            && number > bounds.first
        {
            let first = std::mem::replace(&mut bounds.first, number);
            bounds.before = last.seal;
            draft.delete_range(Key::Audit(first), Key::Audit(number));
        }
        Ok(())
    }

    /// Writes the buffered changes.
    pub(crate) fn put(self, draft: &mut Draft<'_>) {
        for ((bucket, digest), record) in self.counts {
            draft.put(Key::AuditCount(bucket, digest), record);
        }
        if let Some(bounds) = self.bounds {
            draft.put(Key::AuditBounds, bounds);
        }
    }

    fn bounds_mut(&mut self, draft: &Draft<'_>) -> Result<&mut AuditBounds, Fault> {
        let bounds = match self.bounds.take() {
            Some(bounds) => bounds,
            None => draft.get(&Key::AuditBounds)?.unwrap_or_else(AuditBounds::new),
        };
        Ok(self.bounds.insert(bounds))
    }

    /// Sets the retention for today's records.
    fn set_retention(&mut self, draft: &Draft<'_>, micros: i64) -> Result<(), Fault> {
        let micros = micros.max(DAY);
        let existing = match &self.bounds {
            Some(bounds) => Some(bounds.kept_micros),
            None => draft
                .get::<AuditBounds>(&Key::AuditBounds)?
                .map(|bounds| bounds.kept_micros),
        };
        // Avoid rewriting the bounds for every aggregated request.
        if existing != Some(micros) {
            self.bounds_mut(draft)?.kept_micros = micros;
        }
        Ok(())
    }

    /// Adds a record with its seal. The first one of a day schedules the deletion of those before it.
    fn append(&mut self, draft: &mut Draft<'_>, record: AuditRecord) -> Result<(), Fault> {
        let day = draft.now.floor_to(DAY);
        let bounds = self.bounds_mut(draft)?;
        let (number, sealed) = bounds.append(record);
        let is_first_of_day = day > std::mem::replace(&mut bounds.day, day) && number > 1;
        let retention = bounds.kept_micros;
        if is_first_of_day {
            draft.schedule_deletion(retention, Expiry::Audit(number));
        }
        draft.put(Key::Audit(number), sealed);
        Ok(())
    }

    /// Aggregates requests with others that have the same aggregation key.
    fn aggregate(&mut self, draft: &mut Draft<'_>, record: AuditRecord) -> Result<(), Fault> {
        let bucket = draft.now.floor_to(AGGREGATION_WINDOW_MICROS);
        let key = (bucket, record.aggregation_key());
        let existing = match self.counts.remove(&key) {
            Some(existing) => Some(existing),
            None => draft.get::<AuditRecord>(&Key::AuditCount(bucket, key.1))?,
        };
        if existing.is_none() && self.counts.is_empty() {
            let ends = bucket.plus_micros(AGGREGATION_WINDOW_MICROS);
            draft.schedule_deletion(ends.micros() - draft.now.micros(), Expiry::AuditCounts(bucket));
        }
        let times = existing
            .map_or(0, |existing| existing.times)
            .saturating_add(record.times);
        self.counts.insert(key, AuditRecord { times, ..record });
        Ok(())
    }
}

/// The record of one successful request. Nodes before cluster version 3 do not know the newer fields of the origin.
fn new_record(draft: &Draft<'_>, by: &str, origin: &Origin, request: &RequestId) -> AuditRecord {
    let newer = draft
        .version
        .supports(ClusterFeature::AuditOperations)
        .then_some(origin);
    let user = newer.and_then(|origin| origin.on_behalf_of.as_deref());
    AuditRecord {
        at: draft.now,
        by: user.unwrap_or(by).to_owned(),
        method: origin.method,
        source: origin.source.clone(),
        action: origin.action,
        object: origin.object.clone(),
        outcome: Outcome::Done,
        request: request.clone(),
        times: 1,
        before: None,
        after: None,
        change: None,
        operation: newer.and_then(|origin| origin.operation.clone()),
    }
}

fn record_from_observation(draft: &Draft<'_>, observation: &Observation) -> AuditRecord {
    AuditRecord {
        outcome: observation.outcome,
        times: observation.times,
        ..new_record(draft, &observation.by, &observation.origin, &observation.request)
    }
}

/// Adds the digests and the definitions of the object at `key`, before and after a command.
fn compare(draft: &Draft<'_>, command: &Command, key: &Key, record: &mut AuditRecord) -> Result<(), Fault> {
    let digest = |stored: &Record| Digest::of(&stored.encode_numbered(Vec::new()));
    let before = draft.view().get(key)?;
    record.before = before.as_ref().map(digest);
    let Some(after) = draft.pending_change(key) else {
        record.after = record.before;
        return Ok(());
    };
    record.after = after.map(digest);
    if draft.version.supports(ClusterFeature::AuditChanges) {
        record.change =
            DefinitionChange::new(definition(command, before), definition(command, after.cloned()));
    }
    Ok(())
}

/// The definition that a command can change in its target record.
fn definition(command: &Command, stored: Option<Record>) -> Option<Definition> {
    match (command, stored) {
        // An erasure reaches other projects' objects, but is recorded in the project that requested it.
        (Command::Erase(_), _) => None,
        (Command::Access(AccessCommand::Configure(_)), None) => {
            Some(Definition::AccessSettings(AccessSettings::default()))
        }
        (Command::SetAlias { alias, .. }, Some(Record::AliasMove(moved))) => {
            Some(Definition::Alias(alias.clone(), moved.version?))
        }
        (Command::Backup(command), Some(Record::Cluster(mut cluster))) => {
            let name = match &**command {
                BackupCommand::Put(schedule) => &schedule.name,
                BackupCommand::Remove(name) => name,
                _ => return None,
            };
            Some(Definition::BackupSchedule(
                cluster.backup_schedules.remove(name)?.spec.into(),
            ))
        }
        (_, Some(Record::Job(_))) if !matches!(command, Command::SubmitJob { .. }) => None,
        (_, stored) => Definition::of(stored?),
    }
}
