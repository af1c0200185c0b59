//! Interprets request errors: Covey's stable error names, and the causes of connection failures.

use covey_proto::metadata;
use tonic::codegen::StdError;
use tonic::{Code, Status, TimeoutExpired};

/// The stable name of an error, such as `not_found`, `wrong_state` or `busy`; empty if the status did not come from a Covey node.
pub fn code_of(status: &Status) -> &str {
    let code = status.metadata().get(metadata::CODE);
    code.and_then(|code| code.to_str().ok()).unwrap_or_default()
}

/// Whether the server closed the connection without responding: it failed, it requires TLS, or it does not trust the client
/// certificate.
pub fn hangs_up(status: &Status) -> bool {
    code_of(status).is_empty() && status.code() == Code::Unknown
}

/// Adds a connection error's causes, which the library omits, to its message. Timeouts are returned unchanged.
pub(crate) fn explained(error: StdError) -> StdError {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        if cause.is::<TimeoutExpired>() {
            return error;
        }
        let cause_text = cause.to_string();
        if !text.contains(&cause_text) {
            text.push_str(": ");
            text.push_str(&cause_text);
        }
        source = cause.source();
    }
    let code = match Status::from_error(error).code() {
        // These codes imply a server fault or a caller's cancellation, but no server responded.
        Code::Internal | Code::Cancelled => Code::Unknown,
        code => code,
    };
    Status::new(code, text).into()
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("transport error")]
    struct Broken(#[source] io::Error);

    #[test]
    fn connection_error_includes_cause_and_differs_from_server_error() {
        let alert = io::Error::other("received fatal alert: UnknownCA");
        let status = Status::from_error(explained(Broken(alert).into()));
        assert_eq!(
            status.message(),
            "transport error: received fatal alert: UnknownCA"
        );
        assert!(hangs_up(&status));
        let mut rejected = Status::unknown("a group is damaged");
        let code = "damaged".parse().unwrap();
        rejected.metadata_mut().insert(metadata::CODE, code);
        assert!(!hangs_up(&rejected));
        assert!(!hangs_up(&Status::unavailable("connection refused")));
    }
}
