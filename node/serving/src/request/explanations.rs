//! Explanations: each input's contribution to the margins of the predicted rows, computed from the same inputs as the prediction.
//!
//! Invariants: work stops when the caller stops waiting, a panic in the model fails only this request, and a model without exact
//! explanations is rejected before any row is scored.

use std::future::pending;
use std::sync::Arc;

use covey_ml::Frame;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;

use crate::replicas::call;
use crate::replicas::loaded::LoadedVersion;
use crate::request::query::PredictQuery;

/// The maximum number of rows in a request for explanations.
pub(crate) const ROWS_MAX: usize = 1_000;

/// The maximum number of values in a response (32 MiB), so that it fits in a message.
const VALUES_MAX: usize = 4 << 20;

/// The number of rows per chunk. Between chunks the request can be cancelled and other work can run.
const CHUNK_ROWS: usize = 64;

/// The purpose of the reserved memory, for error messages.
const EXPLAINING: Purpose = Purpose {
    what: "explaining these predictions",
    hint: "request fewer rows at a time",
};

/// The contributions for some rows, with their input and margin names.
#[derive(Debug, Clone)]
pub(crate) struct RowExplanations {
    /// The inputs, in the order of the signature.
    inputs: Vec<String>,
    margins: Vec<String>,
    /// Row by row and margin by margin: one value for each input, and the expected margin.
    values: Vec<f64>,
}

/// Rejects a request whose explanations would not fit in a response. Rows that cannot be scored count too.
pub(crate) fn check_size(query: &PredictQuery, loaded: &LoadedVersion) -> Result<(), Failure> {
    let rows = query.rows.len();
    let values = rows * width(loaded);
    if query.explains() && values > VALUES_MAX {
        let reason = format!(
            "explaining {rows} of them takes {values} values, more than {VALUES_MAX}; send fewer rows"
        );
        return Err(Failure::invalid("rows", reason));
    }
    Ok(())
}

/// The number of values of a row: for each margin one for each input, and the expected margin.
fn width(loaded: &LoadedVersion) -> usize {
    loaded.model.margins().len() * (loaded.version.spec.signature.len() + 1)
}

/// Explains the rows, if the request asks for it.
pub(crate) async fn explain(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    loaded: &Arc<LoadedVersion>,
    inputs: &Frame,
) -> Result<Option<RowExplanations>, Failure> {
    if !query.explains() {
        return Ok(None);
    }
    let signature = &loaded.version.spec.signature;
    let values = inputs.rows() * width(loaded);
    // Once here, and once more in the response.
    let bytes = 2 * (values * size_of::<f64>()) as u64;
    caller.reserve(&context.memory.requests, EXPLAINING, bytes)?;
    let mut explanations = RowExplanations {
        inputs: signature.iter().map(|field| field.name.clone()).collect(),
        margins: loaded.model.margins(),
        values: Vec::with_capacity(values),
    };
    for first in (0..inputs.rows()).step_by(CHUNK_ROWS) {
        let rows = inputs.slice(first..inputs.rows().min(first + CHUNK_ROWS));
        let rows = rows.map_err(|error| Failure::invalid("rows", error.to_string()))?;
        let explain = move |loaded: &LoadedVersion| {
            fail::fail_point!("serving::explain");
            loaded.model.explain(&rows, loaded.profile.as_ref())
        };
        let explained_rows = call::run_in_pool(loaded, caller.deadline, pending(), explain);
        explanations.values.extend(explained_rows.await?);
    }
    Ok(Some(explanations))
}

impl RowExplanations {
    /// Expands the values to `rows` rows of which only those at `indexes` were explained. The others are NaN.
    pub(crate) fn scatter(self, indexes: &[usize], rows: usize) -> Self {
        let width = self.margins.len() * (self.inputs.len() + 1);
        let mut values = vec![f64::NAN; rows * width];
        for (from, to) in self.values.chunks_exact(width).zip(indexes) {
            values[to * width..][..width].copy_from_slice(from);
        }
        Self { values, ..self }
    }

    /// The values as a protocol message.
    pub(crate) fn into_wire(self) -> v1::Explanations {
        v1::Explanations {
            inputs: self.inputs,
            margins: self.margins,
            values: self.values,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_row_has_no_values() {
        let explanations = RowExplanations {
            inputs: vec!["wind".to_owned()],
            margins: vec!["prediction".to_owned()],
            values: vec![0.5, 1.0, 0.25, 1.0],
        };
        let values = explanations.scatter(&[0, 2], 3).values;
        assert!(values[2].is_nan() && values[3].is_nan());
        assert_eq!((&values[..2], &values[4..]), (&[0.5, 1.0][..], &[0.25, 1.0][..]));
    }
}
