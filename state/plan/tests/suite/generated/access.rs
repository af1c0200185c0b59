//! Generators for access control commands and audited requests.

use proptest::prelude::*;
use proptest::sample::select;

use covey_state::access::{
    AccessCommand, AccessSettings, Action, Grant, Limits, Method, Object, ObjectKind, Role, RoleBinding,
    Subject, TokenSpec,
};
use covey_state::governance::audit::{Observation, Origin, Outcome};
use covey_state::time_span::{DAY, HOUR};
use covey_state::{Command, Digest, RequestId};

use crate::suite::world::START;

/// Audit metadata for a request on a model.
pub(crate) fn origin(retention_days: i64) -> Origin {
    Origin {
        method: Method::Certificate,
        source: "10.0.0.9".to_owned(),
        action: Action::Alter,
        object: Object::named(ObjectKind::Model, "fraud"),
        kept_micros: retention_days * DAY,
        operation: None,
        on_behalf_of: None,
        creators: Vec::new(),
        account: None,
        owner: None,
    }
}

/// A role of this name that may predict with some deployments.
pub(crate) fn role(name: &str) -> Role {
    Role {
        name: name.to_owned(),
        description: "asks for predictions".to_owned(),
        grants: vec![Grant {
            actions: [Action::Predict].into(),
            kinds: [ObjectKind::Deployment].into(),
            names: vec!["fraud-*".to_owned()],
        }],
        limits: Limits::default(),
    }
}

/// Binds a role to a user and a group.
pub(crate) fn binding(name: &str, role: &str) -> RoleBinding {
    RoleBinding {
        name: name.to_owned(),
        role: role.to_owned(),
        subjects: [Subject::User("ada".to_owned()), Subject::Group("data".to_owned())].into(),
        delegated: [].into(),
        project: None,
    }
}

/// A token with a secret derived from its name, valid for `hours` from the start of the scenario.
pub(crate) fn token(name: &str, role: &str, hours: i64) -> TokenSpec {
    TokenSpec {
        name: name.to_owned(),
        role: role.to_owned(),
        secret: Digest::of(name.as_bytes()),
        expires_at: START.plus_micros(hours * HOUR),
        once: name.starts_with("join"),
        parcel: None,
        job: None,
        project: None,
    }
}

/// Requests of one user that a node has counted.
pub(crate) fn observed(by: &str, outcome: Outcome, times: u64) -> Observation {
    Observation {
        by: by.to_owned(),
        origin: origin(2),
        outcome,
        request: RequestId::Unique(7, 0),
        times,
    }
}

pub(super) fn access() -> impl Strategy<Value = Command> {
    let own = || select(vec!["asks", "tells"]);
    let role_name = || select(vec!["asks", "tells", "admin", "viewer"]);
    let binding_name = || select(vec!["team", "boss"]);
    let token_name = || select(vec!["ci", "app", "join-1"]);
    let command = prop_oneof![
        3 => own().prop_map(|name| AccessCommand::PutRole(role(name))),
        1 => own().prop_map(|name| AccessCommand::RemoveRole(name.to_owned())),
        3 => (binding_name(), role_name()).prop_map(|(name, role)| AccessCommand::PutBinding(binding(name, role))),
        2 => binding_name().prop_map(|name| AccessCommand::RemoveBinding(name.to_owned())),
        1 => (binding_name(), role_name(), any::<bool>()).prop_map(|(name, role, removes)| if removes { AccessCommand::RemoveProjectBinding("default".to_owned(), name.to_owned()) } else { AccessCommand::PutProjectBinding(RoleBinding { project: Some("default".to_owned()), ..binding(name, role) }) }),
        4 => (token_name(), role_name(), 0i64..72)
            .prop_map(|(name, role, hours)| AccessCommand::CreateToken(token(name, role, hours))),
        1 => token_name().prop_map(|name| AccessCommand::RevokeToken(name.to_owned())),
        1 => token_name().prop_map(|name| AccessCommand::SpendToken(name.to_owned())),
        2 => prop::collection::vec((token_name(), 0i64..48), 0..4).prop_map(|uses| {
            let at = |(name, hours): (&str, i64)| (name.to_owned(), START.plus_micros(hours * HOUR));
            AccessCommand::NoteUses(uses.into_iter().map(at).collect())
        }),
        1 => any::<bool>().prop_map(|authentication| {
            AccessCommand::Configure(AccessSettings { authentication, audit_kept_micros: 2 * DAY })
        }),
    ];
    command.prop_map(Command::Access)
}

pub(super) fn observations() -> impl Strategy<Value = Command> {
    let outcome = select(vec![Outcome::Done, Outcome::Denied]);
    let one = (select(vec!["ada", "bob"]), outcome, 1u64..9);
    let one = one.prop_map(|(by, outcome, times)| observed(by, outcome, times));
    prop::collection::vec(one, 0..5).prop_map(Command::Observe)
}
