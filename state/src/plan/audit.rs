//! Appends to a group's audit log and deletes expired records.
//!
//! Invariant: a change and its audit record are part of one decision, so they are applied atomically.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::access::AccessCommand;
use crate::answer::Answer;
use crate::audit::{AuditBook, AuditRecord, COUNTED_MICROS, Observation, Origin, Outcome, SealedRecord};
use crate::catalog::Removable;
use crate::command::Command;
use crate::due::Due;
use crate::erasure::Erasure;
use crate::id::{Digest, Timestamp};
use crate::key::Key;
use crate::plan::draft::Draft;
use crate::plan::field::{check_label, ensure, within};
use crate::record::Record;
use crate::rejection::Rejection;
use crate::request::Request;
use crate::state_reader::Fault;
use crate::tracking::{RunPart, RunSpec, TrackingCommand};
use crate::window::DAY;

/// Maximum number of observations per entry.
pub const OBSERVATIONS_MAX: usize = 1_000;
/// Maximum number of aggregates finalized per entry.
const CLOSED_PER_REQUEST: usize = 200;

/// Rejects a request that cannot be audited.
pub(super) fn check(request: &Request) -> Result<(), Rejection> {
    if let Some(origin) = &request.origin {
        check_origin("origin", origin)?;
    }
    let Command::Observe(observations) = &request.command else {
        return Ok(());
    };
    within(observations.len(), OBSERVATIONS_MAX, "observations in one entry")?;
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
pub(super) struct Trail {
    book: Option<AuditBook>,
    counts: BTreeMap<(Timestamp, Digest), AuditRecord>,
}

impl Trail {
    /// Records a request, if it is audited.
    pub(super) fn note(
        &mut self,
        draft: &mut Draft<'_>,
        request: &Request,
        outcome: &Result<Answer, Rejection>,
    ) -> Result<(), Fault> {
        let Ok(answer) = outcome else { return Ok(()) };
        if let Command::Observe(observations) = &request.command {
            for observation in observations {
                self.keep_for(draft, observation.origin.kept_micros)?;
                let record = observed(draft.now, observation);
                self.count(draft, record)?;
            }
            return Ok(());
        }
        let Some(origin) = &request.origin else {
            return Ok(());
        };
        self.keep_for(draft, origin.kept_micros)?;
        let record = AuditRecord {
            at: draft.now,
            by: request.by.clone(),
            method: origin.method,
            source: origin.source.clone(),
            action: origin.action,
            object: origin.object.clone(),
            outcome: Outcome::Done,
            request: request.id.clone(),
            times: 1,
            before: None,
            after: None,
        };
        match &request.command {
            command if command.comes_in_masses() => self.count(draft, record),
            // One erasure request becomes many entries, each covering some of the records.
            Command::Erase(erasure) if !matches!(erasure, Erasure::Dataset { .. } | Erasure::Job { .. }) => {
                self.count(draft, record)
            }
            command => {
                let (before, after) = digests(draft, command, answer)?;
                self.append(
                    draft,
                    AuditRecord {
                        before,
                        after,
                        ..record
                    },
                )
            }
        }
    }

    /// Writes audit records for the requests aggregated in the bucket starting at `span`.
    pub(super) fn close(&mut self, draft: &mut Draft<'_>, span: Timestamp) -> Result<(), Fault> {
        let mut counted = Vec::new();
        let mut more = false;
        draft.scan(
            &Key::AuditCount(span, Digest::new([0; 32])),
            &mut |key, record| match (key, record) {
                (Key::AuditCount(of, common), Record::AuditCount(record)) if of == span => {
                    more = counted.len() == CLOSED_PER_REQUEST;
                    if more {
                        return ControlFlow::Break(());
                    }
                    counted.push((common, *record));
                    ControlFlow::Continue(())
                }
                (_, _) => ControlFlow::Break(()),
            },
        )?;
        for (common, record) in counted {
            draft.delete(Key::AuditCount(span, common));
            self.append(draft, record)?;
        }
        if more {
            // Continue with the next entry.
            draft.let_go_after(1, Due::AuditCounts(span));
        }
        Ok(())
    }

    /// Deletes the records before `number`. The seal of the last one is kept, so that the rest can be verified.
    pub(super) fn forget_before(&mut self, draft: &mut Draft<'_>, number: u64) -> Result<(), Fault> {
        let last = draft.get::<SealedRecord>(&Key::Audit(number - 1))?;
        let book = self.book(draft)?;
        // A shorter retention may have deleted them already.
        if let Some(last) = last.filter(|_| number > book.first) {
            let first = std::mem::replace(&mut book.first, number);
            book.before = last.seal;
            draft.delete_range(Key::Audit(first), Key::Audit(number));
        }
        Ok(())
    }

    /// Writes the buffered changes.
    pub(super) fn put(self, draft: &mut Draft<'_>) {
        for ((span, common), record) in self.counts {
            draft.put(Key::AuditCount(span, common), record);
        }
        if let Some(book) = self.book {
            draft.put(Key::AuditBook, book);
        }
    }

    fn book(&mut self, draft: &Draft<'_>) -> Result<&mut AuditBook, Fault> {
        let book = match self.book.take() {
            Some(book) => book,
            None => draft.get(&Key::AuditBook)?.unwrap_or_else(AuditBook::new),
        };
        Ok(self.book.insert(book))
    }

    /// Sets the retention for today's records.
    fn keep_for(&mut self, draft: &Draft<'_>, micros: i64) -> Result<(), Fault> {
        let micros = micros.max(DAY);
        let known = match &self.book {
            Some(book) => Some(book.kept_micros),
            None => draft
                .get::<AuditBook>(&Key::AuditBook)?
                .map(|book| book.kept_micros),
        };
        // Avoid rewriting the bounds for every aggregated request.
        if known != Some(micros) {
            self.book(draft)?.kept_micros = micros;
        }
        Ok(())
    }

    /// Adds a record with its seal. The first one of a day schedules the deletion of those before it.
    fn append(&mut self, draft: &mut Draft<'_>, record: AuditRecord) -> Result<(), Fault> {
        let day = draft.now.floor_to(DAY);
        let book = self.book(draft)?;
        let number = book.next;
        let seal = record.seal(book.seal);
        let is_first_of_day = day > std::mem::replace(&mut book.day, day) && number > 1;
        (book.next, book.seal) = (number + 1, seal);
        let kept = book.kept_micros;
        if is_first_of_day {
            draft.let_go_after(kept, Due::Audit(number));
        }
        draft.put(Key::Audit(number), SealedRecord { record, seal });
        Ok(())
    }

    /// Aggregates requests with others that have the same aggregation key.
    fn count(&mut self, draft: &mut Draft<'_>, record: AuditRecord) -> Result<(), Fault> {
        let span = draft.now.floor_to(COUNTED_MICROS);
        let place = (span, record.common());
        let known = match self.counts.remove(&place) {
            Some(known) => Some(known),
            None => draft.get::<AuditRecord>(&Key::AuditCount(span, place.1))?,
        };
        if known.is_none() && self.counts.is_empty() {
            let ends = span.plus_micros(COUNTED_MICROS);
            draft.let_go_after(ends.micros() - draft.now.micros(), Due::AuditCounts(span));
        }
        let times = known.map_or(0, |known| known.times).saturating_add(record.times);
        self.counts.insert(place, AuditRecord { times, ..record });
        Ok(())
    }
}

fn observed(now: Timestamp, observation: &Observation) -> AuditRecord {
    let origin = &observation.origin;
    AuditRecord {
        at: now,
        by: observation.by.clone(),
        method: origin.method,
        source: origin.source.clone(),
        action: origin.action,
        object: origin.object.clone(),
        outcome: observation.outcome,
        request: observation.request.clone(),
        times: observation.times,
        before: None,
        after: None,
    }
}

/// The digests of the object's record before and after a command.
fn digests(
    draft: &Draft<'_>,
    command: &Command,
    answer: &Answer,
) -> Result<(Option<Digest>, Option<Digest>), Fault> {
    let Some(place) = place(command, answer) else {
        return Ok((None, None));
    };
    let digest = |record: &Record| Digest::of(&minicbor::to_vec(record).expect("writing to a Vec cannot fail"));
    let before = draft.view().get(&place)?.as_ref().map(digest);
    let after = match draft.change_of(&place) {
        Some(record) => record.map(digest),
        None => before,
    };
    Ok((before, after))
}

/// The key of the record that a user command targets, if any.
fn place(command: &Command, answer: &Answer) -> Option<Key> {
    let numbered = |key: &dyn Fn(u64) -> Key| number_of(answer).map(key);
    Some(match command {
        Command::InitCluster { .. } | Command::RegisterNode(_) | Command::RaiseVersion => Key::Cluster,
        Command::SetReplicationFactor(_) => Key::Cluster,
        Command::Protect(command) => Key::Model(command.model.clone()),
        Command::UpdateNode(node, _) | Command::SetNodeState(node, _) => Key::Node(*node),
        Command::SetPlacement { group, .. } | Command::FoundGroup { group, .. } => Key::Placement(*group),
        Command::PutNamespace { name, .. } => Key::Namespace(name.clone()),
        Command::PutEntity(entity) => Key::Entity(entity.name.clone()),
        Command::PutView(view) => Key::View(view.name.clone()),
        Command::ActivateView { name, .. } => Key::View(name.clone()),
        Command::PutService(service) => Key::Service(service.name.clone()),
        Command::PutDeployment(deployment) => Key::Deployment(deployment.name.clone()),
        Command::PlaceDeployment { name, .. } | Command::Rollout(name, _) | Command::Scale(name, _) => {
            Key::Deployment(name.clone())
        }
        Command::PutMonitor(monitor) => Key::Monitor(monitor.name.clone()),
        Command::PutPipeline(pipeline) => Key::Pipeline(pipeline.name.clone()),
        Command::Remove(Removable::Service, name) => Key::Service(name.clone()),
        Command::Remove(Removable::Deployment, name) => Key::Deployment(name.clone()),
        Command::Remove(Removable::Monitor, name) => Key::Monitor(name.clone()),
        Command::Remove(Removable::Pipeline, name) => Key::Pipeline(name.clone()),
        Command::CreateModel { name, .. } => Key::Model(name.clone()),
        Command::CreateVersion { model, .. } => {
            return numbered(&|number| Key::ModelVersion(model.clone(), number));
        }
        Command::SetAlias { model, alias, .. } => Key::Alias(model.clone(), alias.clone()),
        Command::PutDataset(manifest) => {
            return numbered(&|number| Key::Dataset(manifest.spec.name.clone(), number));
        }
        Command::SubmitJob { id, .. }
        | Command::ClaimJob { id, .. }
        | Command::AdvanceJob { id, .. }
        | Command::FinishJob { id, .. }
        | Command::FailJob { id, .. }
        | Command::CancelJob { id } => Key::Job(id.clone()),
        Command::StartPipeline { pipeline, .. } => {
            return numbered(&|number| Key::PipelineRun(pipeline.name.clone(), number));
        }
        Command::AdvancePipeline { name, number, .. } => Key::PipelineRun(name.clone(), *number),
        Command::Access(command) => return place_of_access(command),
        Command::Alert(command) => Key::AlertRule(command.rule().clone()),
        Command::Source(command) => Key::Source(command.name().clone()),
        Command::Load(command) => Key::View(command.view()?.clone()),
        Command::Track(command) => return place_of_tracking(command, answer),
        Command::Note(change) => Key::Notes(change.model.clone(), change.version),
        Command::Erase(Erasure::Dataset { name, version }) => Key::Dataset(name.clone(), *version),
        Command::Erase(Erasure::Job { id }) => Key::Job(id.clone()),
        Command::InstallSchema(_)
        | Command::PushRows { .. }
        | Command::FlushDrift { .. }
        | Command::ReportDrift { .. }
        | Command::RecordLabels { .. }
        | Command::Observe(_)
        | Command::Fence(_)
        | Command::Erase(
            Erasure::Rows { .. }
            | Erasure::DeadLetters { .. }
            | Erasure::Predictions { .. }
            | Erasure::Outcomes { .. },
        ) => return None,
    })
}

const fn number_of(answer: &Answer) -> Option<u64> {
    match answer {
        Answer::Number(number) => Some(*number),
        _ => None,
    }
}

fn place_of_tracking(command: &TrackingCommand, answer: &Answer) -> Option<Key> {
    match command {
        TrackingCommand::CreateExperiment { .. } => number_of(answer).map(Key::Experiment),
        TrackingCommand::ChangeExperiment(id, _) => Some(Key::Experiment(*id)),
        TrackingCommand::CreateRun(RunSpec { id, .. }) | TrackingCommand::ChangeRun(id, _) => {
            Some(Key::Run(id.clone(), RunPart::Head))
        }
    }
}

fn place_of_access(command: &AccessCommand) -> Option<Key> {
    Some(match command {
        AccessCommand::PutRole(role) => Key::Role(role.name.clone()),
        AccessCommand::RemoveRole(name) => Key::Role(name.clone()),
        AccessCommand::PutBinding(binding) => Key::RoleBinding(binding.name.clone()),
        AccessCommand::RemoveBinding(name) => Key::RoleBinding(name.clone()),
        AccessCommand::CreateToken(spec) => Key::Token(spec.name.clone()),
        AccessCommand::RevokeToken(name) | AccessCommand::SpendToken(name) => Key::Token(name.clone()),
        AccessCommand::Configure(_) => Key::AccessSettings,
        AccessCommand::NoteUses(_) => return None,
    })
}
