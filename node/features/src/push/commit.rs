//! The second step of a push: proposes its parts, and adds up the responses.

use covey_runtime::caller::{Caller, DEADLINE_DEFAULT};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

use super::prepare::Layout;
use super::sequence::{SequenceUse, Verdict};
use super::view_write::ViewWrite;
use super::warnings::{self, AffectedRows, Warnings};
use super::{Prepared, PushId, PushSummary, fanout, run_to_completion};

/// Writes a prepared push. When this returns, the rows are durable on a quorum of every group involved.
///
/// The result has one summary for each table of the push. Only a [source](super::SourceBatch) can have more than one table.
pub fn commit<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    mut prepared: Prepared,
) -> BoxFuture<'a, Result<Vec<PushSummary>, Failure>> {
    match prepared.sequence.take() {
        None => Box::pin(write(ctx, caller, prepared)),
        Some(sequence) => Box::pin(write_after_claiming(ctx, caller, sequence, prepared)),
    }
}

/// Writes nothing until the sequence number belongs to these rows. Of two concurrent requests with different rows, only one is stored.
async fn write_after_claiming(
    ctx: &Context,
    caller: &Caller,
    sequence: SequenceUse,
    prepared: Prepared,
) -> Result<Vec<PushSummary>, Failure> {
    match sequence.claim(ctx, caller).await? {
        Verdict::Write => write(ctx, caller, prepared).await,
        Verdict::Ignore => Ok(vec![ignored(&prepared, &sequence)]),
    }
}

/// The response to a push whose sequence number belongs to other rows.
fn ignored(prepared: &Prepared, sequence: &SequenceUse) -> PushSummary {
    let mut summary = PushSummary::total(prepared.writes.iter().map(ViewWrite::ignored));
    let rows = AffectedRows {
        count: sequence.row_count,
        first: 0,
    };
    summary
        .warnings
        .insert(warnings::REUSED_SEQUENCE.to_owned(), rows);
    summary
}

async fn write(ctx: &Context, caller: &Caller, prepared: Prepared) -> Result<Vec<PushSummary>, Failure> {
    let Prepared {
        id,
        mut writes,
        layout,
        deferrable,
        sequence: _,
    } = prepared;
    let mut summaries = match layout {
        Layout::View => {
            let write = writes.pop().expect("a push to a view has one write");
            let (summary, failure) = write.commit(ctx, caller, &id).await;
            vec![outcome(summary, failure, &id)?]
        }
        Layout::Stream(warnings) => vec![write_stream(ctx, caller, id.clone(), writes, warnings).await?],
        // A source repeats a failed batch whatever was written, and needs the cause of the failure to decide how.
        Layout::Source => match write_each(ctx, caller, &id, writes).await {
            (summaries, None) => summaries,
            (_, Some(failure)) => return Err(failure),
        },
    };
    for (summary, rows) in summaries.iter_mut().zip(deferrable) {
        let conclusion = rows.and_then(|rows| rows.conclusion(&id, &summary.deferred));
        summary.conclusions.extend(conclusion);
    }
    Ok(summaries)
}

/// Writes all views of a stream. That continues if the caller stops waiting, so that no view is left without the events.
async fn write_stream(
    ctx: &Context,
    caller: &Caller,
    id: PushId,
    writes: Vec<ViewWrite>,
    warnings: Warnings,
) -> Result<PushSummary, Failure> {
    let ctx = ctx.clone();
    let mut writer = caller.keeping_slot();
    writer.deadline = caller.deadline.max(Instant::now() + DEADLINE_DEFAULT);
    let written = run_to_completion(async move {
        let (summaries, failure) = write_each(&ctx, &writer, &id, writes).await;
        let mut totals = PushSummary {
            warnings,
            ..PushSummary::default()
        };
        for summary in summaries {
            totals.add(summary, 0);
        }
        totals.rejected.sort_unstable();
        outcome(totals, failure, &id)
    });
    timeout_at(caller.deadline, written).await.unwrap_or_else(|_| {
        let what = "writing to the views of a stream".to_owned();
        Err(Failure::DeadlineExceeded { what })
    })
}

/// Writes to several views at once, so that their entries share Raft batches and a disk sync. Returns the result of each, and the
/// first failure. A failure does not stop the other views.
async fn write_each(
    ctx: &Context,
    caller: &Caller,
    id: &PushId,
    writes: Vec<ViewWrite>,
) -> (Vec<PushSummary>, Option<Failure>) {
    let mut commits = Vec::with_capacity(writes.len());
    let mut lacks_key = Vec::with_capacity(writes.len());
    for mut write in writes {
        lacks_key.push(write.lacks_key.take());
        commits.push(write.commit(ctx, caller, id));
    }
    let mut summaries = Vec::with_capacity(commits.len());
    let mut first_error = None;
    for (summary, failure) in join_all(commits).await {
        summaries.push(summary);
        first_error = first_error.or(failure);
    }
    if first_error.is_none() {
        fanout::warn_about_missed_corrections(&mut summaries, &lacks_key);
    }
    (summaries, first_error)
}

/// Adds the number of stored rows and the remedy to a failure, if any group has responded.
fn outcome(summary: PushSummary, failure: Option<Failure>, id: &PushId) -> Result<PushSummary, Failure> {
    match failure {
        None => Ok(summary),
        Some(failure) if summary.is_empty() => Err(failure),
        Some(failure) => Err(failure.partial(summary.accepted, format!("repeat the request with {id}"))),
    }
}
