//! Reports the outcome of every call to the audit log, so that no service has to audit its own denials.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use covey_auth::{Authorizer, Presented};
use covey_proto::metadata::DELEGATED;
use covey_runtime::caller::Caller;
use covey_runtime::error::Failure;
use http_body_util::BodyExt as _;
use tonic::Code;

use super::call::Call;
use super::connection_info;
use super::outcomes::status_code;

/// The credentials of a request whose sender is not identified, if it has been rejected or is public. A public call can be a login.
pub(super) fn presented(
    authorizer: &Authorizer,
    call: &Call,
    caller: &Caller,
    request: &Request,
    is_rejected: bool,
) -> Option<Box<Presented>> {
    let is_needed = caller.sender().is_none() && (is_rejected || call.is_public());
    let describe = || authorizer.presented(request.headers(), connection_info(request.extensions()));
    is_needed.then(describe).map(Box::new)
}

/// Audits a request by its response. The status of a response stream is audited when it is sent.
pub(super) fn observe(
    authorizer: &Authorizer,
    call: &Call,
    caller: &Caller,
    presented: Option<&Presented>,
    response: Response,
) -> Response {
    if let Some(code) = status_code(&response).filter(|code| *code != Code::Ok) {
        // A call that the node has made for the caller has its own record.
        if !response.headers().contains_key(DELEGATED) {
            rejected(authorizer, call.label(), caller, presented, code);
        }
        return response;
    }
    if call.is_http || caller.sender().is_none() {
        return response;
    }
    authorizer.audit_success(caller, &call.method);
    // A read stream audits each of its requests.
    if !call.streams.reply || call.is_read_stream() {
        return response;
    }
    // This caller holds none of the request's memory.
    let authorizer = authorizer.clone();
    let caller = caller.attempt();
    let label: Arc<str> = call.label().into();
    response.map(move |body| {
        Body::new(body.map_frame(move |frame| {
            if let Some(status) = frame
                .trailers_ref()
                .and_then(|trailers| trailers.get("grpc-status"))
            {
                let code = Code::from_bytes(status.as_bytes());
                rejected(&authorizer, &label, &caller, None, code);
            }
            frame
        }))
    })
}

/// Audits a request to a call if it has ended in a denial or a failed login.
pub(super) fn rejected(
    authorizer: &Authorizer,
    call: &str,
    caller: &Caller,
    presented: Option<&Presented>,
    code: Code,
) {
    match code {
        Code::PermissionDenied => authorizer.audit_denial(caller, presented, call),
        Code::Unauthenticated => authorizer.audit_failed_login(caller, presented),
        Code::Ok => {}
        _ => authorizer.audit_rule_denial(caller, call),
    }
}

/// Audits a failed login at one of the node's pages, which bypass admission control. The authorizer audits their denials.
pub(crate) fn page_rejected(authorizer: &Authorizer, request: &Request, failure: &Failure) {
    if matches!(failure, Failure::Unauthenticated { .. }) {
        let presented = authorizer.presented(request.headers(), connection_info(request.extensions()));
        authorizer.audit_failed_login(&Caller::internal("anonymous"), Some(&presented));
    }
}
