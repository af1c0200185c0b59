//! Enforces data residency on the definitions in the control group.
//!
//! Invariant: no record of the control group violates the residency rule. Restrictions need cluster version 3, so older logs replay
//! unchanged.

use covey_state::governance::residency::{Flow, Rule};
use covey_state::key::Key;
use covey_state::machine::change::Change;
use covey_state::machine::dry_run::DryRunState;
use covey_state::machine::version::ClusterFeature;
use covey_state::record::Record;

use crate::draft::{Draft, PlanError};

/// Checks the definitions that a decision writes. If it writes a namespace, checks all definitions.
pub(crate) fn check_definitions(draft: &Draft<'_>) -> Result<(), PlanError> {
    let is_definition = |change: &&Change| {
        matches!(
            change,
            Change::Put(
                Key::Namespace(_) | Key::View(_) | Key::Deployment(_) | Key::Pipeline(_),
                _
            )
        )
    };
    let written: Vec<&Change> = draft.changes().iter().filter(is_definition).collect();
    if draft.version.lacks(ClusterFeature::Residency) || written.is_empty() {
        return Ok(());
    }
    let mut after = DryRunState::new(draft.view(), draft.position);
    after.record(draft.changes().iter().cloned());
    let rule = Rule::read(&after)?;
    if !rule.applies() {
        return Ok(());
    }
    let mut flows = Vec::new();
    for change in written {
        match change {
            Change::Put(_, Record::Namespace(_)) => flows.extend(stored_flows(draft)?),
            Change::Put(_, record) => flows.extend(Flow::of_record(record)),
            Change::Delete(_) | Change::DeleteRange(..) => {}
        }
    }
    match rule.violations(&flows)?.into_iter().next() {
        Some(violation) => Err(violation.rejection.into()),
        None => Ok(()),
    }
}

fn stored_flows(draft: &Draft<'_>) -> Result<Vec<Flow>, PlanError> {
    let mut flows = Vec::new();
    for from in [
        Key::View(String::new()),
        Key::Deployment(String::new()),
        Key::Pipeline(String::new()),
    ] {
        flows.extend(
            draft
                .list(&from)?
                .iter()
                .flat_map(|(_, record)| Flow::of_record(record)),
        );
    }
    Ok(flows)
}
