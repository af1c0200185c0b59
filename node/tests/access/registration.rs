//! Registering a model for a feature service reveals its features and allows reading them for predictions.

use covey_client::v1;
use tonic::Code;

use crate::access::fixture::{client, start_secured, valid_token};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn registering_a_version_requires_read_permission_on_its_feature_service() {
    let (nodes, admin) = start_secured(1).await;
    let grant = v1::Grant {
        actions: vec!["write".to_owned()],
        kinds: vec!["model".to_owned()],
        names: vec!["*".to_owned()],
    };
    let role = v1::Role {
        name: "registrar".to_owned(),
        grants: vec![grant],
        ..v1::Role::default()
    };
    let request = v1::ApplyRoleRequest { role: Some(role) };
    admin.access().apply_role(request).await.unwrap();
    let registrar = client(&nodes, 0, &valid_token(&admin, "registrar", "registrar").await);

    let import = async |service: &str| {
        let request = v1::ImportModelRequest {
            model: "fraud".to_owned(),
            service: service.to_owned(),
            ..v1::ImportModelRequest::default()
        };
        registrar.registry().import_model(request).await.unwrap_err()
    };
    let create = async |service: &str| {
        let spec = v1::VersionSpec {
            service: service.to_owned(),
            ..v1::VersionSpec::default()
        };
        let request = v1::CreateVersionRequest {
            model: "fraud".to_owned(),
            spec: Some(spec),
        };
        registrar.registry().create_version(request).await.unwrap_err()
    };
    for denied in [import("people").await, create("people").await] {
        assert_eq!(denied.code(), Code::PermissionDenied, "{denied}");
        assert!(denied.message().contains("read service/people"), "{denied}");
    }
    for error in [import("").await, create("").await] {
        assert_ne!(error.code(), Code::PermissionDenied, "{error}");
    }
}
