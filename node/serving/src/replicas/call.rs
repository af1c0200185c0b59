//! A call: one execution of a model, for the rows of one or several requests.
//!
//! Invariants: batching does not change any request's result bits, except by rounding in a Python model. A panic fails only the call. A call that outlives its
//! [`CallTimeout`] neither holds a compute pool slot nor blocks other versions; until it ends, its version gets no other call on
//! this node.

mod part;

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use covey_ml::Frame;
use covey_registry::scorer::ModelScores;
use covey_runtime::error::{Failure, chain, format_timestamps};
use covey_runtime::metrics::ModelFault;
use tokio::time::Instant;

use crate::replicas::loaded::LoadedVersion;
use crate::replicas::timeout::CallTimeout;
use crate::replicas::warm_up;
use crate::request::failed_rows;
use part::PendingRows;
pub(crate) use part::ScoredRows;

/// Longer calls run in the compute pool, so that they do not block other requests. The handoff takes about a tenth of this.
pub(crate) const INLINE_MAX: Duration = Duration::from_micros(200);

/// Scores the rows of one request.
pub(crate) async fn score_one(
    loaded: &Arc<LoadedVersion>,
    inputs: &Arc<Frame>,
    call_timeout: CallTimeout<'_>,
) -> Result<ScoredRows, Failure> {
    let part = PendingRows::new(loaded, inputs)?;
    let has_misses = part.uncached().rows() > 0;
    let (scores, elapsed) = if has_misses {
        compute(loaded, Arc::clone(part.uncached()), call_timeout).await?
    } else {
        Default::default()
    };
    warm_up::observe_rows(loaded, inputs);
    Ok(complete(
        loaded,
        part,
        inputs,
        scores,
        (has_misses.into(), elapsed),
    ))
}

/// Builds a request's result from its share of a call's scores.
fn complete(
    loaded: &LoadedVersion,
    part: PendingRows,
    inputs: &Frame,
    computed: ModelScores,
    call: (u64, Duration),
) -> ScoredRows {
    let mut scored = part.complete(loaded, computed, call);
    scored.reasons = failed_rows::reasons(loaded, inputs, &mut scored.scores);
    scored
}

/// Scores several requests in one call, and returns the results in request order. If a single request may have caused an error,
/// the others must be scored without it.
pub(crate) async fn score(
    loaded: &Arc<LoadedVersion>,
    requests: &[&Arc<Frame>],
    call_timeout: impl Into<CallTimeout<'_>>,
) -> Result<Vec<ScoredRows>, Failure> {
    let call_timeout = call_timeout.into();
    let parts = requests.iter().map(|inputs| PendingRows::new(loaded, inputs));
    let parts: Vec<PendingRows> = parts.collect::<Result<_, _>>()?;
    let uncached: Vec<&Arc<Frame>> = parts
        .iter()
        .map(PendingRows::uncached)
        .filter(|uncached| uncached.rows() > 0)
        .collect();
    let (scores, elapsed) = match uncached.as_slice() {
        [] => Default::default(),
        [one] => compute(loaded, Arc::clone(one), call_timeout).await?,
        several => {
            let started = Instant::now();
            let rows = Frame::concat(several);
            let rows = rows.map_err(|error| Failure::invalid("rows", error.to_string()))?;
            loaded
                .cost_model()
                .record_batching(several.len(), started.elapsed());
            compute(loaded, Arc::new(rows), call_timeout).await?
        }
    };
    requests
        .iter()
        .for_each(|inputs| warm_up::observe_rows(loaded, inputs));
    let mut first = 0;
    let mut executions = 1;
    let scored = parts.into_iter().zip(requests).map(|(part, inputs)| {
        let rows = first..first + part.uncached().rows();
        first = rows.end;
        let counted = if rows.is_empty() { 0 } else { std::mem::take(&mut executions) };
        complete(loaded, part, inputs, scores.slice(rows), (counted, elapsed))
    });
    Ok(scored.collect())
}

/// Scores rows independently: a row that fails gets a reason, and the others get their predictions.
pub(crate) async fn score_row_by_row(
    loaded: &Arc<LoadedVersion>,
    rows: &Arc<Frame>,
    call_timeout: CallTimeout<'_>,
) -> Result<ScoredRows, Failure> {
    if !loaded.is_batchable() {
        return score_ranges(loaded, rows, single_rows(0..rows.rows()), call_timeout).await;
    }
    match compute(loaded, Arc::clone(rows), call_timeout).await {
        Ok((scores, elapsed)) => Ok(ScoredRows::new(loaded, rows, (scores, elapsed))),
        Err(failure) => retry_separately(failure, loaded, rows, call_timeout).await,
    }
}

/// Retries the rows separately after a call failed, if a single row may be the cause.
pub(crate) async fn retry_separately(
    failure: Failure,
    loaded: &Arc<LoadedVersion>,
    rows: &Arc<Frame>,
    call_timeout: CallTimeout<'_>,
) -> Result<ScoredRows, Failure> {
    let count = rows.rows();
    if count == 1 {
        return Ok(ScoredRows::failed_row(loaded, row_error(failure)?));
    }
    let mut parts = split_failed(failure, 0..count)?;
    if !loaded.is_batchable() {
        parts = single_rows(0..count);
    }
    score_ranges(loaded, rows, parts, call_timeout).await
}

/// Scores a stack of row ranges, and splits any range that fails because of one of its rows.
async fn score_ranges(
    loaded: &Arc<LoadedVersion>,
    rows: &Arc<Frame>,
    mut parts: Vec<Range<usize>>,
    call_timeout: CallTimeout<'_>,
) -> Result<ScoredRows, Failure> {
    let mut all = ScoredRows::default();
    while let Some(part) = parts.pop() {
        if !call_timeout.is_awaited() {
            return Err(deadline_error(loaded));
        }
        // The previous range may have crashed an external model's process.
        loaded.model.wait_for_recovery(call_timeout.deadline).await;
        let chunk = rows.slice(part.clone());
        let chunk = Arc::new(chunk.map_err(|error| Failure::invalid("rows", error.to_string()))?);
        match compute(loaded, Arc::clone(&chunk), call_timeout).await {
            Ok(computed) => all.append(ScoredRows::new(loaded, &chunk, computed)),
            Err(failure) if part.len() == 1 => {
                all.append(ScoredRows::failed_row(loaded, row_error(failure)?))
            }
            Err(failure) => parts.extend(split_failed(failure, part)?),
        }
        // Short calls run inline, and there may be many of them.
        tokio::task::yield_now().await;
    }
    Ok(all)
}

/// Splits a failed range, in reverse order. Rejections are cheap, so bisection finds the bad row in the fewest calls. A panic or
/// crash should happen only once per bad row.
fn split_failed(failure: Failure, rows: Range<usize>) -> Result<Vec<Range<usize>>, Failure> {
    match failure {
        Failure::Invalid { .. } => {
            let middle = rows.start + rows.len() / 2;
            Ok(vec![middle..rows.end, rows.start..middle])
        }
        Failure::Internal { .. } => Ok(single_rows(rows)),
        failure => Err(failure),
    }
}

/// One range per row, in reverse order.
fn single_rows(rows: Range<usize>) -> Vec<Range<usize>> {
    rows.rev().map(|row| row..row + 1).collect()
}

/// The reason why a row has no prediction. Fails if the error is transient or not specific to the row.
fn row_error(failure: Failure) -> Result<String, Failure> {
    match failure {
        Failure::Invalid { reason, .. } => Ok(format_timestamps(&reason)),
        failure @ Failure::Internal { .. } => Ok(chain(&failure)),
        failure => Err(failure),
    }
}

/// Scores rows and returns the elapsed time.
async fn compute(
    loaded: &Arc<LoadedVersion>,
    rows: Arc<Frame>,
    call_timeout: CallTimeout<'_>,
) -> Result<(ModelScores, Duration), Failure> {
    let started = Instant::now();
    let expected = loaded.cost_model().estimate(rows.rows());
    // An external model runs in its own process, so the call does not need a thread.
    let external = loaded.model.predict_external(&rows, call_timeout.deadline);
    let external = tokio::select! {
        biased;
        scores = external => scores,
        () = call_timeout.abandoned(expected) => return Err(abandoned_error(loaded, call_timeout.deadline)),
    };
    if let Some(scores) = external {
        let scores = scores?;
        let elapsed = started.elapsed();
        loaded.cost_model().record_call(rows.rows(), elapsed);
        loaded.account.record_time(elapsed);
        return Ok((scores, elapsed));
    }
    let work = move |loaded: &LoadedVersion| {
        fail::fail_point!("serving::call", |_| Err(Failure::invalid(
            "rows",
            "injected failure"
        )));
        predict(loaded, &rows).inspect(|(_, elapsed)| loaded.account.record_time(*elapsed))
    };
    match !call_timeout.is_strict && expected.is_some_and(|expected| expected <= call_timeout.inline_max) {
        true if started >= call_timeout.deadline => Err(deadline_error(loaded)),
        true if loaded.is_stuck() => Err(stuck_error(loaded)),
        true => catch_panic(loaded, work),
        false => {
            run_in_pool(
                loaded,
                call_timeout.deadline,
                call_timeout.abandoned(expected),
                work,
            )
            .await
        }
    }
}

/// Runs work for a model in the compute pool, until the deadline or cancellation.
pub(crate) async fn run_in_pool<T: Send + 'static>(
    loaded: &Arc<LoadedVersion>,
    deadline: Instant,
    cancelled: impl Future<Output = ()>,
    work: impl FnOnce(&LoadedVersion) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    if loaded.is_stuck() {
        return Err(stuck_error(loaded));
    }
    let model = Arc::clone(loaded);
    let work = move || catch_panic(&model, work);
    match loaded.compute.run_until(deadline, cancelled, work).await {
        Ok(result) => result,
        Err(call) if call.is_finished() => Err(deadline_error(loaded)),
        Err(call) => {
            loaded.abandon(call);
            Err(abandoned_error(loaded, deadline))
        }
    }
}

/// Records an abandoned call that is still running, and returns its error.
fn abandoned_error(loaded: &LoadedVersion, deadline: Instant) -> Failure {
    loaded.record_faults(ModelFault::Overdue, 1);
    let version = loaded.name();
    tracing::error!(
        version,
        "a call is still running after requests have missed their deadlines"
    );
    let what = if Instant::now() < deadline {
        format!("{version}, which holds up other requests,")
    } else {
        version
    };
    Failure::DeadlineExceeded { what }
}

fn deadline_error(loaded: &LoadedVersion) -> Failure {
    let what = loaded.name();
    Failure::DeadlineExceeded { what }
}

fn stuck_error(loaded: &LoadedVersion) -> Failure {
    Failure::Unavailable {
        what: loaded.name(),
        source: Some("an abandoned call is still running".into()),
    }
}

/// Turns a panic of the model into a failure, and counts it.
pub(crate) fn catch_panic<T>(
    loaded: &LoadedVersion,
    work: impl FnOnce(&LoadedVersion) -> Result<T, Failure>,
) -> Result<T, Failure> {
    catch_unwind(AssertUnwindSafe(|| work(loaded))).unwrap_or_else(|panic| {
        let failure = Failure::panicked(loaded.name(), panic);
        loaded.record_faults(ModelFault::Panicked, 1);
        tracing::error!(
            version = loaded.name(),
            error = chain(&failure),
            "the model panicked"
        );
        Err(failure)
    })
}

/// Scores rows and updates the model's latency estimate.
pub(crate) fn predict(loaded: &LoadedVersion, rows: &Frame) -> Result<(ModelScores, Duration), Failure> {
    let started = Instant::now();
    fail::fail_point!("serving::model");
    let scores = loaded.model.predict(rows)?;
    let elapsed = started.elapsed();
    let actual = scores.predictions.len();
    let expected = rows.rows();
    if actual != expected {
        let reason = format!("it returned {actual} predictions for {expected} rows");
        return Err(Failure::internal(loaded.name(), reason));
    }
    loaded.cost_model().record_call(expected, elapsed);
    Ok((scores, elapsed))
}

#[cfg(test)]
pub(crate) mod tests;
