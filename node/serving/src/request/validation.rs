//! Determines which rows of a request cannot be scored, and why. Each row is validated separately, before any features are read.

use std::borrow::Cow;

use covey_features::{lookup, online, retention};
use covey_registry::inputs;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, format_timestamps};
use covey_state::registry::ModelVersion;

use crate::request::query::{PredictQuery, Prediction};

/// The validation result for each row of a request.
pub(crate) struct ValidatedRows {
    /// For each row the reason why it cannot be scored; empty if it can.
    reasons: Vec<String>,
    /// The numbers of the valid rows.
    valid: Vec<usize>,
}

/// Validates each row of a request.
pub(crate) async fn validate_rows(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    version: &ModelVersion,
) -> Result<ValidatedRows, Failure> {
    let reasons = rejection_reasons(context, caller, query, version).await?;
    let valid = (0..query.rows.len()).filter(|row| reasons.get(*row).is_none_or(String::is_empty));
    Ok(ValidatedRows {
        valid: valid.collect(),
        reasons,
    })
}

impl ValidatedRows {
    /// The request for the valid rows; `None` if there are none.
    pub(crate) fn valid_query<'a>(&self, query: &'a PredictQuery) -> Option<Cow<'a, PredictQuery>> {
        match self.valid.len() {
            0 => None,
            all if all == query.rows.len() => Some(Cow::Borrowed(query)),
            _ => Some(Cow::Owned(query.select(&self.valid))),
        }
    }

    /// Expands the result for the valid rows, some of which may have failed in scoring, to all rows.
    pub(crate) fn scatter(mut self, mut prediction: Prediction) -> Prediction {
        if self.reasons.iter().all(String::is_empty) {
            return prediction;
        }
        for (row, reason) in self.valid.iter().zip(std::mem::take(&mut prediction.reasons)) {
            self.reasons[*row] = reason;
        }
        prediction.scatter(&self.valid, self.reasons)
    }
}

/// For each row the reason why it cannot be scored; empty if it can.
async fn rejection_reasons(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    version: &ModelVersion,
) -> Result<Vec<String>, Failure> {
    let spec = &version.spec;
    let faults = match (spec.pinned_service(), query.raw) {
        (_, true) => inputs::row_errors(spec, &query.rows)?,
        // The request as a whole is invalid, and is rejected later.
        (None, false) => return Ok(Vec::new()),
        (Some(service), false) => {
            let plan = online::plan(context, caller, service, (Some(&spec.signature), &query.rows)).await?;
            let mut faults = lookup::row_errors(&plan, &query.rows)?;
            let read_times = online::resolve_read_times(context, query.as_of.clone(), faults.len())?;
            let now = context.clock.now();
            for (row, fault) in faults.iter_mut().enumerate() {
                if fault.is_none() {
                    *fault = retention::check(&plan, &read_times, row..row + 1, now)
                        .and_then(|()| {
                            covey_features::future::check(
                                &plan,
                                &spec.signature,
                                &read_times,
                                row..row + 1,
                                now,
                            )
                        })
                        .err();
                }
            }
            faults
        }
    };
    let reason = |fault: Failure| match fault {
        Failure::Invalid { reason, .. } => format_timestamps(&reason),
        other => other.to_string(),
    };
    Ok(faults
        .into_iter()
        .map(|fault| fault.map_or_else(String::new, reason))
        .collect())
}
