//! Applies users' decisions about a source; see [`covey_state::rows::source::Review`].

use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::wrong_state;
use covey_state::rows::source::{Decision, DeletionStage, RereadScope, SourceRecord};

use crate::draft::{Draft, PlanResult};

pub(super) fn decide(draft: &mut Draft<'_>, name: &str, decision: Decision) -> PlanResult {
    let key = Key::Source(name.to_owned());
    let mut record: SourceRecord = draft.require(&key, "source", name)?;
    if !record.source.compares_rows() {
        let state = "not one that compares its rows with the view";
        let hint = "this applies only to databases, and to tables with `mode: follow`";
        return Err(wrong_state("source", name, state, hint).into());
    }
    let review = &mut record.status.review;
    match decision {
        Decision::ApproveDeletion => match &mut review.deletion {
            None => {
                let state = "without a deletion to approve";
                return Err(wrong_state("source", name, state, "see `covey source show`").into());
            }
            Some(deletion) if deletion.stage == DeletionStage::Applied => review.deletion = None,
            Some(deletion) => deletion.stage = DeletionStage::Approved,
        },
        // The wider of two requests includes the other.
        Decision::Reread(_) if review.requested == Some(RereadScope::Everything) => {}
        Decision::Reread(scope) => review.requested = Some(scope),
        Decision::KeepHistory => {
            review.redeclared_at.clear();
            review.requested = None;
        }
    }
    review.decisions += 1;
    // The reader starts again, and reports an error that remains.
    for lane in record.status.lanes.values_mut() {
        lane.error.clear();
    }
    draft.put(key, record);
    Ok(CommandOutput::Done)
}
