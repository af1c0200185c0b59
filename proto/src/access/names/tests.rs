//! Checks that the table covers the API, and that translation changes names only.

use std::collections::BTreeSet;

use prost::Message as _;

use super::*;
use crate::access::call;
use crate::v1;

/// A string field whose name ends with one of these words may name an object.
const NAME_WORDS: &str = "name names id view views model models service services dataset datasets deployment deployments \
    entity entities pipeline pipelines monitor monitors job jobs experiment experiments source stream object objects subject rule";

/// The fields with such a name that are not translated. Formatted manually.
#[rustfmt::skip]
const EXEMPT: &[&str] = &[
    // Parts of an object.
    "TensorShape.name", "TypedSignature.Field.name",
    "Aggregate.name", "Artifact.name", "ChangeRunRequest.name", "Column.name", "CreateRunRequest.name", "DeploymentOutput.name",
    "DeploymentSignature.Input.name", "GetSourceReply.Part.name", "JoinKey.name", "Label.class_name", "Label.id",
    "ListAlertRulesReply.Raised.id", "ModelReport.ClassQuality.name", "PackedFeature.name", "QualityMetric.name",
    "RequestFeature.name", "Run.id", "Run.name", "RunDataset.name", "RunDataset.source", "SignatureField.name", "TableColumn.name",
    "TextPair.name", "Transformation.name", "UploadArtifactRequest.name",
    // Objects that belong to no project.
    "BackupEnd.cluster_id", "BackupEnd.cluster_name", "BackupFile.name", "BackupSchedule.name", "ClusterStatus.id",
    "ClusterStatus.name", "CreateTokenRequest.name", "GetNodeReply.cluster_id", "GetNodeReply.node_id", "Grant.names",
    "Identity.name", "JoinReply.cluster_id", "JoinReply.node_id", "LogPage.cluster_id", "MeetReply.cluster_id",
    "MeetRequest.cluster_id", "Namespace.name", "Node.id", "PutNamespaceRequest.name", "RemoveBackupScheduleRequest.name",
    "RemoveRoleBindingRequest.name", "RemoveRoleRequest.name", "ReportRecoveryPointRequest.cluster_id", "RevokeTokenRequest.name",
    "Role.name", "RoleBinding.name", "RunBackupScheduleRequest.name", "SetAutoSplitRequest.name", "SetFenceRequest.cluster_id",
    "SplitNamespaceRequest.name", "Token.name", "DeleteProjectRequest.name", "Project.name",
    "LoginIssuer.client_id", "LoginIssuer.name",
    "Regions.names", "RecoveryPlan.cluster_id", "RecoveryPlan.origin_cluster_id",
    // Reports about the whole cluster, which have stored names.
    "ArtifactProblem.name", "AuditRecord.object", "AuditRecord.source", "Cost.name", "GetCostsReply.Idle.object",
    "ListAuditRequest.object", "LostGroup.views", "ReclaimReply.Dropped.view", "Upgrade.Change.name",
    // Requests and errors.
    "AuditRecord.request_id", "PredictRequest.request_id", "RecommendReply.request_id", "RecommendRequest.request_id",
    "RequestError.name",
    // Translated per call, or by the service.
    "AppliedObject.name", "DeleteRequest.name", "DeleteVersionedRequest.name",
    // Tensors, shared memory and the server.
    "inference.CudaSharedMemoryRegisterRequest.name", "inference.CudaSharedMemoryStatusRequest.name",
    "inference.CudaSharedMemoryStatusResponse.RegionStatus.name", "inference.CudaSharedMemoryUnregisterRequest.name",
    "inference.ModelInferRequest.InferInputTensor.name", "inference.ModelInferRequest.InferRequestedOutputTensor.name",
    "inference.ModelInferRequest.id", "inference.ModelInferResponse.InferOutputTensor.name", "inference.ModelInferResponse.id",
    "inference.ModelInput.name", "inference.ModelInstanceGroup.name", "inference.ModelMetadataResponse.TensorMetadata.name",
    "inference.ModelOutput.name", "inference.RepositoryIndexRequest.repository_name", "inference.ServerMetadataResponse.name",
    "inference.SystemSharedMemoryRegisterRequest.name", "inference.SystemSharedMemoryStatusRequest.name",
    "inference.SystemSharedMemoryStatusResponse.RegionStatus.name", "inference.SystemSharedMemoryUnregisterRequest.name",
];

/// A request of project `risk` with stored names.
fn resolved(name: &str, message: &[u8]) -> Result<Vec<u8>, Malformed> {
    let (fields, mut out) = (&call(name).unwrap().request_names, Vec::new());
    fields.resolve(&Scope::new("risk"), message, &mut out, |_, _| {})?;
    Ok(out)
}

#[test]
fn every_field_that_may_name_an_object_is_listed_or_exempt() {
    let messages = Messages::load();
    let mut strings = BTreeSet::new();
    for (name, message) in messages.all() {
        if name.starts_with(".covey.v1.") || name.starts_with(".inference.") {
            let fields = message
                .field
                .iter()
                .filter(|field| field.r#type() == Type::String);
            strings.extend(fields.map(|field| table_key(name, field.name())));
        }
    }
    let listed: BTreeSet<&str> = FORMS.keys().chain(EXEMPT).copied().collect();
    let entries: usize = table::NAMES.iter().map(|(_, fields)| fields.len()).sum();
    assert_eq!(listed.len(), entries + EXEMPT.len(), "a field is listed twice");
    let unknown: Vec<_> = listed.iter().filter(|field| !strings.contains(**field)).collect();
    assert!(unknown.is_empty(), "these are not string fields: {unknown:?}");
    strings.retain(|field| {
        let last = field.rsplit(['.', '_']).next().unwrap();
        NAME_WORDS.split(' ').any(|word| word == last) && !listed.contains(field.as_str())
    });
    assert!(
        strings.is_empty(),
        "add these fields to `names/table.rs`, or exempt them here: {strings:?}"
    );
}

#[test]
fn nested_names_are_resolved_and_other_fields_are_preserved() {
    let request = |[service, own, shared, legacy]: [&str; 4]| {
        let select = |view: &str| v1::ViewSelection {
            view: view.to_owned(),
            features: vec!["amount".to_owned()],
            ..Default::default()
        };
        let service = v1::FeatureService {
            name: service.to_owned(),
            // The length of the message takes another byte once the names have grown.
            description: "x".repeat(50),
            views: vec![select(own), select(shared), select(legacy)],
            ..Default::default()
        };
        let request = v1::ApplyCatalogRequest {
            services: vec![service],
            atomic: true,
            ..Default::default()
        };
        request.encode_to_vec()
    };
    let written = request(["fraud", "cards", "ads.clicks", "default.users"]);
    let stored = request(["risk.fraud", "risk.cards", "ads.clicks", "users"]);
    assert_eq!(resolved("covey.v1.Features/ApplyCatalog", &written), Ok(stored));
}

#[test]
fn every_occurrence_of_a_field_is_resolved_and_a_truncated_one_is_rejected() {
    let request = |name: &str| {
        let name = name.to_owned();
        v1::DeleteRequest { name }.encode_to_vec()
    };
    let twice = [request("a"), vec![0x0a, 0], request("b")].concat();
    let stored = [request("risk.a"), vec![0x0a, 0], request("risk.b")].concat();
    assert_eq!(resolved("covey.v1.Definitions/DeleteView", &twice), Ok(stored));
    assert!(resolved("covey.v1.Definitions/DeleteView", &twice[..2]).is_err());
    let namespace = resolved("covey.v1.Definitions/DeleteNamespace", &twice);
    assert_eq!(namespace, Ok(twice));
    let many = request("a").repeat(NAMES_MAX + 1);
    assert!(resolved("covey.v1.Definitions/DeleteView", &many).is_err());
}

#[test]
fn response_shows_local_names_in_map_keys_and_labels() {
    let version = |[model, job, view]: [&str; 3]| {
        let lineage = v1::Lineage {
            job: job.to_owned(),
            view_versions: [(view.to_owned(), 2)].into(),
            ..Default::default()
        };
        let version = v1::ModelVersion {
            model: model.to_owned(),
            spec: Some(v1::VersionSpec {
                lineage: Some(lineage),
                ..Default::default()
            }),
            ..Default::default()
        };
        version.encode_to_vec()
    };
    let (stored, mut shown) = (version(["risk.fraud", "risk.run.2", "users"]), Vec::new());
    let fields = &call("covey.v1.Registry/GetVersion").unwrap().response_names;
    fields.display(&Scope::new("risk"), &stored, &mut shown).unwrap();
    assert_eq!(shown, version(["fraud", "run.2", "default.users"]));
}

#[test]
fn references_round_trip() {
    let scope = Scope::new("risk");
    for (form, written, stored) in [
        (Form::Vertex, "model/fraud@3", "model/risk.fraud@3"),
        (Form::Vertex, "column/cards.amount", "column/risk.cards.amount"),
        (Form::Vertex, "column/ads.clicks.count", "column/ads.clicks.count"),
        (Form::Vertex, "job/fit.2", "job/risk.fit.2"),
        (Form::Vertex, "namespace/eu", "namespace/eu"),
        (Form::Reference, "column/cards__email", "column/risk.cards__email"),
        (Form::Reference, "Monitor/drift", "Monitor/risk.drift"),
        (Form::Reference, "model/*", "model/*"),
        (Form::Reference, "cluster", "cluster"),
    ] {
        assert_eq!(form.resolve(&scope, written), stored);
        assert_eq!(form.display(&scope, stored), written);
    }
}

#[test]
fn feature_tables_are_never_parsed() {
    let read = call("covey.v1.Features/GetOnlineFeatures").unwrap();
    assert!(read.response_names.is_empty());
    assert!(matches!(read.request_names.0[..], [(_, Content::Name(_))]));
}
