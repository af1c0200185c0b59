//! Decides the fence, behind which a group keeps its content as it is, because a mirror has taken over (ADR 0044).
//!
//! Invariant: a request that the fence refuses leaves no trace, so it is new to this group once the fence is lifted, and to the mirror.

use crate::answer::Answer;
use crate::command::Command;
use crate::plan::Decision;
use crate::plan::draft::{Decided, Draft};
use crate::plan::field::wrong_state;

/// Puts the fence up, or lifts it.
pub(super) fn set(draft: &mut Draft<'_>, is_fenced: bool) -> Decided {
    draft.fence = Some(is_fenced);
    Ok(Answer::Done)
}

/// Whether a fenced group still takes a command: it keeps its replicas, serves its models, and says who may read.
pub(super) const fn lets_through(command: &Command) -> bool {
    matches!(
        command,
        Command::Fence(_)
            | Command::RegisterNode(_)
            | Command::UpdateNode(..)
            | Command::SetNodeState(..)
            | Command::SetPlacement { .. }
            | Command::PlaceDeployment { .. }
            | Command::Scale(..)
            | Command::Access(_)
            | Command::Observe(_)
    )
}

/// The answer to every other command.
pub(super) fn refusal() -> Decision {
    let hint = "write to the cluster that has taken over, or lift the fence with `covey mirror fence --lift`";
    Decision {
        outcome: Err(wrong_state("cluster", "-", "fenced", hint)),
        changes: Vec::new(),
    }
}
