//! What each input of a model adds to the margins of the rows that are predicted, from the inputs that the prediction has, too.
//!
//! Invariants: a request whose caller no longer waits is not explained to its end, a model that panics meanwhile fails this request only,
//! and one that has no exact values is refused before any row is scored.

use std::future::pending;
use std::sync::Arc;

use covey_ml::Frame;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;

use super::call;
use super::loaded::Loaded;
use super::query::PredictQuery;

/// Limit of rows in a request for explanations.
pub(super) const ROWS_MAX: usize = 1_000;

/// Limit of values in an answer, 32 MiB, so that it fits a message.
const VALUES_MAX: usize = 4 << 20;

/// Rows between which the caller may give up, and other work of the node gets its turn.
const ROWS_AT_ONCE: usize = 64;

/// The purpose of the reserved memory, for error messages.
const EXPLAINING: Purpose = Purpose {
    what: "explaining these predictions",
    hint: "ask for fewer rows at a time",
};

/// The values of some rows, with the names of what they belong to.
#[derive(Debug, Clone)]
pub(crate) struct Explained {
    /// The inputs, in the order of the signature.
    inputs: Vec<String>,
    /// The margins of a row.
    margins: Vec<String>,
    /// Row by row and margin by margin: one value for each input, and the expected margin.
    values: Vec<f64>,
}

/// Refuses a request for more explanations than an answer can have. Rows that cannot be scored take as much of it as others.
pub(super) fn allow(query: &PredictQuery, loaded: &Loaded) -> Result<(), Failure> {
    let rows = query.rows.len();
    let values = rows * width(loaded);
    if query.explains() && values > VALUES_MAX {
        let reason =
            format!("explaining {rows} of them takes {values} values, more than {VALUES_MAX}; give fewer");
        return Err(Failure::invalid("rows", reason));
    }
    Ok(())
}

/// The number of values of a row: for each margin one for each input, and the expected margin.
fn width(loaded: &Loaded) -> usize {
    loaded.model.margins().len() * (loaded.version.spec.signature.len() + 1)
}

/// Explains the rows, if the request asks for it.
pub(super) async fn explain(
    context: &Context,
    caller: &Caller,
    query: &PredictQuery,
    (loaded, inputs): (&Arc<Loaded>, &Frame),
) -> Result<Option<Explained>, Failure> {
    if !query.explains() {
        return Ok(None);
    }
    let signature = &loaded.version.spec.signature;
    let values = inputs.rows() * width(loaded);
    // Once here, and once more in the answer.
    let bytes = 2 * (values * size_of::<f64>()) as u64;
    caller.take(&context.memory.requests, EXPLAINING, bytes)?;
    let mut explained = Explained {
        inputs: signature.iter().map(|field| field.name.clone()).collect(),
        margins: loaded.model.margins(),
        values: Vec::with_capacity(values),
    };
    for first in (0..inputs.rows()).step_by(ROWS_AT_ONCE) {
        let rows = inputs.slice(first..inputs.rows().min(first + ROWS_AT_ONCE));
        let rows = rows.map_err(|error| Failure::invalid("rows", error.to_string()))?;
        let explain = move |loaded: &Loaded| {
            fail::fail_point!("serving::explain");
            loaded.model.explain(&rows, loaded.profile.as_ref())
        };
        let explained_rows = call::in_pool(loaded, (caller.deadline, pending()), explain);
        explained.values.extend(explained_rows.await?);
    }
    Ok(Some(explained))
}

impl Explained {
    /// Expands the values to `rows` rows of which only those at `places` were explained. The others are NaN.
    pub(super) fn spread(self, places: &[usize], rows: usize) -> Self {
        let width = self.margins.len() * (self.inputs.len() + 1);
        let mut values = vec![f64::NAN; rows * width];
        for (from, to) in self.values.chunks_exact(width).zip(places) {
            values[to * width..][..width].copy_from_slice(from);
        }
        Self { values, ..self }
    }

    /// The values as a protocol message.
    pub(super) fn into_wire(self) -> v1::Explanations {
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
    fn a_refused_row_has_no_values() {
        let explained = Explained {
            inputs: vec!["wind".to_owned()],
            margins: vec!["prediction".to_owned()],
            values: vec![0.5, 1.0, 0.25, 1.0],
        };
        let values = explained.spread(&[0, 2], 3).values;
        assert!(values[2].is_nan() && values[3].is_nan());
        assert_eq!((&values[..2], &values[4..]), (&[0.5, 1.0][..], &[0.25, 1.0][..]));
    }
}
