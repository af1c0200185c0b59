//! Deletes expired records: a few with each log entry, at a cost that does not grow with the group's age.

use std::ops::ControlFlow;

use covey_state::id::Timestamp;
use covey_state::jobs::pipeline::PipelineRun;
use covey_state::key::Key;
use covey_state::machine::clock::GroupClock;
use covey_state::machine::expiry::{Expiry, FINISHED_WORK_RETENTION_MICROS};
use covey_state::machine::request::RequestId;
use covey_state::machine::state_reader::Fault;
use covey_state::record::Record;

use crate::draft::Draft;
use crate::governance::audit::AuditWriter;
use crate::registry::tracking::{purge_experiment, purge_run as forget_tracked};
use crate::requests::{Producers, forget_early};
use crate::rows::{expire_letters, expire_receipts};

/// Maximum number of scheduled deletions per entry.
const DELETIONS_PER_REQUEST: usize = 4;
/// Maximum number of cluster version 1 responses deleted per entry.
const LEGACY_RESPONSES_PER_REQUEST: usize = 500;

/// Runs the first scheduled deletions that are due. Returns the clock with the due time of the next one.
pub(crate) fn run_due_deletions(
    draft: &mut Draft<'_>,
    mut clock: GroupClock,
    producers: &mut Producers,
    audit: &mut AuditWriter,
) -> Result<GroupClock, Fault> {
    let mut due = Vec::new();
    clock.next_due = Timestamp::MAX;
    let first = Key::Due(Timestamp::MIN, Expiry::Responses(Timestamp::MIN));
    draft.scan(&first, &mut |key, _| {
        let Key::Due(at, target) = key else {
            return ControlFlow::Break(());
        };
        if at > clock.now || due.len() == DELETIONS_PER_REQUEST {
            clock.next_due = at;
            return ControlFlow::Break(());
        }
        due.push((at, target));
        ControlFlow::Continue(())
    })?;
    for (at, target) in due {
        draft.delete(Key::Due(at, target.clone()));
        match target {
            Expiry::Responses(span) => {
                let first = |span| Key::Response(span, RequestId::Unique(0, 0));
                draft.delete_range(first(span), first(span.plus_micros(1)));
            }
            Expiry::EarlyResponses => {
                clock.has_early_responses = forget_early(draft, producers, LEGACY_RESPONSES_PER_REQUEST)?;
                if clock.has_early_responses {
                    // Continue with the next entry.
                    draft.schedule_deletion(1, Expiry::EarlyResponses);
                }
            }
            Expiry::Producer(name) => producers.expire_if_idle(draft, &name)?,
            Expiry::DeadLetters(view, index) => expire_letters(draft, view, index)?,
            Expiry::Receipts(bucket) => expire_receipts(draft, bucket),
            Expiry::Job(id) => draft.delete(Key::Job(id)),
            Expiry::PipelineRun(name, number) => expire_pipeline_run(draft, name, number)?,
            Expiry::Served(deployment, day, index) => expire_predictions(draft, &deployment, day, index)?,
            Expiry::EarlyLabels(deployment, span) => {
                let first = |span| Key::EarlyLabel(deployment.clone(), span, String::new());
                draft.delete_range(first(span), first(span.plus_micros(1)));
            }
            Expiry::AuditCounts(span) => audit.close(draft, span)?,
            Expiry::Audit(number) => audit.delete_before(draft, number)?,
            Expiry::Token(name) => draft.delete(Key::Token(name)),
            Expiry::Experiment(id, since) => purge_experiment(draft, id, since)?,
            Expiry::Run(id, since) => forget_tracked(draft, id, since)?,
            Expiry::StoredRows(account) => draft.delete(Key::StoredRows(account, at)),
            Expiry::ScorePairs(deployment) => crate::serving::comparison::delete_pairs(draft, &deployment),
        }
    }
    Ok(clock)
}

/// Deletes a finished run. The last one is kept: it determines the number of the next run, and when that may start.
fn expire_pipeline_run(draft: &mut Draft<'_>, name: String, number: u64) -> Result<(), Fault> {
    let next = Key::PipelineRun(name.clone(), number + 1);
    if draft.get::<PipelineRun>(&next)?.is_some() {
        draft.delete(Key::PipelineRun(name, number));
    } else {
        draft.schedule_deletion(FINISHED_WORK_RETENTION_MICROS, Expiry::PipelineRun(name, number));
    }
    Ok(())
}

/// Deletes one day's predictions from one flush, and their id records.
fn expire_predictions(
    draft: &mut Draft<'_>,
    deployment: &str,
    day: Timestamp,
    index: u64,
) -> Result<(), Fault> {
    let mut expired = Vec::new();
    let first = Key::Served(deployment.to_owned(), day, index, 0);
    draft.scan(&first, &mut |key, record| match (key, record) {
        (Key::Served(owner, key_day, key_index, ordinal), Record::Served(rows))
            if (owner.as_str(), key_day, key_index) == (deployment, day, index) =>
        {
            let ids = rows.ids.into_iter();
            expired.extend(ids.map(|id| Key::Prediction(deployment.to_owned(), id)));
            expired.push(Key::Served(owner, key_day, key_index, ordinal));
            ControlFlow::Continue(())
        }
        (_, _) => ControlFlow::Break(()),
    })?;
    expired.into_iter().for_each(|key| draft.delete(key));
    Ok(())
}
