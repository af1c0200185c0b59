//! Audits calls by their outcome: denials, failed logins, exports and backups.
//!
//! Invariants: a denied request has one record, whichever code denied it; no part of a credential is recorded.

use axum::http::HeaderMap;
use covey_runtime::caller::Caller;
use covey_state::access::{Action, Method, Object, ObjectKind};
use covey_state::governance::audit::{Operation, Outcome, recordable};
use covey_tls::Holder;

use super::audit_buffer::{ANONYMOUS, Event};
use super::credentials::{Credentials, parse_credentials};
use super::{Authorizer, ConnectionInfo};

/// The calls that hand out stored data in bulk, other than files.
const BULK_READS: [(&str, BulkRead); 10] = [
    ("covey.v1.Cluster/BackupGroup", BulkRead::Backup),
    ("covey.v1.Cluster/ReadLog", BulkRead::Log),
    ("covey.v1.Cluster/GetEvidence", BulkRead::Export),
    ("covey.v1.Cluster/GetSkippedEntry", BulkRead::Export),
    ("covey.v1.Audit/ListAudit", BulkRead::ExportOf(ObjectKind::Audit)),
    ("covey.v1.Features/ExportSuppressionList", BulkRead::Export),
    ("covey.v1.Features/ReadRows", BulkRead::Export),
    ("covey.v1.Monitoring/ExportPredictions", BulkRead::Export),
    ("arrow.flight.protocol.FlightService/DoGet", BulkRead::Export),
    ("arrow.flight.protocol.FlightService/DoExchange", BulkRead::Export),
];

/// A call that allows data to be deleted, and has no command that would record it.
const RELEASE_UPLOADS: &str = "covey.v1.Cluster/ReleaseHeldUploads";

/// The audited category of a rejected JWT, by a part of the reason. The reason itself may quote the token.
const JWT_PROBLEMS: [(&str, &str); 10] = [
    ("its algorithm", "unsupported algorithm"),
    ("it has expired", "expired"),
    ("it is not valid yet", "not valid yet"),
    ("it is not from", "untrusted issuer"),
    ("it is not for", "wrong audience"),
    ("no identity provider configured", "no identity provider"),
    ("keys has signed it", "unknown key or wrong signature"),
    ("keys have not been fetched", "keys unavailable"),
    ("claim", "missing or invalid claim"),
    ("bytes, and at most", "too large"),
];

/// How a bulk read is audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BulkRead {
    /// A copy of a group, for a backup or a mirror.
    Backup,
    /// A page of a group's log, which a mirror polls for.
    Log,
    /// The data of the object that the request names.
    Export,
    /// The data of a singleton.
    ExportOf(ObjectKind),
}

/// What is known about the sender of a request that was not authenticated.
#[derive(Debug, Clone)]
pub struct Presented {
    /// The name of its token or certificate, if the cluster knows that.
    by: String,
    method: Method,
    source: String,
    /// Why its credentials would be rejected.
    problem: String,
}

impl Authorizer {
    /// Describes the credentials of a request, for the record of its rejection.
    pub fn presented(&self, headers: &HeaderMap, connection: ConnectionInfo) -> Presented {
        let control = self.control_state();
        let unknown = |problem: &str| (ANONYMOUS, Method::Claimed, problem.to_owned());
        let (by, method, problem) = match (parse_credentials(headers), connection.certificate.as_deref()) {
            (Ok(Some(Credentials::Secret(secret))), _) => match control.access.tokens.get(&secret.digest()) {
                Some(token) => {
                    let ended = token.ended(self.context().clock.now());
                    let problem = format!("{} token", ended.map_or("rejected", |(_, end)| end.name()));
                    (token.spec.name.as_str(), token.method(), problem)
                }
                None => unknown("unknown token"),
            },
            (Ok(Some(Credentials::Jwt(token))), _) => match self.context().config.issuers.verify(&token) {
                Ok(_) => unknown("rejected JSON Web Token"),
                Err(reason) => unknown(&format!("invalid JSON Web Token: {}", jwt_problem(&reason))),
            },
            (Ok(None), Some(subject)) => {
                let (Holder::Node(name) | Holder::User { name, .. }) = &subject.holder;
                (
                    name.as_str(),
                    Method::Certificate,
                    "rejected certificate".to_owned(),
                )
            }
            (Ok(None), None) => unknown("no valid credentials"),
            (Err(_), _) => unknown("malformed credentials"),
        };
        Presented {
            by: recordable(by),
            method,
            source: connection.source.clone(),
            problem,
        }
    }

    /// Audits a request that ended as unauthenticated. `presented` is needed unless the caller had been identified.
    pub fn audit_failed_login(&self, caller: &Caller, presented: Option<&Presented>) {
        let problem = presented.map_or("credentials no longer valid", |it| it.problem.as_str());
        if let Some(event) = rejection(caller, presented) {
            let event = Event {
                action: Action::Describe,
                object: Object::all(ObjectKind::Access),
                operation: Operation::new("login", problem),
                ..event
            };
            let mut events = self.audit_buffer().events();
            events.add_unverified(event, caller.request_part(0));
        }
    }

    /// Audits a request to `call` that ended in a denial. `presented` is needed unless the caller had been identified.
    pub fn audit_denial(&self, caller: &Caller, presented: Option<&Presented>, call: &str) {
        let Some(general) = rejection(caller, presented) else {
            return;
        };
        let mut events = self.audit_buffer().events();
        let request = caller.request_part(0);
        let mut event = events.close_denial(&general.by, &request).unwrap_or(general);
        let name = rpc_operation(call).unwrap_or_else(|| event.operation.name.clone());
        event.operation = Operation::new(&name, call);
        match presented {
            Some(_) => events.add_unverified(event, request),
            None => events.add(event, request),
        }
    }

    /// Audits a failed request to `call` as a denial, if the two-person rule or data residency has rejected it.
    pub fn audit_rule_denial(&self, caller: &Caller, call: &str) {
        let Some(denial) = caller.rule_denial() else {
            return;
        };
        let Some(mut event) = request_event(caller, Outcome::Denied) else {
            return;
        };
        if let Some(name) = rpc_operation(call) {
            event.operation.name = name;
        }
        if let Some(origin) = &denial.origin {
            event.action = origin.action;
            event.object = origin.object.clone();
            if let Some(operation) = &origin.operation {
                event.operation = operation.clone();
            }
        }
        let detail = format!("{} (rejected by {})", event.operation.detail, denial.rule);
        event.operation.detail = recordable(detail.trim_start());
        self.audit_buffer().events().add(event, caller.request_part(0));
    }

    /// Audits a successful request to `call`, if that hands out data in bulk or releases uploads. Like downloads, exports are
    /// recorded only for authenticated callers.
    pub fn audit_success(&self, caller: &Caller, call: &str) {
        if call == RELEASE_UPLOADS
            && let Some(mut event) = request_event(caller, Outcome::Done)
        {
            event.operation = Operation::new("release held uploads", call);
            self.audit_buffer().events().add(event, caller.request_part(0));
        }
        let Some((_, read)) = BULK_READS.iter().find(|(name, _)| *name == call) else {
            return;
        };
        let Some(requested) = request_event(caller, Outcome::Done) else {
            return;
        };
        let (name, object) = match read {
            BulkRead::Backup => ("backup", Object::all(ObjectKind::Cluster)),
            BulkRead::Log => ("read log", Object::all(ObjectKind::Cluster)),
            _ if requested.method == Method::Claimed || requested.action == Action::Predict => return,
            // A file is recorded as a download, under its owner.
            BulkRead::Export if requested.object.kind == ObjectKind::Artifact => return,
            BulkRead::Export => ("export", requested.object.clone()),
            BulkRead::ExportOf(kind) => ("export", Object::all(*kind)),
        };
        let event = Event {
            action: Action::Read,
            object,
            operation: Operation::new(name, call),
            ..requested
        };
        let mut events = self.audit_buffer().events();
        let request = caller.request_part(0);
        match read {
            BulkRead::Log => events.add_poll(event, request),
            BulkRead::Backup | BulkRead::Export | BulkRead::ExportOf(_) => events.add(event, request),
        }
    }
}

fn jwt_problem(reason: &str) -> &'static str {
    let found = JWT_PROBLEMS.iter().find(|(part, _)| reason.contains(*part));
    found.map_or("malformed", |(_, category)| *category)
}

/// The event of an identified caller's request, named by its first permission.
fn request_event(caller: &Caller, outcome: Outcome) -> Option<Event> {
    let sender = caller.sender()?;
    let unknown = (Action::Describe, Object::all(ObjectKind::Cluster));
    let (action, object) = caller.permission().cloned().unwrap_or(unknown);
    Some(Event {
        by: recordable(&caller.by),
        method: sender.method,
        source: sender.source.clone(),
        action,
        outcome,
        operation: Operation::of_permission(action, &object),
        object: object.recordable(),
    })
}

/// The event of a rejected request; `None` for a request of another node, which audits it itself.
fn rejection(caller: &Caller, presented: Option<&Presented>) -> Option<Event> {
    let Some(presented) = presented else {
        return request_event(caller, Outcome::Denied);
    };
    let action = Action::Describe;
    let object = Object::all(ObjectKind::Cluster);
    Some(Event {
        by: presented.by.clone(),
        method: presented.method,
        source: presented.source.clone(),
        action,
        outcome: Outcome::Denied,
        operation: Operation::of_permission(action, &object),
        object,
    })
}

/// The operation that an RPC attempts, such as `set alias` for `covey.v1.Registry/SetAlias`; `None` for an HTTP route.
fn rpc_operation(call: &str) -> Option<String> {
    let (_, method) = call
        .split_once('/')
        .filter(|(service, _)| service.contains('.'))?;
    let mut name = String::new();
    for letter in method.chars() {
        if letter.is_ascii_uppercase() && !name.is_empty() {
            name.push(' ');
        }
        name.push(letter.to_ascii_lowercase());
    }
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rpc_is_named_like_its_command_and_a_route_is_not_named() {
        let name = rpc_operation("covey.v1.Registry/SetAlias");
        assert_eq!(name.as_deref(), Some("set alias"));
        assert_eq!(rpc_operation("api/2.0/mlflow/registered-models/alias"), None);
    }

    #[test]
    fn rejected_jwt_has_a_category_without_its_content() {
        for (reason, category) in [
            ("it has expired", "expired"),
            ("it is not for `covey`", "wrong audience"),
            ("it has no claim `iss`", "missing or invalid claim"),
            (
                "its algorithm `it has expired` is not supported",
                "unsupported algorithm",
            ),
            ("it is not a JSON Web Token", "malformed"),
        ] {
            assert_eq!(jwt_problem(reason), category);
        }
    }

    #[test]
    fn every_bulk_read_is_a_call() {
        for (call, _) in BULK_READS {
            assert!(covey_proto::access::call(call).is_some(), "{call}");
        }
    }
}
