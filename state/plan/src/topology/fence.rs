//! Fencing: a group rejects writes because a mirror has taken over (`docs/internals/design/recovery.md`).
//!
//! Invariant: a fenced-off request is not recorded, so it is still new to the mirror, and to this group once the fence is lifted.

use covey_state::command::Command;
use covey_state::machine::decision::Decision;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::wrong_state;
use covey_state::topology::split::SplitCommand;

use crate::draft::{Draft, PlanResult};

/// Sets or lifts the fence.
pub(crate) fn set(draft: &mut Draft<'_>, is_fenced: bool) -> PlanResult {
    draft.fence = Some(is_fenced);
    Ok(CommandOutput::Done)
}

/// Whether a fenced group accepts a command. Replica management, model serving and access control keep working. A cut is
/// still published, because its slots cannot be read or mirrored until then.
pub(crate) const fn allows(command: &Command) -> bool {
    matches!(
        command,
        Command::Fence(_)
            | Command::RegisterNode(_)
            | Command::ReplaceNode(..)
            | Command::UpdateNode(..)
            | Command::SetNodeState(..)
            | Command::SetPlacement { .. }
            | Command::PlaceDeployment { .. }
            | Command::Recover(_)
            | Command::Skip(_)
            | Command::Scale(..)
            | Command::Access(_)
            | Command::Observe(_)
            | Command::Split(SplitCommand::Publish(_))
    )
}

/// The response to every other command.
pub(crate) fn reject() -> Decision {
    let hint = "write to the cluster that has taken over, or lift the fence with `covey mirror fence --lift`";
    Decision {
        outcome: Err(wrong_state("cluster", "-", "fenced", hint)),
        changes: Vec::new(),
    }
}
