//! Checks that translation changes names only.

use prost::Message as _;

use super::*;
use crate::access::call;
use crate::v1;

/// A request of project `risk` with stored names.
fn resolved(name: &str, message: &[u8]) -> Result<Vec<u8>, Malformed> {
    let fields = &call(name).unwrap().request_names;
    let mut out = Vec::new();
    fields.resolve(&Scope::new("risk"), message, &mut out, |_, _| {})?;
    Ok(out)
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
    let stored = version(["risk.fraud", "risk.run.2", "users"]);
    let mut shown = Vec::new();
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
