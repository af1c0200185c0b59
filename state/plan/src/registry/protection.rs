//! Protected aliases, which need two people to move.
//!
//! Invariant: a protected alias moves only to an approved target, at the request of someone other than the approver, once per
//! approval.

use covey_state::access::project::{DEFAULT_PROJECT, project_of};
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::{check_limit, check_name, wrong_state};
use covey_state::machine::version::ClusterFeature;
use covey_state::registry::{Approval, Model, ModelVersion, Protection, ProtectionCommand, ProtectionStep};

use crate::draft::{Draft, PlanError, PlanResult};

/// Maximum number of protected aliases per model.
const PROTECTED_MAX: usize = 100;

/// Protects or unprotects an alias, or records an approval, replacing any previous one.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &ProtectionCommand) -> PlanResult {
    let name = &command.model;
    let alias = &command.alias;
    let mut model: Model = draft.require(&Key::Model(name.clone()), "model", name)?;
    check_name("alias", alias)?;
    match command.step {
        ProtectionStep::Protect => {
            model.protected.entry(alias.clone()).or_default();
            check_limit(
                model.protected.len(),
                PROTECTED_MAX,
                "protected aliases of a model",
            )?;
        }
        ProtectionStep::Unprotect => drop(model.protected.remove(alias)),
        ProtectionStep::Approve(version) => {
            let Some(protection) = model.protected.get_mut(alias) else {
                let hint = "it moves without an approval";
                return Err(wrong_state("alias", &format!("{name}@{alias}"), "not protected", hint).into());
            };
            if let Some(number) = version {
                let key = Key::ModelVersion(name.clone(), number);
                draft.require::<ModelVersion>(&key, "version", &format!("{name}/{number}"))?;
            }
            let by = draft.by.to_owned();
            let creators = if counts_creators(name) { draft.creators.to_vec() } else { Vec::new() };
            protection.approval = Some(Approval {
                version,
                by,
                creators,
            });
        }
    }
    draft.put(Key::Model(name.clone()), model);
    Ok(CommandOutput::Done)
}

/// Consumes the approval for an alias move, and returns the approver; `None` if the alias is not protected.
pub(crate) fn consume_approval(
    draft: &mut Draft<'_>,
    mut model: Model,
    alias: &str,
    version: Option<u64>,
) -> Result<Option<String>, PlanError> {
    let Some(Protection { approval }) = model.protected.get_mut(alias) else {
        return Ok(None);
    };
    let name = &model.name;
    let pending = approval.take().filter(|it| it.version == version);
    let is_valid = |pending: &Approval| {
        if counts_creators(name) {
            draft.is_second_person(&pending.by, &pending.creators)
        } else {
            // Jobs and pipelines cannot be the second person: the user who started one could be the approver.
            pending.by != draft.by && draft.is_from_client
        }
    };
    let hint = match pending {
        Some(approval) if is_valid(&approval) => {
            draft.put(Key::Model(model.name.clone()), model);
            draft.approver = Some(approval.by.clone());
            return Ok(Some(approval.by));
        }
        Some(Approval { by, .. })
            if draft.is_from_client && draft.version.supports(ClusterFeature::Approvals) =>
        {
            if by == draft.by {
                format!("`{by}` has approved this move, so another person must make it")
            } else {
                format!(
                    "`{}` and the approver `{by}` count as one person, so another person must make the move",
                    draft.by
                )
            }
        }
        Some(_) | None => {
            let target = version.map_or_else(|| "--remove".to_owned(), |number| number.to_string());
            format!(
                "one person approves the move with `covey model alias approve {name} {alias} {target}`, then another one makes it"
            )
        }
    };
    Err(wrong_state("alias", &format!("{name}@{alias}"), "protected", &hint).into())
}

/// Whether a token and its creator are one person for a model's aliases. In the default project, programs for release 0.2 pair them.
fn counts_creators(model: &str) -> bool {
    project_of(model) != DEFAULT_PROJECT
}
