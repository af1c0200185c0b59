//! Feast-format feature responses: columnar, join keys first, with a status and event time for each value.

use std::borrow::Cow;
use std::collections::HashSet;

use axum::http::header::{ACCEPT_ENCODING, CONTENT_ENCODING};
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use covey_auth::PiiPolicy;
use covey_features::group::FeatureStatus;
use covey_files::format_timestamp;
use covey_http::body::{compress, text, with_length};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_runtime::service_plan::ViewPlan;
use covey_state::Value;
use covey_state::governance::lineage::Owner;
use serde::{Serialize, Serializer};

use super::INLINE_MAX;
use super::read::KeyedFeatures;

/// The purpose of the reserved memory, for error messages.
const WRITING: Purpose = Purpose {
    what: "writing these features",
    hint: "request fewer rows or features at a time",
};
/// The length of a value, its status and its time in JSON, in a buffer that grows by doubling. Strings are charged when they are read.
const VALUE_TEXT_BYTES: u64 = 160;

/// The placeholder for a missing event time.
const EPOCH: &str = "1970-01-01T00:00:00Z";

#[derive(Default, Serialize)]
struct FeaturesResponse<'a> {
    results: Vec<Vector<'a>>,
    metadata: Metadata<'a>,
}

#[derive(Default, Serialize)]
struct Metadata<'a> {
    feature_names: Vec<&'a str>,
}

#[derive(Serialize)]
struct Vector<'a> {
    values: Vec<FeastValue<'a>>,
    statuses: Vec<&'static str>,
    event_timestamps: Vec<&'a str>,
}

/// Serializes a value as the Feast server does, with timestamps in Unix seconds.
struct FeastValue<'a>(&'a Value);

impl Serialize for FeastValue<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Value::Null => serializer.serialize_unit(),
            Value::Bool(flag) => serializer.serialize_bool(*flag),
            Value::Int64(number) => serializer.serialize_i64(*number),
            Value::Float64(number) => serializer.serialize_f64(*number),
            Value::String(text) => serializer.serialize_str(text),
            Value::Timestamp(at) => serializer.serialize_i64(at.micros().div_euclid(1_000_000)),
            other => covey_files::to_json(other).serialize(serializer),
        }
    }
}

/// Encodes the response, masking PII that the caller may not read.
pub(super) async fn encode(
    ctx: &Context,
    caller: &Caller,
    features: KeyedFeatures,
    pii_policy: &PiiPolicy,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let names = &features.rows.plan.names;
    let values = features.entities.len() * (names.len() + features.entities.names().len());
    caller.reserve(&ctx.memory.requests, WRITING, VALUE_TEXT_BYTES * values as u64)?;
    let owner = Owner::Service(&features.rows.plan.service);
    let hidden: Vec<bool> = names.iter().map(|name| pii_policy.hides(owner, name)).collect();
    let write = move || {
        let times = event_times(&features);
        let body = serde_json::to_vec(&build_response(&features, &hidden, &times)?);
        let body = body.map_err(|error| Failure::internal("writing the response", error))?;
        let (encoding, body) = compress(text(&headers, &ACCEPT_ENCODING), body);
        let mut response = with_length("application/json", body);
        if let Some(encoding) = encoding {
            let encoding = HeaderValue::from_static(encoding);
            response.headers_mut().insert(CONTENT_ENCODING, encoding);
        }
        Ok(response)
    };
    if values > INLINE_MAX { ctx.compute.run_now(write).await } else { write() }
}

/// For each view the event time of each row's entity.
fn event_times(features: &KeyedFeatures) -> Vec<Vec<Cow<'static, str>>> {
    let columns = features.rows.features.columns();
    let view_times = |view: &ViewPlan| {
        columns[view.first + feature_count(view)]
            .iter()
            .map(format_event_time)
            .collect()
    };
    features.rows.plan.views.iter().map(view_times).collect()
}

/// The number of a view's features, which precede its event time.
fn feature_count(view: &ViewPlan) -> usize {
    view.sources.len() - 1
}

/// Formats a timestamp with zero, three or six fractional digits, as Python's parsers require.
fn format_event_time(value: &Value) -> Cow<'static, str> {
    let Value::Timestamp(at) = value else {
        return EPOCH.into();
    };
    let text = format_timestamp(at.micros());
    let Some((seconds, digits)) = text.strip_suffix('Z').and_then(|text| text.split_once('.')) else {
        return text.into();
    };
    let width = if digits.len() > 3 { 6 } else { 3 };
    format!("{seconds}.{digits:0<width$}Z").into()
}

fn build_response<'a>(
    features: &'a KeyedFeatures,
    hidden: &[bool],
    times: &'a [Vec<Cow<'static, str>>],
) -> Result<FeaturesResponse<'a>, Failure> {
    let plan = &features.rows.plan;
    let columns = features.rows.features.columns();
    let mut response = FeaturesResponse::default();
    let is_feature = |name: &String| plan.request.iter().any(|feature| feature.name == *name);
    for (name, column) in features.entities.names().iter().zip(features.entities.columns()) {
        if !is_feature(name) {
            response.add(name, Vector::from_request(column));
        }
    }
    for (view, times) in plan.views.iter().zip(times) {
        for position in view.first..view.first + feature_count(view) {
            let name = &plan.names[position];
            let name = if features.has_full_names {
                name
            } else {
                // A view's name has no double underscore.
                name.split_once("__")
                    .map_or(name.as_str(), |(_, feature)| feature)
            };
            let vector = if hidden[position] {
                Vector::hidden(times.iter().map(AsRef::as_ref).collect())
            } else {
                Vector::stored(&columns[position], &features.rows.statuses[position], times)
            };
            response.add(name, vector);
        }
    }
    let others = plan
        .names
        .iter()
        .zip(columns)
        .zip(hidden)
        .skip(plan.stored_count());
    for ((name, column), is_hidden) in others {
        let vector = if *is_hidden {
            Vector::hidden(vec![EPOCH; column.len()])
        } else {
            Vector::from_request(column)
        };
        response.add(name, vector);
    }
    response.check_names()?;
    Ok(response)
}

impl<'a> FeaturesResponse<'a> {
    fn add(&mut self, name: &'a str, vector: Vector<'a>) {
        self.metadata.feature_names.push(name);
        self.results.push(vector);
    }

    /// Clients find the columns by their names.
    fn check_names(&self) -> Result<(), Failure> {
        let mut seen = HashSet::new();
        let duplicate = self
            .metadata
            .feature_names
            .iter()
            .find(|name| !seen.insert(**name));
        duplicate.map_or(Ok(()), |name| {
            let reason = format!("duplicate column name `{name}`; set `full_feature_names`");
            Err(Failure::invalid("features", reason))
        })
    }
}

impl<'a> Vector<'a> {
    /// Values supplied in the request.
    fn from_request(column: &'a [Value]) -> Self {
        let status = |value: &Value| if value.is_null() { "NULL_VALUE" } else { "PRESENT" };
        Self {
            values: column.iter().map(FeastValue).collect(),
            statuses: column.iter().map(status).collect(),
            event_timestamps: vec![EPOCH; column.len()],
        }
    }

    fn stored(column: &'a [Value], statuses: &[FeatureStatus], times: &'a [Cow<'static, str>]) -> Self {
        let status = |status: &FeatureStatus| match status {
            FeatureStatus::Present => "PRESENT",
            FeatureStatus::Null => "NULL_VALUE",
            FeatureStatus::NotFound => "NOT_FOUND",
            FeatureStatus::OutsideMaxAge
            | FeatureStatus::IncompleteHistory
            | FeatureStatus::IncompleteWindow => "OUTSIDE_MAX_AGE",
        };
        Self {
            values: column.iter().map(FeastValue).collect(),
            statuses: statuses.iter().map(status).collect(),
            event_timestamps: times.iter().map(AsRef::as_ref).collect(),
        }
    }

    /// Masked PII, with neither values nor a status.
    fn hidden(event_timestamps: Vec<&'a str>) -> Self {
        Self {
            values: event_timestamps
                .iter()
                .map(|_| FeastValue(&Value::Null))
                .collect(),
            statuses: vec!["INVALID"; event_timestamps.len()],
            event_timestamps,
        }
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;

    use super::*;

    #[test]
    fn timestamps_parse_in_every_python_version() {
        let text = |micros| format_event_time(&Value::Timestamp(Timestamp::from_micros(micros)));
        assert_eq!(text(0), EPOCH);
        assert_eq!(text(1_500_000), "1970-01-01T00:00:01.500Z");
        assert_eq!(text(1_500_001), "1970-01-01T00:00:01.500001Z");
        assert_eq!(format_event_time(&Value::Null), EPOCH);
    }

    #[test]
    fn duplicate_column_names_are_rejected() {
        let mut response = FeaturesResponse::default();
        for name in ["driver", "rate", "rate"] {
            response.add(name, Vector::from_request(&[]));
        }
        let error = response.check_names().unwrap_err().to_string();
        assert!(error.contains("`rate`; set `full_feature_names`"), "{error}");
    }
}
