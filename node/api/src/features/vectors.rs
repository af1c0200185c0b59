//! Encodes feature vectors as a message per value, a list per feature, or Arrow.

use covey_auth::PiiPolicy;
use covey_features::group::FeatureStatus;
use covey_features::online::OnlineRows;
use covey_http::{arrow_table, masking};
use covey_proto::convert::packed;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use covey_runtime::memory::Budget;

/// The response in the requested format, masking PII that the caller may not read.
pub(super) fn reply(rows: OnlineRows, is_packed: bool, pii_policy: &PiiPolicy) -> v1::GetOnlineFeaturesReply {
    match is_packed {
        true => lists(rows, pii_policy),
        false => masking::online(tables(rows), pii_policy),
    }
}

/// The response as Arrow. A feature has no statuses if every row has a value.
pub(super) fn arrow(
    (budget, caller): (&Budget, &Caller),
    rows: OnlineRows,
    pii_policy: &PiiPolicy,
) -> Result<v1::GetOnlineFeaturesReply, Failure> {
    let (names, columns) = rows.features.into_parts();
    let sizes = rows.plan.data_types.iter().zip(&columns);
    let sizes = sizes.map(|(data_type, values)| arrow_table::packing_bytes(*data_type, values));
    caller.reserve(budget, arrow_table::PACKING, sizes.sum())?;
    let features = names.into_iter().zip(columns);
    let kinds = rows.plan.data_types.iter().zip(rows.statuses);
    let mut all_statuses = Vec::new();
    let columns = features
        .zip(kinds)
        .map(|((name, values), (data_type, statuses))| {
            let is_hidden = pii_policy.hides(&name);
            let statuses = match is_hidden {
                true => vec![v1::FeatureStatus::Masked.into(); values.len()],
                false => sparse_statuses(&statuses),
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

fn tables(rows: OnlineRows) -> v1::GetOnlineFeaturesReply {
    let list = |statuses: Vec<FeatureStatus>| v1::FeatureStatuses {
        statuses: encode_statuses(&statuses),
    };
    v1::GetOnlineFeaturesReply {
        features: Some(rows.features.into_wire()),
        statuses: rows.statuses.into_iter().map(list).collect(),
        read_point: Some(rows.read_point.into_wire()),
        packed: Vec::new(),
    }
}

fn lists(rows: OnlineRows, pii_policy: &PiiPolicy) -> v1::GetOnlineFeaturesReply {
    let (names, columns) = rows.features.into_parts();
    let features = names.into_iter().zip(columns);
    let kinds = rows.plan.data_types.iter().zip(rows.statuses);
    let packed = features
        .zip(kinds)
        .map(|((name, values), (data_type, statuses))| {
            if pii_policy.hides(&name) {
                return v1::PackedFeature {
                    name,
                    statuses: vec![v1::FeatureStatus::Masked.into(); values.len()],
                    ..v1::PackedFeature::default()
                };
            }
            v1::PackedFeature {
                statuses: sparse_statuses(&statuses),
                ..packed::feature(name, *data_type, values)
            }
        });
    v1::GetOnlineFeaturesReply {
        packed: packed.collect(),
        read_point: Some(rows.read_point.into_wire()),
        ..v1::GetOnlineFeaturesReply::default()
    }
}

/// Encodes the statuses, or returns none if every row has a value.
fn sparse_statuses(statuses: &[FeatureStatus]) -> Vec<i32> {
    let all_present = statuses.iter().all(|status| *status == FeatureStatus::Present);
    if all_present {
        Vec::new()
    } else {
        encode_statuses(statuses)
    }
}

fn encode_statuses(statuses: &[FeatureStatus]) -> Vec<i32> {
    let number = |status: &FeatureStatus| match status {
        FeatureStatus::Present => v1::FeatureStatus::Present.into(),
        FeatureStatus::Null => v1::FeatureStatus::Null.into(),
        FeatureStatus::NotFound => v1::FeatureStatus::NotFound.into(),
        FeatureStatus::OutsideMaxAge => v1::FeatureStatus::OutsideMaxAge.into(),
        FeatureStatus::IncompleteHistory => v1::FeatureStatus::IncompleteHistory.into(),
    };
    statuses.iter().map(number).collect()
}
