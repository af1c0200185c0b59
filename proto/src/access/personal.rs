//! The calls whose responses can contain values, and how each protects stored PII from unauthorized callers.

/// How PII columns are handled in a call's response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Personal {
    /// The node omits values that the caller may not see.
    Masked,
    /// The values come from the given source instead of stored rows.
    Elsewhere(&'static str),
}

use Personal::{Elsewhere, Masked};

const DECLARED: Personal = Elsewhere("user-supplied definitions");
const GIVEN: Personal = Elsewhere("user-uploaded files");
const OWNED: Personal = Elsewhere("a file, for callers that may read its owner and the PII columns in it");
const WHOLE: Personal = Elsewhere("entire groups, for callers that may read all of their data");

/// Every call whose response contains values, files or feature statistics.
pub const ANSWERS: &[(&str, Personal)] = &[
    (
        "covey.v1.Access/ClaimCertificate",
        Elsewhere("a sealed certificate"),
    ),
    ("covey.v1.Cluster/BackupGroup", WHOLE),
    ("covey.v1.Cluster/ReadLog", WHOLE),
    ("covey.v1.Features/GetCatalog", DECLARED),
    ("covey.v1.Features/GetOnlineFeatures", Masked),
    ("covey.v1.Features/ListDeadLetters", Masked),
    ("covey.v1.Features/ProfileView", Masked),
    ("covey.v1.Features/FindNearest", Masked),
    ("covey.v1.Features/ReadRows", Masked),
    ("arrow.flight.protocol.FlightService/ListFlights", DECLARED),
    ("arrow.flight.protocol.FlightService/GetFlightInfo", DECLARED),
    ("arrow.flight.protocol.FlightService/GetSchema", DECLARED),
    ("arrow.flight.protocol.FlightService/DoGet", Masked),
    (
        "arrow.flight.protocol.FlightService/DoPut",
        Elsewhere("the rows that the caller has sent"),
    ),
    ("covey.v1.Features/BuildDataset", Masked),
    ("covey.v1.Features/ListDatasets", Masked),
    ("covey.v1.Registry/CreateVersion", GIVEN),
    ("covey.v1.Registry/ImportModel", GIVEN),
    ("covey.v1.Registry/GetVersion", Masked),
    ("covey.v1.Registry/GetReport", Masked),
    ("covey.v1.Registry/ListVersions", Masked),
    ("covey.v1.Registry/UploadArtifact", GIVEN),
    ("covey.v1.Registry/DownloadArtifact", OWNED),
    ("covey.v1.Training/SubmitJob", Masked),
    ("covey.v1.Training/GetJob", Masked),
    ("covey.v1.Training/WatchJob", Masked),
    ("covey.v1.Training/ListJobs", Masked),
    ("covey.v1.Training/CancelJob", Masked),
    ("covey.v1.Serving/ApplyDeployment", DECLARED),
    ("covey.v1.Serving/ListDeployments", DECLARED),
    ("covey.v1.Serving/Predict", Masked),
    ("covey.v1.Monitoring/ListDrift", Masked),
    ("covey.v1.Monitoring/ExportPredictions", Masked),
    ("covey.v1.Tracking/GetRunFile", GIVEN),
    (
        "inference.GRPCInferenceService/ModelInfer",
        Elsewhere("model predictions"),
    ),
    (
        "inference.GRPCInferenceService/ModelStreamInfer",
        Elsewhere("model predictions"),
    ),
];

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use prost::Message as _;
    use prost_types::field_descriptor_proto::Type;
    use prost_types::{DescriptorProto, FileDescriptorSet};

    use super::*;
    use crate::access::fields::collect;
    use crate::{FILE_DESCRIPTOR_SET, SERVICES};

    /// Messages that hold values, name files, or describe a feature.
    const TELLING: [&str; 5] = [
        ".covey.v1.Value",
        ".covey.v1.Artifact",
        ".covey.v1.FeatureScore",
        ".covey.v1.Explanations",
        ".covey.v1.ModelReport.Slice",
    ];

    /// Whether a message holds any of them, or bytes.
    fn tells(name: &str, messages: &BTreeMap<String, DescriptorProto>, seen: &mut BTreeSet<String>) -> bool {
        if TELLING.contains(&name) {
            return true;
        }
        let is_new = seen.insert(name.to_owned());
        let fields = messages.get(name).filter(|_| is_new);
        fields
            .into_iter()
            .flat_map(|message| &message.field)
            .any(|field| {
                field.r#type() == Type::Bytes
                    || field.r#type() == Type::Message && tells(field.type_name(), messages, seen)
            })
    }

    #[test]
    fn every_call_that_can_tell_of_values_says_what_becomes_of_personal_data() {
        let set = FileDescriptorSet::decode(FILE_DESCRIPTOR_SET).unwrap();
        let mut messages = BTreeMap::new();
        for file in &set.file {
            collect(
                &format!(".{}", file.package()),
                file.message_type.clone(),
                &mut messages,
            );
        }
        let mut found = BTreeSet::new();
        for file in &set.file {
            for service in &file.service {
                let name = format!("{}.{}", file.package(), service.name());
                let methods = service.method.iter();
                let telling = methods.filter(|method| {
                    SERVICES.contains(&name.as_str())
                        && tells(method.output_type(), &messages, &mut BTreeSet::new())
                });
                found.extend(telling.map(|method| format!("{name}/{}", method.name())));
            }
        }
        let listed: BTreeSet<String> = ANSWERS.iter().map(|(call, _)| (*call).to_owned()).collect();
        assert_eq!(listed.len(), ANSWERS.len(), "a call is listed twice");
        let missing: Vec<_> = found.difference(&listed).collect();
        assert!(
            missing.is_empty(),
            "mask personal data in the responses of these calls, and list them in `pii.rs`: {missing:?}"
        );
        let other: Vec<_> = listed.difference(&found).collect();
        assert!(other.is_empty(), "these calls expose no values: {other:?}");
    }
}
