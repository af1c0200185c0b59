//! Serves online reads, and encodes feature vectors as a message per value, a list per feature, or Arrow.

use covey_auth::PiiPolicy;
use covey_features::consistency::Freshness;
use covey_features::group::{FeatureStatus, column_pool};
use covey_features::online::{self, OnlineRead, OnlineRows, OnlineVectors};
use covey_features::{completeness, input_lag};
use covey_http::arrow_table::{self, TableFormat};
use covey_proto::convert::packed;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Budget;
use covey_state::catalog::revision::ServiceRef;
use covey_state::{DataType, Timestamp, Value};
use futures::future::BoxFuture;
use prost::Message as _;
use prost::encoding::{self, WireType, encode_key, encode_varint, encoded_len_varint, key_len};

/// The field numbers in `GetOnlineFeaturesReply`.
const READ_POINT_FIELD: u32 = 3;
const PACKED_FIELD: u32 = 4;
/// The field numbers in `PackedFeature`.
const NAME_FIELD: u32 = 1;
const LIST_FIELD: u32 = 2;
const STATUSES_FIELD: u32 = 4;
/// The field numbers in `Value`, and of the values in both lists.
const INT64_LIST_FIELD: u32 = 12;
const FLOAT64_LIST_FIELD: u32 = 13;
const VALUES_FIELD: u32 = 1;

/// The usual size of the keys and lengths of a packed feature, and of a read point.
const FEATURE_OVERHEAD_BYTES: usize = 16;
const READ_POINT_BYTES: usize = 64;

/// Reads features and returns the encoded response in the requested format, masking PII that the caller may not read.
pub(super) fn read<'a>(
    ctx: &'a Context,
    caller: &'a Caller,
    pii_policy: &'a PiiPolicy,
    request: v1::GetOnlineFeaturesRequest,
) -> BoxFuture<'a, Result<Vec<u8>, Failure>> {
    Box::pin(read_encoded(ctx, caller, pii_policy, request))
}

async fn read_encoded(
    ctx: &Context,
    caller: &Caller,
    pii_policy: &PiiPolicy,
    mut request: v1::GetOnlineFeaturesRequest,
) -> Result<Vec<u8>, Failure> {
    let lag_limit = request.max_input_lag_micros.map(input_lag::limit_from_wire);
    let lag_limit = lag_limit.transpose()?;
    let format = TableFormat::of(request.entities.as_ref());
    let rows =
        crate::conversion::service_rows(ctx, caller, &request.service, request.entities.take()).await?;
    let has_basic_statuses = !request.extended_statuses && !request.as_of_micros.is_empty();
    let read = OnlineRead {
        service: ServiceRef::current(&request.service),
        rows: &rows,
        as_of: request
            .as_of_micros
            .into_iter()
            .map(Timestamp::from_micros)
            .collect(),
        arrivals: Vec::new(),
        consistency: Freshness::from_wire(request.consistency, ctx.groups.cluster_tag()),
        model: None,
    };
    let mut found = online::read_vectors(ctx, caller, read).await?;
    if let Some(limit) = lag_limit {
        let subject = || format!("service `{}`", request.service);
        let views = completeness::views_of(&found.plan);
        input_lag::check(ctx, caller, subject, &views, limit, &mut found.read_point).await?;
    }
    if has_basic_statuses {
        // Released Python clients fail on a status that they do not know.
        let statuses = found.vectors.statuses.iter_mut().flatten();
        for status in statuses.filter(|it| **it == FeatureStatus::IncompleteWindow) {
            *status = FeatureStatus::OutsideMaxAge;
        }
    }
    let hidden = pii_policy.hidden_features(&found.plan);
    Ok(match format {
        TableFormat::Arrow => {
            arrow(&ctx.memory.requests, caller, found.into_rows(), &hidden)?.encode_to_vec()
        }
        TableFormat::Columns if request.packed => lists(found, &hidden),
        TableFormat::Columns => tables(found.into_rows(), &hidden).encode_to_vec(),
    })
}

/// The response as Arrow. A feature has no statuses if every row has a value.
fn arrow(
    budget: &Budget,
    caller: &Caller,
    rows: OnlineRows,
    hidden: &[usize],
) -> Result<v1::GetOnlineFeaturesReply, Failure> {
    let (names, columns) = rows.features.into_parts();
    let sizes = rows.plan.data_types.iter().zip(&columns);
    let sizes = sizes.map(|(data_type, values)| arrow_table::packing_bytes(*data_type, values));
    caller.reserve(budget, arrow_table::PACKING, sizes.sum())?;
    let features = names.into_iter().zip(columns);
    let kinds = rows.plan.data_types.iter().zip(rows.statuses);
    let mut all_statuses = Vec::new();
    let columns =
        features
            .zip(kinds)
            .enumerate()
            .map(|(position, ((name, values), (data_type, statuses)))| {
                let is_hidden = hidden.contains(&position);
                let statuses = if is_hidden {
                    vec![v1::FeatureStatus::Masked.into(); values.len()]
                } else {
                    sparse_statuses(&statuses)
                };
                all_statuses.push(v1::FeatureStatuses { statuses });
                (name, (!is_hidden).then_some(*data_type), values)
            });
    Ok(v1::GetOnlineFeaturesReply {
        features: Some(arrow_table::pack(columns)?),
        statuses: all_statuses,
        read_point: Some(rows.read_point.into_wire()),
        packed: Vec::new(),
    })
}

/// The response with a message per value.
fn tables(rows: OnlineRows, hidden: &[usize]) -> v1::GetOnlineFeaturesReply {
    let list = |statuses: Vec<FeatureStatus>| v1::FeatureStatuses {
        statuses: encode_statuses(&statuses),
    };
    let mut features = rows.features.into_wire();
    let mut statuses: Vec<v1::FeatureStatuses> = rows.statuses.into_iter().map(list).collect();
    for position in hidden {
        features.columns[*position].values.fill(v1::Value::default());
        statuses[*position]
            .statuses
            .fill(v1::FeatureStatus::Masked.into());
    }
    v1::GetOnlineFeaturesReply {
        features: Some(features),
        statuses,
        read_point: Some(rows.read_point.into_wire()),
        packed: Vec::new(),
    }
}

/// The encoded response with a list per feature.
fn lists(found: OnlineVectors, hidden: &[usize]) -> Vec<u8> {
    let OnlineVectors {
        mut vectors,
        read_point,
        plan,
    } = found;
    let rows = vectors.columns.first().map_or(0, Vec::len);
    let feature_bytes = |name: &String| name.len() + FEATURE_OVERHEAD_BYTES + size_of::<f64>() * rows;
    let mut reply =
        Vec::with_capacity(READ_POINT_BYTES + plan.names.iter().map(feature_bytes).sum::<usize>());
    encoding::message::encode(READ_POINT_FIELD, &read_point.into_wire(), &mut reply);
    let features = plan.names.iter().zip(&plan.data_types).enumerate();
    for ((position, (name, data_type)), (values, statuses)) in
        features.zip(vectors.columns.iter_mut().zip(&vectors.statuses))
    {
        if hidden.contains(&position) {
            let masked = v1::PackedFeature {
                name: name.clone(),
                statuses: vec![v1::FeatureStatus::Masked.into(); rows],
                ..v1::PackedFeature::default()
            };
            encoding::message::encode(PACKED_FIELD, &masked, &mut reply);
        } else {
            append_feature(
                &mut reply,
                name.as_str(),
                *data_type,
                values,
                sparse_statuses(statuses),
            );
        }
    }
    column_pool::recycle(vectors);
    reply
}

/// Appends a packed feature to an encoded response. Numbers are written directly, because building their message would take
/// longer than reading them. Other values are taken out of `values`.
fn append_feature(
    reply: &mut Vec<u8>,
    name: &str,
    data_type: DataType,
    values: &mut Vec<Value>,
    statuses: Vec<i32>,
) {
    let is_integer = |value: &Value| matches!(value, Value::Int64(_) | Value::Null);
    let (kind, numbers_bytes) = match data_type {
        DataType::Float64 => (FLOAT64_LIST_FIELD, size_of::<f64>() * values.len()),
        DataType::Int64 if values.iter().all(is_integer) => {
            let lengths = values.iter().map(|value| encoded_len_varint(integer_bits(value)));
            (INT64_LIST_FIELD, lengths.sum())
        }
        _ => {
            let feature = packed::feature(name.to_owned(), data_type, std::mem::take(values));
            encoding::message::encode(PACKED_FIELD, &v1::PackedFeature { statuses, ..feature }, reply);
            return;
        }
    };
    let list_bytes = field_bytes(VALUES_FIELD, numbers_bytes);
    let value_bytes = field_bytes(kind, list_bytes);
    let statuses_bytes = encoding::int32::encoded_len_packed(STATUSES_FIELD, &statuses);
    let feature_bytes =
        field_bytes(NAME_FIELD, name.len()) + field_bytes(LIST_FIELD, value_bytes) + statuses_bytes;
    begin_field(reply, PACKED_FIELD, feature_bytes);
    begin_field(reply, NAME_FIELD, name.len());
    reply.extend_from_slice(name.as_bytes());
    begin_field(reply, LIST_FIELD, value_bytes);
    begin_field(reply, kind, list_bytes);
    begin_field(reply, VALUES_FIELD, numbers_bytes);
    for value in values.iter() {
        match kind {
            FLOAT64_LIST_FIELD => reply.extend_from_slice(&value.as_number().unwrap_or(0.0).to_le_bytes()),
            _ => encode_varint(integer_bits(value), reply),
        }
    }
    encoding::int32::encode_packed(STATUSES_FIELD, &statuses, reply);
}

/// An integer as protobuf encodes it; zero for a null.
fn integer_bits(value: &Value) -> u64 {
    match value {
        Value::Int64(number) => number.cast_unsigned(),
        _ => 0,
    }
}

/// The encoded size of a length-delimited field whose content has this size.
fn field_bytes(field: u32, content_bytes: usize) -> usize {
    key_len(field) + encoded_len_varint(content_bytes as u64) + content_bytes
}

/// Appends the key and the length of a length-delimited field.
#[inline]
fn begin_field(reply: &mut Vec<u8>, field: u32, content_bytes: usize) {
    if field < 16 && content_bytes < 128 {
        // Both take one byte.
        reply.extend_from_slice(&[
            ((field as u8) << 3) | WireType::LengthDelimited as u8,
            content_bytes as u8,
        ]);
        return;
    }
    encode_key(field, WireType::LengthDelimited, reply);
    encode_varint(content_bytes as u64, reply);
}

/// Encodes the statuses, or returns none if every row has a value.
fn sparse_statuses(statuses: &[FeatureStatus]) -> Vec<i32> {
    let all_present = statuses.iter().all(|status| *status == FeatureStatus::Present);
    if all_present { Vec::new() } else { encode_statuses(statuses) }
}

fn encode_statuses(statuses: &[FeatureStatus]) -> Vec<i32> {
    let number = |status: &FeatureStatus| match status {
        FeatureStatus::Present => v1::FeatureStatus::Present.into(),
        FeatureStatus::Null => v1::FeatureStatus::Null.into(),
        FeatureStatus::NotFound => v1::FeatureStatus::NotFound.into(),
        FeatureStatus::OutsideMaxAge => v1::FeatureStatus::OutsideMaxAge.into(),
        FeatureStatus::IncompleteHistory => v1::FeatureStatus::IncompleteHistory.into(),
        FeatureStatus::IncompleteWindow => v1::FeatureStatus::IncompleteWindow.into(),
    };
    statuses.iter().map(number).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directly_encoded_features_decode_to_the_generated_message() {
        let columns = [
            (DataType::Float64, [0.1, -0.0, f64::MAX].map(Value::Float64)),
            (DataType::Int64, [-1, 300, i64::MAX].map(Value::Int64)),
            (
                DataType::String,
                ["", "a", "bc"].map(|text| Value::String(text.to_owned())),
            ),
        ];
        for (data_type, examples) in columns {
            // The lengths take one to three bytes.
            for rows in [0, 1, 3, 4, 20, 5_000] {
                let values = examples.iter().cloned().chain([Value::Null]).cycle();
                let mut values: Vec<Value> = values.take(rows).collect();
                let statuses = if rows < 4 { Vec::new() } else { vec![2; rows] };
                let expected = v1::PackedFeature {
                    statuses: statuses.clone(),
                    ..packed::feature("view__f".to_owned(), data_type, values.clone())
                };
                let mut encoded = Vec::new();
                append_feature(&mut encoded, "view__f", data_type, &mut values, statuses);
                let reply = v1::GetOnlineFeaturesReply::decode(encoded.as_slice()).unwrap();
                assert_eq!(reply.packed.len(), 1);
                assert_eq!(
                    reply.packed[0].encode_to_vec(),
                    expected.encode_to_vec(),
                    "{rows} of {data_type}"
                );
            }
        }
    }
}
