//! Registering a model for a feature service reveals its features and allows reading them for predictions.

use covey_client::v1;
use tonic::Code;

use crate::access::world::{client, good_token, guarded};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn nobody_registers_a_version_with_features_that_it_may_not_read() {
    let (nodes, admin) = guarded(1).await;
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
    let registrar = client(&nodes, 0, &good_token(&admin, "registrar", "registrar").await);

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
    for refused in [import("people").await, create("people").await] {
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
        assert!(refused.message().contains("read service/people"), "{refused}");
    }
    for wrong in [import("").await, create("").await] {
        assert_ne!(wrong.code(), Code::PermissionDenied, "{wrong}");
    }
}
