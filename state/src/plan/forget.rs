//! Deletes expired records: a few with each log entry, at a cost that does not grow with the group's age.

use std::ops::ControlFlow;

use crate::clock::GroupClock;
use crate::due::{Due, FINISHED_WORK_KEPT_MICROS};
use crate::id::Timestamp;
use crate::key::Key;
use crate::pipeline::PipelineRun;
use crate::plan::audit::Trail;
use crate::plan::draft::Draft;
use crate::plan::requests::{Producers, forget_early};
use crate::plan::tracking::{forget_experiment, forget_run as forget_tracked};
use crate::record::Record;
use crate::request::RequestId;
use crate::state_reader::Fault;

/// Maximum number of scheduled deletions per entry.
const DUE_PER_REQUEST: usize = 4;
/// Maximum number of cluster version 1 responses deleted per entry.
const EARLY_ANSWERS_PER_REQUEST: usize = 500;

/// Runs the first scheduled deletions that are due. Returns the clock with the due time of the next one.
pub(super) fn what_is_due(
    draft: &mut Draft<'_>,
    mut clock: GroupClock,
    producers: &mut Producers,
    trail: &mut Trail,
) -> Result<GroupClock, Fault> {
    let mut due = Vec::new();
    clock.next_due = Timestamp::MAX;
    let first = Key::Due(Timestamp::MIN, Due::Answers(Timestamp::MIN));
    draft.scan(&first, &mut |key, _| {
        let Key::Due(at, what) = key else {
            return ControlFlow::Break(());
        };
        if at > clock.now || due.len() == DUE_PER_REQUEST {
            clock.next_due = at;
            return ControlFlow::Break(());
        }
        due.push((at, what));
        ControlFlow::Continue(())
    })?;
    for (at, what) in due {
        draft.delete(Key::Due(at, what.clone()));
        match what {
            Due::Answers(span) => {
                let first = |span| Key::Answer(span, RequestId::Unique(0, 0));
                draft.delete_range(first(span), first(span.plus_micros(1)));
            }
            Due::EarlyAnswers => {
                clock.early_answers = forget_early(draft, producers, EARLY_ANSWERS_PER_REQUEST)?;
                if clock.early_answers {
                    // Continue with the next entry.
                    draft.let_go_after(1, Due::EarlyAnswers);
                }
            }
            Due::Producer(name) => producers.forget_if_silent(draft, &name)?,
            Due::DeadLetters(view, index) => {
                draft.delete_range(
                    Key::DeadLetter(view, index, 0),
                    Key::DeadLetter(view, index + 1, 0),
                );
            }
            Due::Job(id) => draft.delete(Key::Job(id)),
            Due::PipelineRun(name, number) => forget_run(draft, name, number)?,
            Due::Served(deployment, day, index) => forget_served(draft, &deployment, day, index)?,
            Due::EarlyLabels(deployment, span) => {
                let first = |span| Key::EarlyLabel(deployment.clone(), span, String::new());
                draft.delete_range(first(span), first(span.plus_micros(1)));
            }
            Due::AuditCounts(span) => trail.close(draft, span)?,
            Due::Audit(number) => trail.forget_before(draft, number)?,
            Due::Token(name) => draft.delete(Key::Token(name)),
            Due::Experiment(id, since) => forget_experiment(draft, id, since)?,
            Due::Run(id, since) => forget_tracked(draft, id, since)?,
            Due::StoredRows(account) => draft.delete(Key::StoredRows(account, at)),
        }
    }
    Ok(clock)
}

/// Deletes a finished run. The last one is kept: it determines the number of the next run, and when that may start.
fn forget_run(draft: &mut Draft<'_>, name: String, number: u64) -> Result<(), Fault> {
    let next = Key::PipelineRun(name.clone(), number + 1);
    if draft.get::<PipelineRun>(&next)?.is_some() {
        draft.delete(Key::PipelineRun(name, number));
    } else {
        draft.let_go_after(FINISHED_WORK_KEPT_MICROS, Due::PipelineRun(name, number));
    }
    Ok(())
}

/// Deletes one day's predictions from one flush, and their id records.
fn forget_served(draft: &mut Draft<'_>, deployment: &str, day: Timestamp, index: u64) -> Result<(), Fault> {
    let mut gone = Vec::new();
    let first = Key::Served(deployment.to_owned(), day, index, 0);
    draft.scan(&first, &mut |key, record| match (key, record) {
        (Key::Served(of, on, by, ordinal), Record::Served(rows))
            if (of.as_str(), on, by) == (deployment, day, index) =>
        {
            let ids = rows.ids.into_iter();
            gone.extend(ids.map(|id| Key::Prediction(deployment.to_owned(), id)));
            gone.push(Key::Served(of, on, by, ordinal));
            ControlFlow::Continue(())
        }
        (_, _) => ControlFlow::Break(()),
    })?;
    gone.into_iter().for_each(|key| draft.delete(key));
    Ok(())
}
