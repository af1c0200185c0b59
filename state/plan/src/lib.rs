//! The state transition function: maps the current state and a request to changes and a response.
//!
//! This file and `requests` handle what all requests share: deduplication and the group's clock. Each command is handled in the
//! module for its resource. Planning mutates nothing; it returns a list of changes.
//!
//! Invariants: [`plan`] is deterministic; a retried request changes nothing and returns its original response; a rejection changes
//! only the response cache; every predicate in [`invariants`] holds after every request.

mod access;
mod catalog;
mod combined;
mod draft;
mod expire;
mod governance;
pub mod invariants;
mod jobs;
mod monitoring;
mod registry;
mod requests;
mod rows;
mod serving;
mod topology;

use covey_state::catalog::Removable;
use covey_state::command::Command;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::decision::{Decision, Position};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::request::Request;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::rows::sequence_claim::SequenceClaim;
use covey_state::topology::skip::SkipCommand;

use self::access::{owner, project};
use self::draft::{Draft, PlanError, PlanResult};
use self::governance::{audit, erase, lifecycle, residency, skip, upgrade};
use self::jobs::{dataset, job, pipeline};
use self::monitoring::{alerting, drift};
use self::registry::{notes, protection, tracking};
use self::rows::write::{PushFields, Rows, Write};
use self::rows::{load, source, stored_rows, suppression_list};
use self::serving::{comparison, deployment};
use self::topology::{backup, fence, namespace, placement, recovery, split};

pub use self::access::{
    GRANTS_MAX, PATTERNS_MAX, ROLES_MAX, SUBJECTS_MAX, TOKEN_LIFETIME_MICROS_MAX, TOKENS_MAX,
};
pub use self::catalog::{AGGREGATES_MAX, COLUMNS_MAX, JOIN_KEYS_MAX, ONE_OF_MAX};
pub use self::jobs::job::STEPS_MAX;
pub use self::monitoring::drift::{
    EARLY_LABELS_MAX, RETAINED_OUTCOMES_MAX, RETAINED_PREDICTIONS_MAX, RETAINED_WINDOWS_MAX, WINDOWS_MAX,
};
pub use self::topology::REPLICATION_FACTOR_MAX;

/// Decides one committed request. Deterministic in its arguments.
pub fn plan(view: &dyn StateReader, position: Position, request: &Request) -> Result<Decision, Fault> {
    if let Command::Skip(SkipCommand::Keep(entry)) = &request.command {
        return skip::keep(view, position, request, entry);
    }
    let before = match requests::admit(view, request)? {
        requests::Admission::New(clock) => clock,
        requests::Admission::Resolved(outcome) => {
            return Ok(Decision {
                outcome,
                changes: Vec::new(),
            });
        }
    };
    if before.is_fenced && !fence::allows(&request.command) {
        return Ok(fence::reject());
    }
    let clock = GroupClock {
        now: before.now.max(request.at),
        version: before.version.max(request.version),
        ..before
    };
    let mut draft = Draft::new(view, position, clock, &request.by);
    draft.set_sender(request.origin.as_ref());
    let validated = audit::check(request).map_err(PlanError::Rejected);
    let outcome = match validated.and_then(|()| decide_within_regions(&mut draft, request)) {
        Ok(output) => {
            stored_rows::count(&mut draft, request, output.fragment().1)?;
            load::note_rows(&mut draft)?;
            Ok(output)
        }
        // The sender routes the rows again under the same id, which must still be new then.
        Err(PlanError::Rejected(moved @ Rejection::Moved(_))) => {
            return Ok(Decision {
                outcome: Err(moved),
                changes: Vec::new(),
            });
        }
        Err(PlanError::Rejected(rejection)) => {
            draft.discard();
            draft.version = before.version;
            Err(rejection)
        }
        Err(PlanError::Fault(fault)) => return Err(fault),
    };
    erase::note_unscoped(&mut draft, &before);
    let mut clock = requests::record_outcome(&mut draft, before, request, &outcome)?;
    clock.has_discarded |= erase::discards(&draft, &before, &request.command, outcome.is_err());
    Ok(Decision {
        outcome,
        changes: draft.into_changes(clock),
    })
}

/// Decides a command, and rejects it if a definition that it writes leaves its project or violates data residency.
fn decide_within_regions(draft: &mut Draft<'_>, request: &Request) -> PlanResult {
    project::check_references(draft, &request.command)?;
    let output = decide(draft, request)?;
    if !request.command.is_high_volume() {
        residency::check_definitions(draft)?;
    }
    Ok(output)
}

/// Dispatches each command to its handler. Formatted manually as a table.
#[rustfmt::skip]
fn decide(draft: &mut Draft<'_>, request: &Request) -> PlanResult {
    match &request.command {
        Command::InitCluster { id, name, groups, replication_factor: factor, first } => topology::init(draft, topology::new_cluster(draft, *id, name, (*groups, *factor)), first),
        Command::RegisterNode(spec) => topology::register(draft, spec),
        Command::ReplaceNode(former, spec) => topology::replacement::replace(draft, *former, spec),
        Command::UpdateNode(id, spec) => topology::update(draft, *id, spec),
        Command::SetNodeState(id, state) => topology::set_state(draft, *id, *state),
        Command::SetPlacement { group, expected, placement } => placement::set(draft, *group, *expected, placement),
        Command::PutNamespace { name, policy, groups, regions } => namespace::put(draft, name, policy, regions.as_ref(), *groups),
        Command::RaiseVersion => upgrade::raise_version(draft),
        Command::SetReplicationFactor(factor) => topology::set_factor(draft, *factor),
        Command::Recover(command) => recovery::decide(draft, command),
        Command::Skip(command) => skip::decide(draft, command),
        Command::Fence(is_fenced) => fence::set(draft, *is_fenced),
        Command::FoundGroup { group, node } => placement::mark_created(draft, *group, *node),
        Command::Access(command) => access::decide(draft, command),
        Command::Owner(command) => owner::decide(draft, command),
        Command::Project(command) => project::decide(draft, command),
        Command::Alert(command) => alerting::decide(draft, command),
        Command::Backup(command) => backup::decide(draft, command),
        Command::Source(command) => source::decide(draft, command),
        Command::Stream(command) => rows::derivation::decide(draft, &request.id, command),
        Command::Load(command) => load::decide(draft, command),
        Command::Split(command) => split::decide(draft, *command),
        Command::Lifecycle(command) => lifecycle::decide(draft, command),
        Command::Observe(_) => Ok(CommandOutput::Done),
        Command::Erase(erasure) => erase::erase(draft, erasure),
        Command::Suppress(command) => suppression_list::decide(draft, command),
        Command::Track(command) => tracking::decide(draft, command),
        Command::Note(change) => notes::update(draft, change),
        Command::PutEntity(entity) => catalog::put_entity(draft, entity),
        Command::PutView(view) => catalog::put_view(draft, view),
        Command::ActivateView { name, schema_version } => catalog::activate_view(draft, name, *schema_version),
        Command::PutService(service) => catalog::put_service(draft, service),
        Command::PutDeployment(deployment) => deployment::put(draft, deployment),
        Command::PlaceDeployment { name, expected, placement } => deployment::place(draft, name, *expected, placement),
        Command::Rollout(name, change) => deployment::update_rollout(draft, name, change),
        Command::ScorePairs(command) => comparison::decide(draft, command),
        Command::Scale(name, change) => deployment::scale(draft, name, change),
        Command::PutMonitor(monitor) => drift::put_monitor(draft, monitor),
        Command::PutPipeline(pipeline) => pipeline::put(draft, pipeline),
        Command::Remove(kind, name) => remove(draft, *kind, name),
        Command::InstallSchema(schema) => catalog::install_schema(draft, schema),
        Command::PushRows { view, schema_version, rows, faults, copies, deleted, omitted, partial, marks } =>
            rows::store(draft, &Write::pushed(&request.id, &PushFields { view: *view, schema_version: *schema_version, rows: Rows::Listed(rows), faults, copies, deleted, omitted, partial: *partial, marks })),
        Command::PushColumns(push) => rows::store(draft, &Write::columnar(&request.id, push)?),
        Command::Combine(members) => combined::decide(draft, request, members),
        Command::PushTraced(push) => rows::store(draft, &Write::traced(&request.id, push)?),
        Command::UpdateLetters(update) => rows::update_letters(draft, update),
        Command::CreateModel { name, description } => registry::create_model(draft, name, description),
        Command::CreateVersion { model, spec } => registry::create_version(draft, model, spec),
        Command::SetAlias { model, alias, version, expected, reason } => registry::set_alias(draft, model, alias, *version, *expected, reason),
        Command::Protect(command) => protection::decide(draft, command),
        Command::Approval(command) => deployment::decide_approval(draft, command),
        Command::PutDataset(manifest) => dataset::put(draft, manifest),
        Command::SubmitJob { id, spec } => job::submit(draft, id, spec),
        Command::ClaimJob { id, node } => job::claim(draft, id, *node),
        Command::AdvanceJob { id, epoch, step, checkpoint, loss, kept } => job::advance(draft, id, *epoch, *step, *kept, checkpoint, *loss),
        Command::FinishJob { id, epoch, version, metrics, output } => job::finish(draft, id, *epoch, *version, metrics, output),
        Command::FailJob { id, epoch, reason } => job::fail(draft, id, *epoch, reason),
        Command::RegisterBuild(command) => job::register_build(draft, command),
        Command::FinishPrediction(command) => job::finish_prediction(draft, command),
        Command::CancelJob { id } => job::cancel(draft, id),
        Command::FlushDrift { deployment, source, sequence, windows, predictions, served, details } => drift::flush(draft, deployment, *source, *sequence, (windows, details), predictions, served.as_ref()),
        Command::ReportDrift { deployment, version, window, report, alert } => drift::report(draft, deployment, *window, version, report, alert.as_ref()),
        Command::SubmitLabels(batch) => drift::submit_labels(draft, batch),
        Command::Log(command) => drift::change_log(draft, command),
        Command::ClaimSequence(rows) => Ok(CommandOutput::SequenceClaim(SequenceClaim { at: draft.now, rows: rows.clone() })),
        Command::KeepReceipt(receipt) => deployment::keep_receipt(receipt),
        Command::RecordLabels { deployment, window_micros, labels } => drift::record_labels(draft, deployment, *window_micros, labels),
        Command::StartPipeline { pipeline, trigger, as_of, cause } => pipeline::start(draft, pipeline, trigger, *as_of, *cause),
        Command::AdvancePipeline { name, number, from, stage } => pipeline::advance(draft, (name, *number), *from, stage),
        Command::FinishGate(command) => pipeline::finish_gate(draft, command),
    }
}

/// Dispatches a removal to the handler for its kind of definition.
fn remove(draft: &mut Draft<'_>, kind: Removable, name: &str) -> PlanResult {
    match kind {
        Removable::Service => catalog::remove_service(draft, name),
        Removable::Deployment => deployment::remove(draft, name),
        Removable::Monitor => drift::remove_monitor(draft, name),
        Removable::Pipeline => pipeline::remove(draft, name),
    }
}
