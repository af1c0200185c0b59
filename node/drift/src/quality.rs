//! Live quality: metrics per window, version and segment, computed from the prediction log and its labels.
//!
//! The log is read one span of about a day at a time, newest first. A span's results are cached until its predictions or labels
//! change, a default label becomes due, or a prediction expires or is erased. Estimates also depend on the labels of earlier days.
//!
//! Invariant: a response omits windows only if the request allows that, and then says where to continue.

mod estimate;
mod labeled_days;
mod measure;
mod origins;
mod rows;
mod settings;
mod spans;
mod validity;

use std::sync::Arc;

use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::time_span::format_timestamp;
use futures::future::BoxFuture;
use prost::Message;
use tokio::time::Instant;

use self::estimate::CalibrationSources;
use self::labeled_days::{LabeledDay, LabeledDays};
use self::settings::Plan;
pub use self::spans::may_have_labels;
use self::spans::{LogState, Span};
use self::validity::{Freshness, Validity};

pub use self::estimate::not_estimable;
pub use self::settings::{check_quality_settings, ineffective_quality_settings, query_column};

/// The maximum encoded size of a response.
const RESPONSE_BYTES_MAX: usize = 32 << 20;
/// The encoded size at which a page ends.
const PAGE_BYTES: usize = 4 << 20;

/// The results of one span, and the conditions under which they hold.
struct CachedSpan {
    /// An encoded `GetPerformanceReply`, which takes far less memory than the message.
    windows: Vec<u8>,
    /// The fingerprints of the labeled days that calibrated the estimates.
    calibration: Vec<u64>,
    validity: Validity,
}

/// The quality of the windows that have labels, or of all windows with estimates, oldest first. PII is not masked.
pub fn performance<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
    query: &'a v1::QualityQuery,
) -> BoxFuture<'a, Result<v1::GetPerformanceReply, Failure>> {
    Box::pin(async move {
        let plan = Arc::new(Plan::new(context, deployment, query)?);
        let from = query.from_micros.map_or(Timestamp::MIN, Timestamp::from_micros);
        let until = query.until_micros.map_or(Timestamp::MAX, Timestamp::from_micros);
        if from >= until {
            let reason = format!(
                "{} is not after the start of the range, {}",
                format_timestamp(until.micros()),
                format_timestamp(from.micros())
            );
            return Err(Failure::invalid("quality.until_micros", reason));
        }
        // Leaves the other half of the time for the span that is being read then.
        let page_ends = Instant::now() + caller.remaining() / 2;
        let state = LogState::read(context, caller, deployment).await?;
        let mut days = LabeledDays::list(context, caller, &plan, &state).await?;
        let mut spans = state.spans(context, caller, &plan).await?;
        spans.retain(|span| span.overlaps(from, until));
        let mut reply = v1::GetPerformanceReply::default();
        let mut bytes = 0;
        while let Some(span) = spans.pop() {
            let mut windows =
                span_windows(context, caller, &plan, &state, &mut days, span, Freshness::Exact).await?;
            windows
                .retain(|it| it.window_end_micros > from.micros() && it.window_start_micros < until.micros());
            bytes += windows.iter().map(Message::encoded_len).sum::<usize>();
            if bytes > RESPONSE_BYTES_MAX {
                let reason = format!(
                    "the response exceeds {RESPONSE_BYTES_MAX} bytes: choose a shorter time range or a longer window"
                );
                return Err(Failure::invalid("quality", reason));
            }
            reply.windows.extend(windows.into_iter().rev());
            if query.paginate && !spans.is_empty() && (bytes >= PAGE_BYTES || Instant::now() >= page_ends) {
                reply.next_until_micros = Some(span.start.micros());
                break;
            }
        }
        reply.windows.reverse();
        Ok(reply)
    })
}

/// The quality of the two newest mature windows that have labels and start at `since` or later, oldest first. The newest may have
/// only a few labels so far. It is meant for periodic readers, and may lag behind a busy log.
/// With estimates, windows need not be mature or have labels. The query's time range is ignored.
pub fn newest_performance<'a>(
    context: &'a Context,
    caller: &'a Caller,
    deployment: &'a str,
    since: Timestamp,
    query: &'a v1::QualityQuery,
) -> BoxFuture<'a, Result<Vec<v1::Performance>, Failure>> {
    Box::pin(async move {
        let plan = Arc::new(Plan::new(context, deployment, query)?);
        let state = LogState::read(context, caller, deployment).await?;
        let mut days = LabeledDays::list(context, caller, &plan, &state).await?;
        let mut spans = state.spans(context, caller, &plan).await?;
        spans.retain(|span| span.end > since && (plan.estimates || plan.is_mature(span.start)));
        let mut newest = Vec::new();
        let mut starts = Vec::new();
        while starts.len() < 2
            && let Some(span) = spans.pop()
        {
            let windows = span_windows(
                context,
                caller,
                &plan,
                &state,
                &mut days,
                span,
                Freshness::Throttled,
            )
            .await?;
            for window in windows.into_iter().rev() {
                let start = window.window_start_micros;
                let is_wanted = (plan.estimates || window.mature) && start >= since.micros();
                if is_wanted && starts.len() < 2 && !starts.contains(&start) {
                    starts.push(start);
                }
                if starts.contains(&start) {
                    newest.push(window);
                }
            }
        }
        newest.reverse();
        Ok(newest)
    })
}

/// The windows of a span, oldest first, from the cache if possible.
async fn span_windows(
    context: &Context,
    caller: &Caller,
    plan: &Arc<Plan>,
    state: &LogState,
    days: &mut LabeledDays,
    span: Span,
    freshness: Freshness,
) -> Result<Vec<v1::Performance>, Failure> {
    let key = format!("quality/{}/{}", span.start.micros(), plan.cache_key());
    let days = days.before(context, caller, state, span, freshness).await?;
    let cached = match context.results.get::<CachedSpan>(&key) {
        Some(cached)
            if cached.calibration == fingerprints(&days)
                && cached.validity.holds(plan, state, span, freshness) =>
        {
            cached
        }
        Some(_) | None => {
            let computed = Arc::new(compute(context, caller, plan, state, span, days).await?);
            // A stale replica may lack changes that `state` includes.
            if !caller.has_fallen_back() {
                context
                    .results
                    .insert(key, Arc::clone(&computed), computed.windows.len());
            }
            computed
        }
    };
    let decoded = v1::GetPerformanceReply::decode(cached.windows.as_slice());
    let mut windows = decoded
        .map_err(|error| Failure::internal("reading cached quality", error))?
        .windows;
    for window in &mut windows {
        window.mature = plan.is_mature(Timestamp::from_micros(window.window_start_micros));
    }
    Ok(windows)
}

async fn compute(
    context: &Context,
    caller: &Caller,
    plan: &Arc<Plan>,
    state: &LogState,
    span: Span,
    days: Vec<Arc<LabeledDay>>,
) -> Result<CachedSpan, Failure> {
    let started = Instant::now();
    let calibration = fingerprints(&days);
    let mut rows = rows::read(context, caller, plan, state, span).await?;
    let sources = if plan.estimates {
        Some(CalibrationSources::load(context, caller, &mut rows, days).await?)
    } else {
        None
    };
    let valid_until = rows.valid_until;
    let plan = Arc::clone(plan);
    let measure = move || {
        let windows = measure::windows(&plan, &rows, sources.as_ref());
        v1::GetPerformanceReply {
            windows,
            next_until_micros: None,
        }
        .encode_to_vec()
    };
    let windows = context.compute.run(measure).await;
    Ok(CachedSpan {
        validity: Validity::new(state, started, valid_until, windows.is_empty()),
        windows,
        calibration,
    })
}

fn fingerprints(days: &[Arc<LabeledDay>]) -> Vec<u64> {
    days.iter().map(|day| day.fingerprint).collect()
}
