//! Scenarios for roles, tokens and the audit log.

use covey_state::Command;
use covey_state::access::{AUDIT_RETENTION_MICROS, AccessCommand, AccessSettings};
use covey_state::governance::audit::Outcome;

use super::Scenario;
use crate::suite::generated::access::{binding, observed, origin, role, token};
use crate::suite::samples;

#[test]
fn role_is_granted_and_revoked_without_lockout() {
    let access = Command::Access;
    let secure = || {
        access(AccessCommand::Configure(AccessSettings {
            authentication: true,
            audit_kept_micros: AUDIT_RETENTION_MICROS,
        }))
    };
    let asks = || "asks".to_owned();
    Scenario::after([samples::init()])
        .step(
            "a binding needs its role",
            access(AccessCommand::PutBinding(binding("team", "asks"))),
        )
        .step("the role", access(AccessCommand::PutRole(role("asks"))))
        .step(
            "now the team has it",
            access(AccessCommand::PutBinding(binding("team", "asks"))),
        )
        .step(
            "a token with it",
            access(AccessCommand::CreateToken(token("ci", "asks", 48))),
        )
        .step("authentication would lock everybody out", secure())
        .step(
            "an administrator",
            access(AccessCommand::PutBinding(binding("boss", "admin"))),
        )
        .step("authentication is on", secure())
        .step(
            "the last administrator stays",
            access(AccessCommand::RemoveBinding("boss".to_owned())),
        )
        .step("the role is in use", access(AccessCommand::RemoveRole(asks())))
        .step(
            "the team loses it",
            access(AccessCommand::RemoveBinding("team".to_owned())),
        )
        .step(
            "the token still has it",
            access(AccessCommand::RemoveRole(asks())),
        )
        .step(
            "the token is revoked",
            access(AccessCommand::RevokeToken("ci".to_owned())),
        )
        .step("now the role can go", access(AccessCommand::RemoveRole(asks())))
        .step(
            "a token for one node",
            access(AccessCommand::CreateToken(token("join-1", "node", 1))),
        )
        .step(
            "the node joins with it",
            access(AccessCommand::SpendToken("join-1".to_owned())),
        )
        .step(
            "another one cannot",
            access(AccessCommand::SpendToken("join-1".to_owned())),
        )
        .assert_golden("access");
}

#[test]
fn changes_leave_sealed_records_and_denials_are_counted() {
    let scenario = Scenario {
        origin: Some(origin(400)),
        ..Scenario::default()
    };
    scenario
        .step("the model", samples::create_model())
        .step("its first version", samples::create_version())
        .step("it leads", samples::set_alias(Some(1), None))
        .step("a refused change is none", samples::create_model())
        .step(
            "somebody had no right",
            Command::Observe(vec![observed("bob", Outcome::Denied, 3)]),
        )
        .assert_golden("audit");
}
