//! A call: one execution of a model, for the rows of one or several requests.
//!
//! Invariants: batching does not change any request's result bits. A panic fails only the call. A call that outlives its
//! [`Patience`] neither holds a compute pool slot nor blocks other versions; until it ends, its version gets no other call on
//! this node.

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

/// Longer calls run in the compute pool, so that they do not block other requests. The handoff takes about a tenth of this.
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

/// Builds a request's result from its share of a call's scores.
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

/// Scores several requests in one call, and returns the results in request order. If a single request may have caused an error,
/// the others must be scored without it.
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

/// Scores rows independently: a row that fails gets a reason, and the others get their predictions.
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

/// Retries the rows separately after a call failed, if a single row may be the cause.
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

/// Scores a stack of row ranges, and splits any range that fails because of one of its rows.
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
        // The previous range may have crashed an external model's process.
        loaded.model.recovered(patience.until).await;
        let some = rows.slice(part.clone());
        let some = Arc::new(some.map_err(|error| Failure::invalid("rows", error.to_string()))?);
        match compute(loaded, Arc::clone(&some), patience).await {
            Ok(computed) => all.append(Scored::of(loaded, &some, computed)),
            Err(failure) if part.len() == 1 => all.append(Scored::nothing(loaded, of_row(failure)?)),
            Err(failure) => parts.extend(divided(failure, part)?),
        }
        // Short calls run inline, and there may be many of them.
        tokio::task::yield_now().await;
    }
    Ok(all)
}

/// Splits a failed range, in reverse order. Rejections are cheap, so bisection finds the bad row in the fewest calls. A panic or
/// crash should happen only once per bad row.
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

/// One range per row, in reverse order.
fn each(rows: Range<usize>) -> Vec<Range<usize>> {
    rows.rev().map(|row| row..row + 1).collect()
}

/// The reason why a row has no prediction. Fails if the error is transient or not specific to the row.
fn of_row(failure: Failure) -> Result<String, Failure> {
    match failure {
        Failure::Invalid { reason, .. } => Ok(readable(&reason)),
        failure @ Failure::Internal { .. } => Ok(chain(&failure)),
        failure => Err(failure),
    }
}

/// Scores rows and returns the elapsed time.
async fn compute(
    loaded: &Arc<Loaded>,
    rows: Arc<Frame>,
    patience: Patience<'_>,
) -> Result<(Answers, Duration), Failure> {
    let (begun, expected) = (Instant::now(), loaded.pace().expected(rows.rows()));
    // An external model runs in its own process, so the call does not need a thread.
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
            "injected failure"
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

/// Runs work for a model in the compute pool, until the deadline or cancellation.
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

/// Records an abandoned call that is still running, and returns its error.
fn given_up(loaded: &Loaded, until: Instant) -> Failure {
    loaded.count(ModelFault::Overdue, 1);
    let version = loaded.name();
    tracing::error!(
        version,
        "a call is still running after requests have missed their deadlines"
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
        source: Some("an abandoned call is still running".into()),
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
            "the model panicked"
        );
        Err(failure)
    })
}

/// Scores rows and updates the model's latency estimate.
pub(super) fn predict(loaded: &Loaded, rows: &Frame) -> Result<(Answers, Duration), Failure> {
    let begun = Instant::now();
    fail::fail_point!("serving::model");
    let answers = loaded.model.predict(rows)?;
    let took = begun.elapsed();
    let (given, expected) = (answers.predictions.len(), rows.rows());
    if given != expected {
        let reason = format!("it returned {given} predictions for {expected} rows");
        return Err(Failure::internal(loaded.name(), reason));
    }
    loaded.pace().called(expected, took);
    Ok((answers, took))
}

#[cfg(test)]
pub(super) mod tests;
