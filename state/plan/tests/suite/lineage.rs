//! Column lineage: which PII columns a name comes from, depending on its owner, and what remains of that after changes and deletions.

use std::collections::BTreeMap;

use covey_state::catalog::revision::ServiceRevision;
use covey_state::catalog::transformation::{Expression, Transformation};
use covey_state::catalog::{FeatureService, InstalledView, ViewSelection};
use covey_state::governance::lifecycle::{Deletion, LifecycleCommand};
use covey_state::governance::lineage::{Catalog, Owner, Provenance};
use covey_state::registry::{TrainingLineage, VersionSpec};
use covey_state::serving::deployment::{Deployment, DeploymentRecord};
use covey_state::serving::outputs::logged_name;
use covey_state::{ClusterVersion, Command, Key, Record};

use super::samples;
use super::world::TestGroup;

const NONE: [&str; 0] = [];

/// A copy of the records that traces read.
#[derive(Default)]
struct Records {
    views: BTreeMap<String, InstalledView>,
    deleted_views: Vec<InstalledView>,
    key_parts: BTreeMap<String, Vec<String>>,
    services: BTreeMap<String, FeatureService>,
    revisions: BTreeMap<String, BTreeMap<u64, ServiceRevision>>,
    deployments: BTreeMap<String, DeploymentRecord>,
    derived: BTreeMap<String, Vec<String>>,
}

impl Records {
    fn of(group: &TestGroup) -> Self {
        let mut all = Self::default();
        for (key, record) in group.map.entries() {
            match (key.clone(), record.clone()) {
                (Key::View(name), Record::View(it)) => drop(all.views.insert(name, *it)),
                (Key::DeletedView(_), Record::View(it)) => all.deleted_views.push(*it),
                (Key::Service(name), Record::Service(it)) => drop(all.services.insert(name, it)),
                (Key::Deployment(name), Record::Deployment(it)) => drop(all.deployments.insert(name, *it)),
                (Key::Revision(name, number), Record::Revision(it)) => {
                    all.revisions.entry(name).or_default().insert(number, *it);
                }
                (Key::Derived(name, input), _) => all.derived.entry(name).or_default().push(input),
                _ => {}
            }
        }
        all
    }

    fn catalog(&self) -> Catalog<'_> {
        Catalog {
            views: &self.views,
            deleted_views: &self.deleted_views,
            services: &self.services,
            revisions: &self.revisions,
            deployments: &self.deployments,
            derived: &self.derived,
            key_parts: &self.key_parts,
        }
    }

    fn sources(&self, owner: Owner<'_>, column: &str) -> Vec<String> {
        let found = self.catalog().pii_sources(owner, column);
        found.iter().map(ToString::to_string).collect()
    }
}

/// The sample catalog, with these columns of `payments` marked.
fn marked(columns: &[&str]) -> TestGroup {
    let mut group = TestGroup::after(samples::catalog());
    let mut view = samples::payments();
    for column in &mut view.columns {
        column.pii = columns.contains(&column.name.as_str());
    }
    group.execute(Command::PutView(view)).unwrap();
    group
}

/// The sample service under another name, with each transformation a copy of its input.
fn service(name: &str, copies: &[(&str, &str)]) -> FeatureService {
    let copy = |(name, input): &(&str, &str)| Transformation {
        name: (*name).to_owned(),
        text: (*input).to_owned(),
        expression: Expression::Feature((*input).to_owned()),
        is_rounded: false,
    };
    FeatureService {
        name: name.to_owned(),
        transformations: copies.iter().map(copy).collect(),
        ..samples::service()
    }
}

/// Applies a service, and returns the provenance of a version that is pinned to it.
fn pinned(group: &mut TestGroup, service: &FeatureService) -> Provenance {
    group.execute(Command::PutService(service.clone())).unwrap();
    let pin = Command::Lifecycle(LifecycleCommand::Pin(service.name.clone()));
    group.execute(pin).unwrap();
    let newest = Records::of(group).revisions[&service.name].keys().max().copied();
    let spec = VersionSpec {
        service: Some(service.name.clone()),
        service_revision: newest,
        ..samples::version()
    };
    Provenance::of_version("fraud", &spec)
}

fn delete(group: &mut TestGroup, object: Deletion) {
    group
        .execute(Command::Lifecycle(LifecycleCommand::Delete(object)))
        .unwrap();
}

#[test]
fn a_transformation_has_the_sources_of_its_own_service_and_revision() {
    let mut group = marked(&["amount"]);
    let first = pinned(
        &mut group,
        &service("one", &[("half", "payments__amount"), ("x", "half")]),
    );
    let second = pinned(&mut group, &service("one", &[("x", "basket")]));
    let other = pinned(&mut group, &service("other", &[("x", "basket")]));
    let records = Records::of(&group);
    let output = logged_name("decision", &["x".to_owned()]);
    for column in ["x", "x[3]", output.as_str(), "payments__amount_mean_1d"] {
        assert_eq!(
            records.sources(Owner::Stored(&first), column),
            ["payments__amount"],
            "{column}"
        );
    }
    assert_eq!(records.sources(Owner::Stored(&second), "x"), NONE);
    assert_eq!(records.sources(Owner::Stored(&other), "x"), NONE);
    assert_eq!(
        records.sources(Owner::Service(&records.services["one"]), "x"),
        NONE
    );
    let any = second.with_all_revisions();
    assert_eq!(records.sources(Owner::Stored(&any), "x"), ["payments__amount"]);
}

#[test]
fn objects_without_a_revision_are_also_matched_by_name() {
    let mut group = marked(&["amount"]);
    pinned(&mut group, &service("one", &[("x", "payments__amount")]));
    pinned(&mut group, &service("fraud", &[("x", "basket")]));
    let records = Records::of(&group);
    for provenance in [
        Provenance::of_version("fraud", &samples::version()),
        Provenance::unknown(),
    ] {
        assert_eq!(
            records.sources(Owner::Stored(&provenance), "x"),
            ["payments__amount"]
        );
    }
}

#[test]
fn the_same_feature_name_comes_from_the_view_that_the_service_selects() {
    let mut records = Records::of(&marked(&[]));
    let mut theirs = Records::of(&marked(&["amount"])).views["payments"].clone();
    theirs.definition.name = "risk.payments".to_owned();
    records.views.insert("risk.payments".to_owned(), theirs);
    let shared = FeatureService {
        views: vec![ViewSelection {
            view: "risk.payments".to_owned(),
            role: Some("buyer".to_owned()),
            ..ViewSelection::default()
        }],
        ..samples::service()
    };
    let expected = ["risk.payments__amount"];
    assert_eq!(
        records.sources(Owner::Service(&shared), "buyer__payments__amount"),
        expected
    );
    assert_eq!(
        records.sources(Owner::Service(&samples::service()), "payments__amount"),
        NONE
    );
    let raw = |model: &str| {
        records.sources(
            Owner::Stored(&Provenance::in_project_of(model)),
            "payments__amount",
        )
    };
    assert_eq!(raw("risk.fraud"), expected);
    assert_eq!(raw("fraud"), NONE);
    assert_eq!(
        records.sources(Owner::Stored(&Provenance::unknown()), "payments__amount"),
        expected
    );
}

#[test]
fn a_request_feature_has_the_mark_of_its_spine_column_except_in_responses() {
    let mut group = marked(&["country", "present"]);
    let mut declared = service("fraud", &[("x", "country")]);
    declared.request[0].name = "country".to_owned();
    let uploaded = pinned(&mut group, &declared);
    let records = Records::of(&group);
    let spec = samples::dataset().spec;
    let built = Provenance::of_dataset(&spec, Some(1));
    for column in ["country", "x"] {
        assert_eq!(
            records.sources(Owner::Stored(&built), column),
            ["payments__country"]
        );
        assert_eq!(records.sources(Owner::Response(&built), column), NONE);
        assert_eq!(records.sources(Owner::Stored(&uploaded), column), NONE);
    }
    let owner = Owner::Dataset(&spec, &built);
    assert_eq!(records.sources(owner, "present"), ["payments__present"]);
    assert_eq!(records.sources(owner, "payments__amount"), NONE);
}

#[test]
fn a_marked_request_feature_needs_version_3_and_outlives_its_declaration() {
    let mut declared = samples::service();
    declared.request[0].pii = true;
    let old = TestGroup::at_version(ClusterVersion::V2, []);
    let check = |service| old.request(Command::PutService(service)).check_version();
    assert!(check(declared.clone()).is_err());
    assert!(check(samples::service()).is_ok());

    let mut group = marked(&[]);
    assert!(!Records::of(&group).catalog().has_pii());
    let logged = pinned(&mut group, &declared);
    declared.request.clear();
    for (next, expected) in [(declared, vec!["fraud__basket"]), (samples::service(), vec![])] {
        group.execute(Command::PutService(next)).unwrap();
        let records = Records::of(&group);
        assert!(records.catalog().has_pii());
        assert_eq!(records.sources(Owner::Stored(&logged), "basket"), expected);
    }
}

#[test]
fn features_of_a_deleted_view_stay_masked_without_their_revision() {
    let mut group = marked(&["amount"]);
    let logged = pinned(&mut group, &service("fraud", &[("x", "payments__amount")]));
    let remove = Command::Remove(covey_state::catalog::Removable::Service, "fraud".to_owned());
    group.execute(remove).unwrap();
    delete(&mut group, Deletion::View("payments".to_owned()));
    let records = Records::of(&group);
    assert!(records.revisions.is_empty());
    for column in ["x", "payments__amount"] {
        assert_eq!(
            records.sources(Owner::Stored(&logged), column),
            ["payments__amount"]
        );
    }
}

#[test]
fn a_log_keeps_the_lineage_of_former_and_deleted_models() {
    let mut group = marked(&["present"]);
    let mut spec = samples::version();
    let dataset = samples::dataset();
    let training = TrainingLineage::new(&dataset, Provenance::of_dataset(&dataset.spec, Some(1)), &spec);
    spec.lineage.training = Some(Box::new(training));
    let model = "fraud".to_owned();
    let next = Deployment {
        model: "next".to_owned(),
        ..samples::deployment(1)
    };
    for command in [
        samples::create_model(),
        Command::CreateVersion {
            model: model.clone(),
            spec,
        },
        Command::PutDeployment(samples::deployment(1)),
        Command::PutDeployment(next),
    ] {
        group.execute(command).unwrap();
    }
    delete(&mut group, Deletion::Model(model.clone(), None));
    let records = Records::of(&group);
    let (_, models) = records.catalog().deployment("fraud-live");
    assert_eq!(Vec::from_iter(models), ["fraud", "next"]);
    let kept = Provenance::try_from(group.get(&Key::DeletedVersions(model)).unwrap()).unwrap();
    let labels = records.catalog().label_sources(&kept);
    assert_eq!(labels.first().unwrap().to_string(), "payments__present");
}

#[test]
fn former_models_are_not_recorded_before_version_3() {
    let next = Deployment {
        model: "next".to_owned(),
        ..samples::deployment(1)
    };
    let deployments = [samples::deployment(1), next].map(Command::PutDeployment);
    let group = TestGroup::at_version(
        ClusterVersion::V2,
        samples::catalog().into_iter().chain(deployments),
    );
    assert!(Records::of(&group).derived.is_empty());
}
