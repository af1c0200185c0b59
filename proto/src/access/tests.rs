//! Checks the permissions that requests require.

use std::collections::BTreeSet;

use covey_state::access::{Method, Principal, Rules, built_in};
use covey_state::governance::graph::Dependent as _;
use covey_state::jobs::job::JobSpec;
use prost::Message as _;

use super::*;
use crate::v1;

fn required_permissions(name: &str, message: &impl prost::Message) -> Vec<String> {
    let call = call(name).expect("the tests name known calls");
    let permissions = call
        .permissions(&message.encode_to_vec())
        .expect("it was just encoded");
    let text = |(action, object): (Action, Object)| format!("{action} {object}");
    permissions.into_iter().map(text).collect()
}

#[test]
fn every_path_resolves_to_a_message_field_or_route_parameter() {
    let messages = Messages::load();
    assert_eq!(rows().count(), calls().count(), "a call has two rows");
    for row in rows() {
        let AccessRequirement::Permissions(permissions) = row.requirement else {
            continue;
        };
        assert!(
            !permissions.is_empty(),
            "{} has an empty permission list",
            row.call
        );
        for path in permissions
            .iter()
            .flat_map(|permission| [permission.name, permission.when])
        {
            let is_route = !row.call.split('/').next().unwrap_or_default().contains('.');
            let resolves = if is_route {
                row.call.contains(&format!("{{{path}}}"))
            } else {
                messages.numbers(row.call, path).is_some()
            };
            assert!(
                path.is_empty() || resolves,
                "{}: `{path}` does not resolve",
                row.call
            );
        }
    }
}

#[test]
fn request_requires_permission_on_named_object_or_on_all_if_unnamed() {
    let predict = |deployment: &str| v1::PredictRequest {
        deployment: deployment.to_owned(),
        raw: true,
        ..v1::PredictRequest::default()
    };
    let name = "covey.v1.Serving/Predict";
    assert_eq!(
        required_permissions(name, &predict("fraud")),
        ["predict deployment/fraud"]
    );
    assert_eq!(required_permissions(name, &predict("")), ["predict deployment/*"]);

    let mut job = v1::SubmitJobRequest {
        id: "j1".to_owned(),
        spec: Some(v1::JobSpec {
            dataset: "set".to_owned(),
            model: "fraud".to_owned(),
            ..v1::JobSpec::default()
        }),
    };
    let with_edges = |job: &v1::SubmitJobRequest| {
        let mut required = required_permissions("covey.v1.Training/SubmitJob", job);
        let edges = JobSpec::try_from(job.spec.clone().unwrap())
            .unwrap()
            .permissions();
        required.extend(edges.iter().map(|(action, object)| format!("{action} {object}")));
        required
    };
    let without_alias = ["write job/j1", "read dataset/set", "write model/fraud"];
    assert_eq!(with_edges(&job), without_alias);
    job.spec.as_mut().unwrap().alias = "champion".to_owned();
    let with_alias: Vec<&str> = without_alias.into_iter().chain(["alter model/fraud"]).collect();
    assert_eq!(with_edges(&job), with_alias);
}

#[test]
fn catalog_requires_permission_on_each_object() {
    let entity = |name: &str, namespace: &str| v1::Entity {
        name: name.to_owned(),
        namespace: namespace.to_owned(),
        ..v1::Entity::default()
    };
    let view = v1::FeatureView {
        name: "payments".to_owned(),
        ..v1::FeatureView::default()
    };
    let catalog = v1::ApplyCatalogRequest {
        entities: vec![entity("card", "eu"), entity("shop", "")],
        views: vec![view],
        services: Vec::new(),
        atomic: false,
        expected_version: None,
    };
    let expected = [
        "write namespace/eu",
        "alter entity/card",
        "alter entity/shop",
        "alter view/payments",
    ];
    assert_eq!(
        required_permissions("covey.v1.Features/ApplyCatalog", &catalog),
        expected
    );
}

#[test]
fn duplicate_field_requires_permission_on_both_values() {
    let request = |name: &str| v1::ListDeploymentsRequest {
        name: name.to_owned(),
    };
    // The decoder takes the last one.
    let twice = [
        request("mine").encode_to_vec(),
        request("theirs").encode_to_vec(),
        vec![0x0a, 0],
    ]
    .concat();
    let decoded = v1::ListDeploymentsRequest::decode(&twice[..]).unwrap();
    assert_eq!(decoded.name, "");
    let call = call("covey.v1.Serving/ListDeployments").unwrap();
    let objects: Vec<String> = call
        .permissions(&twice)
        .unwrap()
        .into_iter()
        .map(|(_, object)| object.to_string())
        .collect();
    assert_eq!(objects, ["deployment/*", "deployment/mine", "deployment/theirs"]);
    assert!(
        call.permissions(&twice[..3]).is_err(),
        "the message is truncated mid-field"
    );
}

#[test]
fn a_route_takes_the_name_from_its_parameter() {
    let permissions = |route: &str, value: &'static str| {
        let call = call(route).expect("the tests name known routes");
        let permissions = call.route_permissions(None, |_| Some(value));
        permissions
            .iter()
            .map(|(action, object)| format!("{action} {object}"))
            .collect::<Vec<_>>()
    };
    let versioned = "v2/models/{model}/versions/{version}/infer";
    assert_eq!(permissions(versioned, "fraud"), ["predict deployment/fraud"]);
    assert_eq!(
        permissions("v1/models/{call}", "fraud:predict"),
        ["predict deployment/fraud"]
    );
    assert!(call("covey.v1.Features/MadeUp").is_none());
}

#[test]
fn unnamed_object_is_confined_to_the_project_only_where_the_effect_is() {
    let risk = Scope::new("risk");
    let first = |name: &str, kind| {
        let permissions = call(name).unwrap().permissions_in(Some(&risk), &[]).unwrap();
        let mut objects = permissions.into_iter().map(|(_, object)| object);
        objects.find(|object| object.kind == kind).unwrap().to_string()
    };
    assert_eq!(
        first("covey.v1.Features/EraseEntities", ObjectKind::View),
        "view/risk.*"
    );
    for name in ["covey.v1.Cluster/BackupGroup", "covey.v1.Features/Push"] {
        assert_eq!(first(name, ObjectKind::View), "view/*", "{name}");
    }
    let infer = call("v1/models/{call}").unwrap();
    let permissions = infer.route_permissions(Some(&risk), |_| Some("fraud:predict"));
    assert_eq!(permissions[0].1.to_string(), "deployment/risk.fraud");
}

#[test]
fn list_is_left_to_the_service_unless_it_names_an_object_or_nothing_is_visible() {
    let enforced = |name: &str, holds_some: bool| {
        let call = call("covey.v1.Serving/ListDeployments").unwrap();
        let name = name.to_owned();
        let permissions = call.permissions(&v1::ListDeploymentsRequest { name }.encode_to_vec());
        call.enforced(&permissions.unwrap(), |_, _| holds_some).len()
    };
    assert_eq!(
        [enforced("", true), enforced("", false), enforced("fraud", true)],
        [0, 1, 1]
    );
}

#[test]
fn no_permission_is_both_enforced_and_left_to_the_service() {
    for (name, call) in calls() {
        let declared = call.declared_permissions();
        for deferred in declared
            .iter()
            .filter(|it| matches!(it.extent, Extent::Some | Extent::ByService))
        {
            let is_same = |it: &&RequiredPermission| (it.action, it.kind) == (deferred.action, deferred.kind);
            let same = declared.iter().filter(is_same).filter(|it| !it.is_for_each());
            assert_eq!(same.count(), 1, "{name}");
        }
    }
}

#[test]
fn route_permissions_can_differ_by_method() {
    let needed = |name: &str| call(name).map(|call| format!("{:?}", call.route_permissions(None, |_| None)));
    let route = "api/2.0/mlflow-artifacts/artifacts/{*path}";
    let [get, put, other] = ["GET ", "PUT ", ""].map(|method| needed(&format!("{method}{route}")).unwrap());
    assert!(get.contains("Read") && put.contains("Write") && other.contains("Alter"));
    assert!(
        needed(&format!("DELETE {route}")).is_none(),
        "DELETE falls back to the row without a method"
    );
}

#[test]
fn built_in_roles_allow_the_intended_calls() {
    let rules = Rules::new([], []);
    // A prediction records its events only if the name ends with that field.
    let allows = |role: &str, name: &str| {
        let (name, records) = name
            .strip_suffix(" record")
            .map_or((name, false), |name| (name, true));
        let principal = Principal {
            name: "t".to_owned(),
            method: Method::Token,
            groups: BTreeSet::new(),
            role: Some(role.to_owned()),
            project: None,
        };
        match call(name).expect("the tests name known calls").requirement {
            AccessRequirement::Public | AccessRequirement::Authenticated => true,
            AccessRequirement::Permissions(permissions) => permissions.iter().all(|permission| {
                let decision = rules.decide(&principal, permission.action, &Object::all(permission.kind));
                decision.is_allowed() || (permission.when == "record" && !records)
            }),
        }
    };
    assert!(rows().all(|row| allows("admin", row.call)));
    for (name, roles) in [
        ("covey.v1.Serving/Predict", "admin engineer scientist service"),
        ("covey.v1.Serving/Predict record", "admin engineer"),
        ("covey.v1.Serving/Recommend", "admin engineer scientist service"),
        (
            "covey.v1.Features/GetOnlineFeatures",
            "admin engineer scientist service",
        ),
        ("covey.v1.Features/Push", "admin engineer"),
        ("covey.v1.Features/BuildDataset", "admin engineer scientist"),
        ("covey.v1.Training/SubmitJob", "admin"),
        ("covey.v1.Training/GetJobLog", "admin engineer"),
        ("covey.v1.Registry/ExportOutput", "admin"),
        ("covey.v1.Registry/SetAlias", "admin engineer"),
        ("covey.v1.Cluster/SetNodeState", "admin operator"),
        ("covey.v1.Cluster/Join", "admin operator node"),
        ("covey.v1.Access/CreateToken", "admin"),
        ("covey.v1.Audit/ListAudit", "admin auditor"),
        (
            "covey.v1.Monitoring/ListDrift",
            "admin operator engineer scientist service viewer auditor eraser",
        ),
    ] {
        let names = built_in().iter().map(|role| role.name.as_str());
        let allowed: Vec<&str> = names.filter(|role| allows(role, name)).collect();
        assert_eq!(allowed.join(" "), roles, "{name}");
    }
}
