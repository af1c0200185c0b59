//! Protected aliases, which need two people to move.
//!
//! Invariant: a protected alias moves only to an approved target, at the request of someone other than the approver, once per
//! approval.

use crate::key::Key;
use crate::output::CommandOutput;
use crate::plan::draft::{Draft, PlanError, PlanResult};
use crate::plan::field::{check_limit, check_name, wrong_state};
use crate::registry::{Approval, Model, ModelVersion, Protection, ProtectionCommand, ProtectionStep};

/// Maximum number of protected aliases per model.
const PROTECTED_MAX: usize = 100;

/// Protects or unprotects an alias, or records an approval, replacing any previous one.
pub(super) fn decide(draft: &mut Draft<'_>, command: &ProtectionCommand) -> PlanResult {
    let (name, alias) = (&command.model, &command.alias);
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
            protection.approval = Some(Approval { version, by });
        }
    }
    draft.put(Key::Model(name.clone()), model);
    Ok(CommandOutput::Done)
}

/// Consumes the approval for an alias move, and returns the approver; `None` if the alias is not protected.
pub(super) fn consume_approval(
    draft: &mut Draft<'_>,
    (mut model, alias): (Model, &str),
    version: Option<u64>,
) -> Result<Option<String>, PlanError> {
    let Some(Protection { approval }) = model.protected.get_mut(alias) else {
        return Ok(None);
    };
    // Jobs and pipelines cannot be the second person: the user who started one could be the approver.
    let is_valid =
        |pending: &Approval| pending.version == version && pending.by != draft.by && draft.is_from_client;
    let Some(approval) = approval.take().filter(is_valid) else {
        let (name, target) = (
            &model.name,
            version.map_or_else(|| "--remove".to_owned(), |number| number.to_string()),
        );
        let hint = format!(
            "one person approves the move with `covey model alias approve {name} {alias} {target}`, then another one makes it"
        );
        return Err(wrong_state("alias", &format!("{name}@{alias}"), "protected", &hint).into());
    };
    draft.put(Key::Model(model.name.clone()), model);
    Ok(Some(approval.by))
}
