//! What a role allows when it is held in a project, and when it is held cluster-wide.

use covey_state::access::{
    AccessCommand, AccessSettings, Action, Grant, Method, Object, ObjectKind, Principal, Role, RoleBinding,
    TokenSpec,
};
use covey_state::{ClusterVersion, Command};

use super::{assert_rejected, cluster, rules, share};
use crate::suite::generated::access::{binding, observed, role, token};
use crate::suite::world::TestGroup;

fn holder(role: &str, project: Option<&str>) -> Principal {
    Principal {
        name: "ada".to_owned(),
        method: Method::Token,
        groups: [].into(),
        role: Some(role.to_owned()),
        project: project.map(str::to_owned),
    }
}

/// The cluster with a role `custom`, which has every permission on these patterns.
fn with_role(patterns: &[&str]) -> TestGroup {
    let grant = Grant {
        actions: Action::ALL.iter().copied().collect(),
        kinds: ObjectKind::ALL.iter().copied().collect(),
        names: patterns.iter().map(|pattern| (*pattern).to_owned()).collect(),
    };
    let custom = Role {
        grants: vec![grant],
        ..role("custom")
    };
    let mut world = cluster();
    world
        .execute(Command::Access(AccessCommand::PutRole(custom)))
        .expect("the role is valid");
    world
}

fn bind(name: &str, role: &str, project: &str) -> Command {
    Command::Access(AccessCommand::PutBinding(RoleBinding {
        project: Some(project.to_owned()),
        ..binding(name, role)
    }))
}

/// Checks comma-separated permissions such as `read view/cards`.
#[track_caller]
fn assert_decisions(world: &TestGroup, principal: &Principal, allowed: &str, denied: &str) {
    let rules = rules(world);
    for (permissions, expected) in [(allowed, true), (denied, false)] {
        for permission in permissions.split(", ") {
            let (action, object) = permission.split_once(' ').expect("it has two words");
            let action: Action = action.parse().expect("it is an action");
            let object: Object = object.parse().expect("it is an object");
            let verdict = rules.decide(principal, action, &object);
            assert_eq!(verdict.is_allowed(), expected, "{permission}: {verdict}");
            assert_eq!(rules.allows(principal, action, &object), expected, "{permission}");
        }
    }
}

#[test]
fn admin_of_a_project_has_no_power_outside_it() {
    assert_decisions(
        &cluster(),
        &holder("admin", Some("risk")),
        "alter view/risk.payments, read column/risk.payments__iban, alter model/risk.*, write job/risk.v1.2, \
         describe cluster, write namespace/default, write artifact, describe project/risk",
        "describe view/payments, describe view/ads.payments, describe view/risky.payments, describe view, \
         read column/payments__iban, write job/risky.v1, run job/risk.v1, run model/risk.m, alter cluster, join cluster, \
         describe access, read audit, alter namespace/default, describe namespace/europe, describe namespace, \
         alter project/risk, describe project/ads",
    );
}

#[test]
fn patterns_in_a_project_match_local_names() {
    let world = with_role(&["pay*"]);
    assert_decisions(
        &world,
        &holder("custom", Some("risk")),
        "read view/risk.payments, run job/risk.payday",
        "read view/risk.cards, read view/payments, read view/risk.*",
    );
    assert_decisions(
        &world,
        &holder("engineer", Some("default")),
        "read view/payments, read view/default.*, write job/fraud.v2",
        "read view/risk.payments, write job/risk.v2, read view",
    );
}

#[test]
fn cluster_wide_pattern_reaches_a_project_only_with_a_dot_or_as_a_wildcard() {
    let world = with_role(&["risk*", "*__iban", "ads.pay*", "default*"]);
    let custom = holder("custom", None);
    assert_decisions(
        &world,
        &custom,
        "read view/risk-eu, read column/payments__iban, read view/ads.payments, write job/risky.v2",
        "read view/risk.payments, read column/risk.cards__iban, read view/ads.*, write job/risk.v2, read job/default.*",
    );
    let members = ["default", "ads", "risk"].map(|project| rules(&world).is_member(&custom, project));
    assert_eq!(members, [true, true, false]);
    assert_decisions(
        &world,
        &holder("scientist", None),
        "read view/risk.*, read view",
        "alter project/risk",
    );
}

#[test]
fn share_gives_read_access_without_pii() {
    let mut world = with_role(&["pay*"]);
    world.execute(share("risk.payments", &["ads"])).unwrap();
    assert_decisions(
        &world,
        &holder("admin", Some("ads")),
        "read view/risk.payments, describe entity/risk.card",
        "write view/risk.payments, alter view/risk.payments, alter entity/risk.card, read column/risk.payments__iban",
    );
    let describe = "describe view/risk.payments";
    let read = "read view/risk.payments";
    assert_decisions(&world, &holder("viewer", Some("ads")), describe, read);
    assert_decisions(
        &world,
        &holder("custom", Some("ads")),
        "read view/ads.payments",
        describe,
    );
    assert_decisions(
        &world,
        &holder("admin", Some("default")),
        "read view/payments",
        describe,
    );
}

#[test]
fn user_has_the_roles_of_each_binding_in_its_project() {
    let ada = Principal {
        method: Method::Jwt,
        role: None,
        ..holder("", None)
    };
    let mut world = cluster();
    assert_rejected(
        &mut world,
        bind("team", "engineer", "hr"),
        "project `hr` does not exist",
    );
    world.execute(bind("team", "engineer", "risk")).unwrap();
    assert_eq!(rules(&world).only_project(&ada), Some("risk"));
    world.execute(bind("guest", "viewer", "ads")).unwrap();
    assert_eq!(rules(&world).only_project(&ada), None);
    assert_decisions(
        &world,
        &ada,
        "write view/risk.payments, describe view/ads.payments",
        "read view/ads.payments, describe view/payments",
    );
    assert!(!rules(&world).is_member(&ada, "default"));
}

#[test]
fn admin_of_a_project_does_not_prevent_a_lockout() {
    let limited = TokenSpec {
        project: Some("risk".to_owned()),
        ..token("ci", "admin", 9)
    };
    let mut world = cluster();
    world.execute(bind("team", "admin", "risk")).unwrap();
    world
        .execute(Command::Access(AccessCommand::CreateToken(limited)))
        .unwrap();
    let settings = AccessSettings {
        authentication: true,
        ..AccessSettings::default()
    };
    assert_rejected(
        &mut world,
        Command::Access(AccessCommand::Configure(settings)),
        "given to nobody",
    );
}

#[test]
fn older_nodes_get_no_project_in_a_binding_role_or_audit_record() {
    let old = TestGroup::at_version(ClusterVersion::V2, []);
    let mut custom = role("custom");
    custom.grants[0].kinds.insert(ObjectKind::Project);
    for command in [
        bind("team", "admin", "default"),
        Command::Access(AccessCommand::PutRole(custom)),
    ] {
        assert!(old.request(command).check_version().is_err());
    }
    let mut denial = observed("ada", covey_state::governance::audit::Outcome::Denied, 1);
    denial.origin.object = Object::named(ObjectKind::Project, "risk");
    let mut request = old.request(Command::Observe(vec![denial.clone()]));
    request.replace_newer_objects();
    denial.origin.object = Object::all(ObjectKind::Cluster);
    assert_eq!(request.command, Command::Observe(vec![denial]));
}

#[test]
fn denial_says_where_a_sufficient_role_must_be_held() {
    let rules = rules(&cluster());
    let scientist = holder("scientist", Some("risk"));
    for (object, place) in [
        (
            Object::named(ObjectKind::Model, "risk.fraud"),
            "in project `risk`",
        ),
        (Object::all(ObjectKind::Cluster), "cluster-wide"),
    ] {
        let verdict = rules.decide(&scientist, Action::Alter, &object).to_string();
        assert!(
            verdict.contains(&format!("these would, if held {place}: `admin`")),
            "{verdict}"
        );
    }
}
