//! Authorization decisions, and validation of roles, bindings and tokens.

use std::collections::BTreeSet;

use covey_state::access::{
    AccessCommand, AccessSettings, Action, ApiToken, Grant, Limits, Method, Object, Principal, Role,
    RoleBinding, Rules, TokenEndReason, TokenSpec, built_in,
};
use covey_state::time_span::{DAY, HOUR};
use covey_state::{ClusterVersion, Command, Key, Record, Request, Timestamp};

use crate::suite::generated::access::{binding, role, token};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

fn world(changes: impl IntoIterator<Item = AccessCommand>) -> TestGroup {
    let changes = changes.into_iter().map(Command::Access);
    TestGroup::after([samples::init()].into_iter().chain(changes))
}

fn principal(method: Method, name: &str, groups: &[&str], role: Option<&str>) -> Principal {
    Principal {
        name: name.to_owned(),
        method,
        groups: groups.iter().copied().map(str::to_owned).collect(),
        role: role.map(str::to_owned),
        project: None,
    }
}

fn decide(world: &TestGroup, caller: &Principal, action: Action, object: &str) -> (bool, String) {
    let rules = Rules::read(&world.map).expect("in-memory reads cannot fail");
    let object: Object = object.parse().expect("the tests name known kinds");
    let verdict = rules.decide(caller, action, &object);
    (verdict.is_allowed(), verdict.to_string())
}

#[test]
fn decision_names_the_allowing_role_or_the_roles_needed() {
    let world = world([
        AccessCommand::PutRole(role("asks")),
        AccessCommand::PutBinding(binding("team", "asks")),
    ]);
    let ada = principal(Method::Jwt, "ada", &[], None);
    let decision = decide(&world, &ada, Action::Predict, "deployment/fraud-live");
    assert_eq!(
        decision,
        (true, "role `asks` allows it, through binding `team`".to_owned())
    );
    let decision = decide(&world, &ada, Action::Predict, "deployment/prices");
    let expected =
        "its roles do not allow it: `asks`; these would: `admin`, `engineer`, `scientist`, `service`";
    assert_eq!(decision, (false, expected.to_owned()));
    // Permission to predict implies `describe`, and nothing else.
    assert!(decide(&world, &ada, Action::Describe, "deployment/fraud-live").0);
    assert!(!decide(&world, &ada, Action::Alter, "deployment/fraud-live").0);

    let bob = |groups: &[&str]| principal(Method::Certificate, "bob", groups, None);
    assert!(decide(&world, &bob(&["data"]), Action::Predict, "deployment/fraud-live").0);
    let decision = decide(&world, &bob(&[]), Action::Predict, "deployment/fraud-live");
    assert!(
        !decision.0 && decision.1.starts_with("no role is bound to it"),
        "{decision:?}"
    );
}

#[test]
fn bindings_do_not_apply_to_unauthenticated_names_or_tokens() {
    let world = world([AccessCommand::PutBinding(binding("boss", "admin"))]);
    for (method, allowed) in [
        (Method::Certificate, true),
        (Method::Jwt, true),
        (Method::Claimed, false),
        (Method::Token, false),
        (Method::Node, false),
    ] {
        let ada = principal(method, "ada", &["data"], None);
        assert_eq!(
            decide(&world, &ada, Action::Alter, "access").0,
            allowed,
            "{method}"
        );
    }
    let token = principal(Method::Token, "ada", &[], Some("viewer"));
    assert!(decide(&world, &token, Action::Describe, "model/fraud").0);
    assert!(!decide(&world, &token, Action::Alter, "access").0);
}

#[test]
fn built_in_roles_match_their_descriptions() {
    let world = world([]);
    let is_allowed = |role: &str, action: Action, object: &str| {
        let subject = principal(Method::Token, "t", &[], Some(role));
        decide(&world, &subject, action, object).0
    };
    for (action, object, subject) in [
        (Action::Alter, "access", "admin"),
        (Action::Read, "audit", "admin auditor"),
        (Action::Erase, "entity/card", "admin eraser"),
        (Action::Read, "column/cards__iban", "admin"),
        (Action::Alter, "cluster", "admin operator"),
        (Action::Join, "cluster", "admin node operator"),
        (
            Action::Describe,
            "cluster",
            "admin auditor engineer eraser node operator scientist viewer",
        ),
        (Action::Alter, "namespace/eu", "admin operator"),
        (Action::Write, "view/payments", "admin engineer"),
        (Action::Read, "service/fraud", "admin engineer scientist service"),
        (
            Action::Predict,
            "deployment/fraud",
            "admin engineer scientist service",
        ),
        (Action::Alter, "deployment/fraud", "admin engineer"),
        (Action::Write, "model/fraud", "admin engineer scientist"),
        (Action::Alter, "model/fraud", "admin engineer"),
        (Action::Alter, "job/j1", "admin engineer scientist"),
        (
            Action::Describe,
            "pipeline/p",
            "admin engineer operator scientist viewer",
        ),
    ] {
        let allowed: BTreeSet<&str> = built_in()
            .iter()
            .map(|role| role.name.as_str())
            .filter(|role| is_allowed(role, action, object))
            .collect();
        let expected: BTreeSet<&str> = subject.split(' ').collect();
        assert_eq!(allowed, expected, "{action} {object}");
    }
}

#[test]
fn role_limits_apply_unless_another_role_is_unlimited() {
    let limits = Limits {
        in_flight: Some(2),
        ..Limits::default()
    };
    let slow = Role {
        limits,
        ..role("slow")
    };
    let first = [
        AccessCommand::PutRole(slow),
        AccessCommand::PutBinding(binding("team", "slow")),
    ];
    let ada = principal(Method::Jwt, "ada", &[], None);
    let limits_of = |world: &TestGroup, caller: &Principal| {
        let rules = Rules::read(&world.map).expect("in-memory reads cannot fail");
        rules.limits(caller)
    };
    let second = AccessCommand::PutBinding(binding("more", "viewer"));
    assert_eq!(limits_of(&world(first.clone()), &ada), limits);
    assert!(limits_of(&world(first.into_iter().chain([second])), &ada).is_none());
}

#[test]
fn invalid_role_error_names_the_field_path() {
    let mut world = world([]);
    let mut rejection = |change: &dyn Fn(&mut Role)| {
        let mut role = role("asks");
        change(&mut role);
        world.rejection(Command::Access(AccessCommand::PutRole(role)))
    };
    let error = rejection(&|role| role.name = "admin".to_owned());
    assert_eq!(
        error,
        "name is invalid: `admin` is a built-in role, which every cluster has as it is"
    );
    let error = rejection(&|role| role.grants[0].names.clear());
    assert_eq!(
        error,
        "grants[0].names is invalid: a grant names at least one pattern; `*` stands for all names"
    );
    let error = rejection(&|role| role.grants[0].names.push("a\nb".to_owned()));
    assert_eq!(
        error,
        "grants[0].names[1] is invalid: `a\\nb` must have at most 255 bytes and no control characters"
    );
    let error = rejection(&|role| {
        let grant: Grant = role.grants[0].clone();
        role.grants = vec![grant; 101];
    });
    assert_eq!(error, "grants of a role would exceed its limit of 100");
    let error = rejection(&|role| role.limits.in_flight = Some(0));
    assert_eq!(
        error,
        "limits.in_flight is invalid: 0 would let nothing in; leave it out for no limit"
    );
}

#[test]
fn unknown_and_node_roles_cannot_be_bound() {
    let mut world = world([]);
    let mut rejection = |command| world.rejection(Command::Access(command));
    assert_eq!(
        rejection(AccessCommand::PutBinding(binding("team", "boss"))),
        "role `boss` does not exist"
    );
    assert_eq!(
        rejection(AccessCommand::PutBinding(binding("team", "node"))),
        "role is invalid: `node` is the role of nodes, not of users"
    );
    assert_eq!(
        rejection(AccessCommand::RemoveBinding("team".to_owned())),
        "binding `team` does not exist"
    );
    let error = rejection(AccessCommand::Configure(AccessSettings {
        authentication: false,
        audit_kept_micros: HOUR,
    }));
    assert_eq!(
        error,
        "audit_kept_micros is invalid: 1h is not a time from 1d to 36500d"
    );
}

#[test]
fn token_needs_an_expiry_and_a_unique_name_and_secret() {
    let mut world = world([AccessCommand::CreateToken(token("ci", "viewer", 48))]);
    let mut rejection = |spec| world.rejection(Command::Access(AccessCommand::CreateToken(spec)));
    assert_eq!(rejection(token("ci", "viewer", 48)), "token `ci` exists already");
    let mut copied = token("app", "viewer", 48);
    copied.secret = token("ci", "viewer", 1).secret;
    assert_eq!(
        rejection(copied),
        "secret is invalid: another token has this secret; make a new one"
    );
    for hours in [-1, 3_651 * 24] {
        assert_eq!(
            rejection(token("app", "viewer", hours)),
            "expires_at is invalid: a token ends after the moment at which it is made, and within 3650d"
        );
    }
}

/// The token with this name.
fn stored(world: &TestGroup, name: &str) -> Option<ApiToken> {
    match world.get(&Key::Token(name.to_owned())) {
        Some(Record::Token(token)) => Some(*token),
        None => None,
        Some(other) => panic!("{other:?}"),
    }
}

#[test]
fn revoked_spent_and_expired_tokens_stay_listed_for_a_month() {
    let mut world = world([
        AccessCommand::CreateToken(token("ci", "viewer", 48)),
        AccessCommand::CreateToken(token("app", "viewer", 48)),
        AccessCommand::CreateToken(token("join-1", "node", 48)),
        AccessCommand::RevokeToken("ci".to_owned()),
        AccessCommand::SpendToken("join-1".to_owned()),
        AccessCommand::NoteUses(vec![("app".to_owned(), START), ("gone".to_owned(), START)]),
    ]);
    let end = |world: &TestGroup, name, at: Timestamp| {
        let token = stored(world, name).expect("it is listed");
        token.ended(at).map(|(_, end)| end)
    };
    let soon = START.plus_micros(HOUR);
    assert_eq!(end(&world, "ci", soon), Some(TokenEndReason::Revoked));
    assert_eq!(end(&world, "join-1", soon), Some(TokenEndReason::Spent));
    assert_eq!(end(&world, "app", soon), None);
    assert_eq!(
        end(&world, "app", START.plus_micros(48 * HOUR)),
        Some(TokenEndReason::Expired)
    );
    assert_eq!(stored(&world, "app").and_then(|token| token.used_at), Some(START));

    // Revoked and spent tokens are deleted before the expired one.
    for (days, remaining) in [(29, 3), (31, 1), (33, 0)] {
        for _ in 0..4 {
            let request = world.request(Command::Observe(Vec::new()));
            let at = START.plus_micros(days * DAY);
            world.apply(&Request { at, ..request });
        }
        let names = ["ci", "app", "join-1"];
        let listed = names.into_iter().filter(|name| stored(&world, name).is_some());
        assert_eq!(listed.count(), remaining, "after {days} days");
    }
}

#[test]
fn parcel_is_size_limited_and_requires_a_single_use_node_token() {
    let mut world = world([]);
    let with = |name: &str, role: &str, bytes: usize| {
        Command::Access(AccessCommand::CreateToken(TokenSpec {
            parcel: Some(vec![7; bytes]),
            ..token(name, role, 1)
        }))
    };
    for (name, role) in [("lasting", "node"), ("join-1", "admin")] {
        let error = world.rejection(with(name, role, 9));
        assert!(error.starts_with("parcel is invalid"), "{error}");
    }
    assert_eq!(
        world.rejection(with("join-1", "node", 4_097)),
        "bytes of a parcel would exceed its limit of 4096"
    );
    assert!(world.execute(with("join-1", "node", 4_096)).is_ok());
}

fn is_accepted(world: &mut TestGroup, command: AccessCommand) -> bool {
    let request = world.request(Command::Access(command));
    world.apply(&request).outcome.is_ok()
}

#[test]
fn newer_built_in_roles_need_cluster_version_4_and_custom_roles_replace_them() {
    for (version, exists) in [(ClusterVersion::V3, false), (ClusterVersion::V4, true)] {
        let mut world = TestGroup::at_version(version, [samples::init()]);
        assert_eq!(
            is_accepted(&mut world, AccessCommand::PutBinding(binding("team", "auditor"))),
            exists
        );
        assert!(is_accepted(&mut world, AccessCommand::PutRole(role("auditor"))));
        let holder = principal(Method::Token, "t", &[], Some("auditor"));
        assert!(decide(&world, &holder, Action::Predict, "deployment/fraud-a").0);
        assert!(!decide(&world, &holder, Action::Read, "audit").0);
    }
}

#[test]
fn a_project_admin_changes_neither_cluster_wide_bindings_nor_their_limits() {
    let limits = Limits {
        in_flight: Some(3),
        ..Limits::default()
    };
    let mut world = world([
        AccessCommand::PutRole(Role {
            limits,
            ..role("asks")
        }),
        AccessCommand::PutBinding(binding("team", "asks")),
    ]);
    let own = |name: &str| RoleBinding {
        project: Some("default".to_owned()),
        ..binding(name, "viewer")
    };
    let removal = AccessCommand::RemoveProjectBinding("default".to_owned(), "team".to_owned());
    assert!(!is_accepted(&mut world, removal));
    assert!(!is_accepted(
        &mut world,
        AccessCommand::PutProjectBinding(own("team"))
    ));
    let ada = principal(Method::Certificate, "ada", &[], None);
    for (command, expected) in [
        (AccessCommand::PutProjectBinding(own("default.team")), limits),
        (AccessCommand::PutBinding(own("viewers")), Limits::default()),
    ] {
        assert!(is_accepted(&mut world, command));
        assert_eq!(Rules::read(&world.map).unwrap().limits(&ada), expected);
    }
}
