//! A call: one computation of a model, for the rows of one or several requests.
//!
//! Invariants: each request gets the bits that it would get alone. A panic ends the call and nothing else. A call that goes on when
//! the [`patience`](super::patience) with it has ended keeps neither a slot of the compute pool nor other versions waiting; until it ends,
//! its version gets no other call on this node.

mod part;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use covey_ml::Frame;
use covey_registry::scorer::Answers;
use covey_runtime::error::{Failure, chain, readable};
use covey_runtime::metrics::ModelFault;
use tokio::time::Instant;

use super::loaded::Loaded;
use super::patience::Patience;
use super::{trial, unanswered};
use part::Part;
pub(super) use part::Scored;

/// A call that takes longer than this is made in the compute pool, so that it does not hold up other requests. The way there takes
/// about a tenth of it.
pub(super) const INLINE_MAX: Duration = Duration::from_micros(200);

/// Scores the rows of one request.
pub(super) async fn score_one(
    loaded: &Arc<Loaded>,
    inputs: &Arc<Frame>,
    patience: Patience<'_>,
) -> Result<Scored, Failure> {
    let part = Part::of(loaded, inputs)?;
    let is_open = part.open().rows() > 0;
    let (answers, took) = match is_open {
        true => compute(loaded, Arc::clone(part.open()), patience).await?,
        false => Default::default(),
    };
    trial::learn(loaded, inputs);
    Ok(complete(loaded, (part, inputs), answers, (is_open.into(), took)))
}

/// The answers to a request from those that were computed in a call, which are its own.
fn complete(
    loaded: &Loaded,
    (part, inputs): (Part, &Frame),
    computed: Answers,
    call: (u64, Duration),
) -> Scored {
    let mut scored = part.complete(loaded, computed, call);
    scored.reasons = unanswered::reasons(loaded, inputs, &mut scored.answers);
    scored
}

/// Scores the rows of several requests in one call. The answers are in the order of the requests. If one request alone may have caused
/// the error, the others have to be scored without it.
pub(super) async fn score(
    loaded: &Arc<Loaded>,
    asked: &[&Arc<Frame>],
    patience: impl Into<Patience<'_>>,
) -> Result<Vec<Scored>, Failure> {
    let patience = patience.into();
    let parts = asked.iter().map(|inputs| Part::of(loaded, inputs));
    let parts: Vec<Part> = parts.collect::<Result<_, _>>()?;
    let open: Vec<&Arc<Frame>> = parts
        .iter()
        .map(Part::open)
        .filter(|open| open.rows() > 0)
        .collect();
    let (answers, took) = match open.as_slice() {
        [] => Default::default(),
        [one] => compute(loaded, Arc::clone(one), patience).await?,
        several => {
            let begun = Instant::now();
            let rows = Frame::concat(several);
            let rows = rows.map_err(|error| Failure::invalid("rows", error.to_string()))?;
            loaded.pace().joined(several.len(), begun.elapsed());
            compute(loaded, Arc::new(rows), patience).await?
        }
    };
    asked.iter().for_each(|inputs| trial::learn(loaded, inputs));
    let (mut first, mut executions) = (0, 1);
    let scored = parts.into_iter().zip(asked).map(|(part, inputs)| {
        let rows = first..first + part.open().rows();
        first = rows.end;
        let counted = if rows.is_empty() {
            0
        } else {
            std::mem::take(&mut executions)
        };
        complete(loaded, (part, inputs), answers.of_rows(rows), (counted, took))
    });
    Ok(scored.collect())
}

/// Scores rows of which each is a question of its own: one that the model cannot answer has a reason, and the others have their answers.
pub(super) async fn row_by_row(
    loaded: &Arc<Loaded>,
    rows: &Arc<Frame>,
    patience: Patience<'_>,
) -> Result<Scored, Failure> {
    if !loaded.is_row_by_row() {
        return in_parts(loaded, rows, each(0..rows.rows()), patience).await;
    }
    match compute(loaded, Arc::clone(rows), patience).await {
        Ok((answers, took)) => Ok(Scored::of(loaded, rows, (answers, took))),
        Err(failure) => after(failure, loaded, rows, patience).await,
    }
}

/// Scores the rows apart after a call for all of them has failed, if a single one may have caused that.
pub(super) async fn after(
    failure: Failure,
    loaded: &Arc<Loaded>,
    rows: &Arc<Frame>,
    patience: Patience<'_>,
) -> Result<Scored, Failure> {
    let count = rows.rows();
    if count == 1 {
        return Ok(Scored::nothing(loaded, of_row(failure)?));
    }
    let mut parts = divided(failure, 0..count)?;
    if !loaded.is_row_by_row() {
        parts = each(0..count);
    }
    in_parts(loaded, rows, parts, patience).await
}

/// Scores parts of the rows, the last part first, and divides further what fails because of one of its rows.
async fn in_parts(
    loaded: &Arc<Loaded>,
    rows: &Arc<Frame>,
    mut parts: Vec<Range<usize>>,
    patience: Patience<'_>,
) -> Result<Scored, Failure> {
    let mut all = Scored::default();
    while let Some(part) = parts.pop() {
        if !patience.is_wanted() {
            return Err(late(loaded));
        }
        // The part before may have ended the process of an external model.
        loaded.model.recovered(patience.until).await;
        let some = rows.slice(part.clone());
        let some = Arc::new(some.map_err(|error| Failure::invalid("rows", error.to_string()))?);
        match compute(loaded, Arc::clone(&some), patience).await {
            Ok(computed) => all.append(Scored::of(loaded, &some, computed)),
            Err(failure) if part.len() == 1 => all.append(Scored::nothing(loaded, of_row(failure)?)),
            Err(failure) => parts.extend(divided(failure, part)?),
        }
        // Short calls are made in this thread, and there may be many of them.
        tokio::task::yield_now().await;
    }
    Ok(all)
}

/// Parts of rows of which one may have caused this failure, the first part last. To refuse rows costs a model little, so halves find the
/// one with the fewest calls; a panic, or the end of a process, should not happen more often than there are such rows.
fn divided(failure: Failure, rows: Range<usize>) -> Result<Vec<Range<usize>>, Failure> {
    match failure {
        Failure::Invalid { .. } => {
            let middle = rows.start + rows.len() / 2;
            Ok(vec![middle..rows.end, rows.start..middle])
        }
        Failure::Internal { .. } => Ok(each(rows)),
        failure => Err(failure),
    }
}

/// Each row as a part, the first one last.
fn each(rows: Range<usize>) -> Vec<Range<usize>> {
    rows.rev().map(|row| row..row + 1).collect()
}

/// Why a row has no answer. Fails if this says nothing of the row: others would fail in the same way, or later not at all.
fn of_row(failure: Failure) -> Result<String, Failure> {
    match failure {
        Failure::Invalid { reason, .. } => Ok(readable(&reason)),
        failure @ Failure::Internal { .. } => Ok(chain(&failure)),
        failure => Err(failure),
    }
}

/// Computes the answers for some rows, and how long that took.
async fn compute(
    loaded: &Arc<Loaded>,
    rows: Arc<Frame>,
    patience: Patience<'_>,
) -> Result<(Answers, Duration), Failure> {
    let (begun, expected) = (Instant::now(), loaded.pace().expected(rows.rows()));
    // A process of its own computes these, so the call waits without a thread.
    let asked = loaded.model.ask(&rows, patience.until);
    let asked = tokio::select! {
        biased;
        answers = asked => answers,
        () = patience.ends_early(expected) => return Err(given_up(loaded, patience.until)),
    };
    if let Some(answers) = asked {
        let (answers, took) = (answers?, begun.elapsed());
        loaded.pace().called(rows.rows(), took);
        loaded.account.worked(took);
        return Ok((answers, took));
    }
    let work = move |loaded: &Loaded| {
        fail::fail_point!("serving::call", |_| Err(Failure::invalid(
            "rows",
            "not as the test wants"
        )));
        predict(loaded, &rows).inspect(|(_, took)| loaded.account.worked(*took))
    };
    match !patience.is_strict && expected.is_some_and(|expected| expected <= INLINE_MAX) {
        true if begun >= patience.until => Err(late(loaded)),
        true if loaded.is_stuck() => Err(stuck(loaded)),
        true => contained(loaded, work),
        false => in_pool(loaded, (patience.until, patience.ends_early(expected)), work).await,
    }
}

/// Has a model do something in the compute pool until this time, or until it is over for another reason.
pub(super) async fn in_pool<T: Send + 'static>(
    loaded: &Arc<Loaded>,
    (until, is_over): (Instant, impl Future<Output = ()>),
    work: impl FnOnce(&Loaded) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    if loaded.is_stuck() {
        return Err(stuck(loaded));
    }
    let own = Arc::clone(loaded);
    let work = move || contained(&own, work);
    match loaded.compute.run_until((until, is_over), work).await {
        Ok(done) => done,
        Err(call) if call.is_over() => Err(late(loaded)),
        Err(call) => {
            loaded.give_up(call);
            Err(given_up(loaded, until))
        }
    }
}

/// The failure of a call that goes on although it was given up, which is counted.
fn given_up(loaded: &Loaded, until: Instant) -> Failure {
    loaded.count(ModelFault::Overdue, 1);
    let version = loaded.name();
    tracing::error!(
        version,
        "a call goes on after requests have missed their deadlines"
    );
    let what = match Instant::now() < until {
        true => format!("{version}, which holds up other requests,"),
        false => version,
    };
    Failure::DeadlineExceeded { what }
}

fn late(loaded: &Loaded) -> Failure {
    let what = loaded.name();
    Failure::DeadlineExceeded { what }
}

fn stuck(loaded: &Loaded) -> Failure {
    Failure::Unavailable {
        what: loaded.name(),
        source: Some("a call that nobody waits for any more is still going on".into()),
    }
}

/// Turns a panic of the model into a failure, and counts it.
pub(super) fn contained<T>(
    loaded: &Loaded,
    work: impl FnOnce(&Loaded) -> Result<T, Failure>,
) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(|| work(loaded))).unwrap_or_else(|panic| {
        let failure = Failure::panicked(loaded.name(), panic);
        loaded.count(ModelFault::Panicked, 1);
        tracing::error!(
            version = loaded.name(),
            error = chain(&failure),
            "the model has panicked"
        );
        Err(failure)
    })
}

/// Has the model score rows, and learns from it how long that takes.
pub(super) fn predict(loaded: &Loaded, rows: &Frame) -> Result<(Answers, Duration), Failure> {
    let begun = Instant::now();
    fail::fail_point!("serving::model");
    let answers = loaded.model.predict(rows)?;
    let took = begun.elapsed();
    let (given, expected) = (answers.predictions.len(), rows.rows());
    if given != expected {
        let reason = format!("it gives {given} answers for {expected} rows");
        return Err(Failure::internal(loaded.name(), reason));
    }
    loaded.pace().called(expected, took);
    Ok((answers, took))
}

#[cfg(test)]
pub(super) mod tests;
