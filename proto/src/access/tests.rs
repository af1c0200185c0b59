//! Checks that RPCs and permission table rows match one to one.

use std::collections::BTreeSet;

use covey_state::access::{Method, Principal, Rules, built_in};
use prost::Message as _;

use super::*;
use crate::{SERVICES, v1};

fn needed(name: &str, message: &impl prost::Message) -> Vec<String> {
    let call = call(name).expect("the tests name known calls");
    let rights = call
        .rights(&message.encode_to_vec())
        .expect("it was just encoded");
    let text = |(action, object): (Action, Object)| format!("{action} {object}");
    rights.into_iter().map(text).collect()
}

#[test]
fn every_call_of_every_public_service_has_one_row_and_no_row_is_for_another() {
    let messages = Messages::described();
    let service = |call: &str| call.split('/').next().unwrap_or_default().to_owned();
    let is_public = |call: &&String| SERVICES.contains(&service(call).as_str());
    let calls: BTreeSet<&str> = messages.calls().filter(is_public).map(String::as_str).collect();
    let ours = |call: &&str| ["covey.", "inference."].iter().any(|ours| call.starts_with(ours));
    let rows: Vec<&str> = rows().map(|row| row.call).collect();
    let distinct: BTreeSet<&str> = rows.iter().copied().collect();
    assert_eq!(rows.len(), distinct.len(), "a call has two rows");
    let without: Vec<_> = calls.difference(&distinct).collect();
    assert!(
        without.is_empty(),
        "add the permissions for these calls to `table.rs`: {without:?}"
    );
    let unknown: Vec<_> = distinct
        .iter()
        .filter(|call| ours(call) && !calls.contains(*call))
        .collect();
    assert!(unknown.is_empty(), "these calls do not exist: {unknown:?}");
}

#[test]
fn every_path_leads_to_a_field_of_its_message_or_a_parameter_of_its_route() {
    let messages = Messages::described();
    for row in rows() {
        let Needs::Rights(rights) = row.needs else {
            continue;
        };
        assert!(!rights.is_empty(), "{} has an empty permission list", row.call);
        for path in rights.iter().flat_map(|right| [right.name, right.when]) {
            let is_route = !row.call.split('/').next().unwrap_or_default().contains('.');
            let leads = match is_route {
                true => row.call.contains(&format!("{{{path}}}")),
                false => messages.numbers(row.call, path).is_some(),
            };
            assert!(path.is_empty() || leads, "{}: `{path}` does not resolve", row.call);
        }
    }
}

#[test]
fn a_request_needs_the_right_to_what_it_names_and_to_all_if_it_names_nothing() {
    let predict = |deployment: &str| v1::PredictRequest {
        deployment: deployment.to_owned(),
        raw: true,
        ..v1::PredictRequest::default()
    };
    let name = "covey.v1.Serving/Predict";
    assert_eq!(needed(name, &predict("fraud")), ["predict deployment/fraud"]);
    assert_eq!(needed(name, &predict("")), ["predict deployment/*"]);

    let mut job = v1::SubmitJobRequest {
        id: "j1".to_owned(),
        spec: Some(v1::JobSpec {
            dataset: "set".to_owned(),
            model: "fraud".to_owned(),
            ..v1::JobSpec::default()
        }),
    };
    let name = "covey.v1.Training/SubmitJob";
    let without_alias = ["write job/j1", "read dataset/set", "write model/fraud"];
    assert_eq!(needed(name, &job), without_alias);
    job.spec.as_mut().unwrap().alias = "champion".to_owned();
    let with_alias: Vec<&str> = without_alias.into_iter().chain(["alter model/fraud"]).collect();
    assert_eq!(needed(name, &job), with_alias);
}

#[test]
fn a_catalog_needs_the_right_to_each_of_its_objects() {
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
    };
    let wanted = [
        "write namespace/eu",
        "alter entity/card",
        "alter entity/shop",
        "alter view/payments",
    ];
    assert_eq!(needed("covey.v1.Features/ApplyCatalog", &catalog), wanted);
}

#[test]
fn a_field_that_is_there_twice_needs_the_right_to_both_of_its_values() {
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
        .rights(&twice)
        .unwrap()
        .into_iter()
        .map(|(_, object)| object.to_string())
        .collect();
    assert_eq!(objects, ["deployment/*", "deployment/mine", "deployment/theirs"]);
    assert!(call.rights(&twice[..3]).is_err(), "the message is truncated mid-field");
}

#[test]
fn a_route_takes_the_name_from_its_parameter() {
    let rights = |route: &str, value: &'static str| {
        let call = call(route).expect("the tests name known routes");
        let rights = call.rights_of_route(|_| Some(value));
        rights
            .iter()
            .map(|(action, object)| format!("{action} {object}"))
            .collect::<Vec<_>>()
    };
    let versioned = "v2/models/{model}/versions/{version}/infer";
    assert_eq!(rights(versioned, "fraud"), ["predict deployment/fraud"]);
    assert_eq!(
        rights("v1/models/{call}", "fraud:predict"),
        ["predict deployment/fraud"]
    );
    assert!(call("covey.v1.Features/MadeUp").is_none());
}

#[test]
fn a_route_may_need_another_right_for_one_method_than_for_the_rest() {
    let needed = |name: &str| call(name).map(|call| format!("{:?}", call.rights_of_route(|_| None)));
    let route = "api/2.0/mlflow-artifacts/artifacts/{*path}";
    let [get, put, other] = ["GET ", "PUT ", ""].map(|verb| needed(&format!("{verb}{route}")).unwrap());
    assert!(get.contains("Read") && put.contains("Write") && other.contains("Alter"));
    assert!(
        needed(&format!("DELETE {route}")).is_none(),
        "DELETE falls back to the row without a method"
    );
}

#[test]
fn the_built_in_roles_open_the_calls_that_they_are_for() {
    let rules = Rules::new([], []);
    let opens = |role: &str, name: &str| {
        let who = Principal {
            name: "t".to_owned(),
            method: Method::Token,
            groups: BTreeSet::new(),
            role: Some(role.to_owned()),
        };
        match call(name).expect("the tests name known calls").needs {
            Needs::Nothing | Needs::Identity => true,
            Needs::Rights(rights) => rights.iter().all(|right| {
                rules
                    .decide(&who, right.action, &Object::all(right.kind))
                    .is_allowed()
            }),
        }
    };
    assert!(rows().all(|row| opens("admin", row.call)));
    for (name, roles) in [
        ("covey.v1.Serving/Predict", "admin engineer scientist service"),
        (
            "covey.v1.Features/GetOnlineFeatures",
            "admin engineer scientist service",
        ),
        ("covey.v1.Features/Push", "admin engineer"),
        ("covey.v1.Features/BuildDataset", "admin engineer scientist"),
        ("covey.v1.Training/SubmitJob", "admin"),
        ("covey.v1.Training/GetJobLog", "admin engineer"),
        ("covey.v1.Registry/SetAlias", "admin engineer"),
        ("covey.v1.Cluster/SetNodeState", "admin operator"),
        ("covey.v1.Cluster/Join", "admin operator node"),
        ("covey.v1.Access/CreateToken", "admin"),
        ("covey.v1.Audit/ListAudit", "admin"),
        (
            "covey.v1.Monitoring/ListDrift",
            "admin operator engineer scientist service viewer",
        ),
    ] {
        let names = built_in().iter().map(|role| role.name.as_str());
        let opened: Vec<&str> = names.filter(|role| opens(role, name)).collect();
        assert_eq!(opened.join(" "), roles, "{name}");
    }
}
