//! Stops a read that removes most of a view until a second one confirms it, or one above the source's limit until a user approves it.
//!
//! Invariant: such a read writes nothing, so the view stays equal to an earlier state of its source.

use std::time::Duration;

use covey_files::FileReadError;
use covey_state::Timestamp;
use covey_state::rows::source::{DeletionStage, LagUnit, MassDeletion, Source};
use covey_state::time_span::{DAY, MINUTE};

use super::stored;
use crate::sources::IngestError;
use crate::sources::session::IngestSession;

/// A read removes most of a view if it removes more than this percentage.
const MOST_PERCENT: u64 = 50;
/// The longest pause before the second read, in microseconds.
const PAUSE_MAX_MICROS: i64 = MINUTE;
/// How long an applied deletion is shown, in microseconds.
const SHOWN_MICROS: i64 = DAY;

const NOT_CONFIRMED: &str =
    "a read lacked many rows that a later one had, and was not applied; reload the table in one transaction";

/// The pause between a read and the one that confirms it.
pub(in crate::sources) fn pause(source: &Source) -> Duration {
    Duration::from_micros(pause_micros(source).unsigned_abs())
}

/// Fails unless a read may remove this many rows now.
pub(in crate::sources) async fn check(session: &IngestSession, rows: u64) -> Result<(), IngestError> {
    if rows == 0 || !session.has_reviews() {
        return Ok(());
    }
    let source = &session.record.source;
    let limit = source.options.delete_percent_max.map(u64::from);
    let percent = limit.map_or(MOST_PERCENT, |limit| limit.min(MOST_PERCENT));
    // A view with this many rows is large enough, so counting costs no more than a multiple of the deletions.
    let enough = (100 * rows).checked_div(percent).map_or(u64::MAX, |it| it + 1);
    let mut review = session.review();
    let first = review
        .deletion
        .filter(|it| it.stage == DeletionStage::Unconfirmed);
    let enough = if first.is_some() { u64::MAX } else { enough };
    let view_rows = stored::count_rows(session, enough).await?.max(rows);
    let is_loading = first.is_some_and(|it| view_rows - rows > it.view_rows - it.rows);
    if 100 * rows <= percent * view_rows && !is_loading {
        return Ok(());
    }
    let found = MassDeletion {
        rows,
        view_rows,
        at: session.context.clock.now(),
        stage: DeletionStage::Unconfirmed,
    };
    let deletion = decide(found, review.deletion, limit, pause_micros(source));
    review.deletion = Some(deletion);
    if deletion.stage != DeletionStage::Applied {
        session.set_lag(1, LagUnit::Versions, Some(deletion.at));
    }
    session.set_review(review).await?;
    match deletion.stage {
        DeletionStage::Approved | DeletionStage::Applied => Ok(()),
        DeletionStage::Unconfirmed => Err(IngestError::Unconfirmed),
        DeletionStage::Held => {
            let hint = format!("restore the rows, or run `covey source approve {}`", source.name);
            Err(FileReadError::new(describe(deletion), hint).into())
        }
    }
}

/// Forgets a waiting deletion after a read that did not repeat it.
pub(in crate::sources) async fn withdraw(session: &IngestSession) -> Result<(), IngestError> {
    let mut review = session.review();
    if review
        .deletion
        .take_if(|it| it.stage != DeletionStage::Applied)
        .is_some()
    {
        session.warnings.add(NOT_CONFIRMED);
        session.set_review(review).await?;
    }
    Ok(())
}

/// Whether users should see a deletion at `now`.
pub(in crate::sources) fn is_shown(deletion: MassDeletion, now: Timestamp) -> bool {
    deletion.stage != DeletionStage::Applied || now < deletion.at.plus_micros(SHOWN_MICROS)
}

pub(in crate::sources) fn describe(deletion: MassDeletion) -> String {
    let rows = format!("{} of the {} rows of its view", deletion.rows, deletion.view_rows);
    match deletion.stage {
        DeletionStage::Unconfirmed => format!("it will delete {rows} if its next read lacks them too"),
        DeletionStage::Held => format!("it would delete {rows}, which is more than `delete_percent_max`"),
        DeletionStage::Approved => format!("it has been approved to delete {rows}"),
        DeletionStage::Applied => format!("it has deleted {rows}"),
    }
}

fn pause_micros(source: &Source) -> i64 {
    source.every_micros.min(PAUSE_MAX_MICROS)
}

/// The state of a deletion that a read has `found`, after the one that is `known` from earlier reads.
fn decide(
    found: MassDeletion,
    known: Option<MassDeletion>,
    limit: Option<u64>,
    pause_micros: i64,
) -> MassDeletion {
    let staged = |stage| MassDeletion { stage, ..found };
    let approved = known.filter(|it| it.stage == DeletionStage::Approved);
    // A busy table has lost a few more rows since the approval.
    let unapproved = found.rows.saturating_sub(approved.map_or(0, |it| it.rows));
    let exceeds = |percent: u64| 100 * unapproved > percent * found.view_rows;
    if limit.is_some_and(exceeds) {
        let held = known.filter(|it| it.stage == DeletionStage::Held);
        return MassDeletion {
            at: held.map_or(found.at, |it| it.at),
            ..staged(DeletionStage::Held)
        };
    }
    if approved.is_some() && !exceeds(MOST_PERCENT) {
        return staged(DeletionStage::Applied);
    }
    // A table that has regained rows is still being loaded.
    let kept = |it: &MassDeletion| it.view_rows - it.rows;
    match known.filter(|it| it.stage == DeletionStage::Unconfirmed && kept(&found) <= kept(it)) {
        Some(first) if first.at.plus_micros(pause_micros) <= found.at => staged(DeletionStage::Applied),
        Some(first) => first,
        None => found,
    }
}

#[cfg(test)]
mod tests {
    use DeletionStage::{Applied, Approved, Held, Unconfirmed};

    use super::*;

    /// The stage of a read at time 10 that removes some of 100 rows, with a pause of 5.
    fn stage(rows: u64, known: Option<(u64, i64, DeletionStage)>, limit: Option<u64>) -> DeletionStage {
        let deletion = |(rows, at, stage)| MassDeletion {
            rows,
            view_rows: 100,
            at: Timestamp::from_micros(at),
            stage,
        };
        decide(deletion((rows, 10, Unconfirmed)), known.map(deletion), limit, 5).stage
    }

    #[test]
    fn only_a_later_read_that_regains_no_row_confirms_a_deletion() {
        assert_eq!(stage(90, None, None), Unconfirmed);
        assert_eq!(stage(90, Some((90, 5, Unconfirmed)), None), Applied);
        assert_eq!(stage(90, Some((90, 6, Unconfirmed)), None), Unconfirmed);
        assert_eq!(stage(89, Some((90, 5, Unconfirmed)), None), Unconfirmed);
        assert_eq!(stage(90, Some((90, 5, Applied)), None), Unconfirmed);
        assert_eq!(stage(90, None, Some(100)), Unconfirmed);
        assert_eq!(stage(20, Some((90, 5, Unconfirmed)), None), Unconfirmed);
    }

    #[test]
    fn approval_covers_its_rows_and_the_limit() {
        assert_eq!(stage(30, Some((30, 0, Held)), Some(10)), Held);
        assert_eq!(stage(40, Some((30, 0, Approved)), Some(10)), Applied);
        assert_eq!(stage(41, Some((30, 0, Approved)), Some(10)), Held);
        assert_eq!(stage(100, Some((100, 9, Approved)), Some(0)), Applied);
    }
}
