//! Scenarios for roles, tokens and the audit log.

use covey_state::Command;
use covey_state::access::{AccessCommand, AccessSettings};
use covey_state::audit::{AUDIT_KEPT_MICROS, Outcome};

use super::Story;
use crate::suite::generated::access::{binding, observed, origin, role, token};
use crate::suite::samples;

#[test]
fn a_role_is_given_and_taken_and_nobody_is_locked_out() {
    let access = Command::Access;
    let secure = || {
        access(AccessCommand::Configure(AccessSettings {
            authentication: true,
            audit_kept_micros: AUDIT_KEPT_MICROS,
        }))
    };
    let asks = || "asks".to_owned();
    Story::after([samples::init()])
        .tell(
            "a binding needs its role",
            access(AccessCommand::PutBinding(binding("team", "asks"))),
        )
        .tell("the role", access(AccessCommand::PutRole(role("asks"))))
        .tell(
            "now the team has it",
            access(AccessCommand::PutBinding(binding("team", "asks"))),
        )
        .tell(
            "a token with it",
            access(AccessCommand::CreateToken(token("ci", "asks", 48))),
        )
        .tell("authentication would lock everybody out", secure())
        .tell(
            "an administrator",
            access(AccessCommand::PutBinding(binding("boss", "admin"))),
        )
        .tell("authentication is on", secure())
        .tell(
            "the last administrator stays",
            access(AccessCommand::RemoveBinding("boss".to_owned())),
        )
        .tell("the role is in use", access(AccessCommand::RemoveRole(asks())))
        .tell(
            "the team loses it",
            access(AccessCommand::RemoveBinding("team".to_owned())),
        )
        .tell(
            "the token still has it",
            access(AccessCommand::RemoveRole(asks())),
        )
        .tell(
            "the token is revoked",
            access(AccessCommand::RevokeToken("ci".to_owned())),
        )
        .tell("now the role can go", access(AccessCommand::RemoveRole(asks())))
        .tell(
            "a token for one node",
            access(AccessCommand::CreateToken(token("join-1", "node", 1))),
        )
        .tell(
            "the node joins with it",
            access(AccessCommand::SpendToken("join-1".to_owned())),
        )
        .tell(
            "another one cannot",
            access(AccessCommand::SpendToken("join-1".to_owned())),
        )
        .ends_as("access");
}

#[test]
fn changes_leave_sealed_records_and_denials_are_counted() {
    let story = Story {
        origin: Some(origin(400)),
        ..Story::default()
    };
    story
        .tell("the model", samples::create_model())
        .tell("its first version", samples::create_version())
        .tell("it leads", samples::set_alias(Some(1), None))
        .tell("a refused change is none", samples::create_model())
        .tell(
            "somebody had no right",
            Command::Observe(vec![observed("bob", Outcome::Denied, 3)]),
        )
        .ends_as("audit");
}
