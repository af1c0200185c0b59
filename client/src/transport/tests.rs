//! Tests of the timeout header and of the retry decision. Requests to real nodes are tested in `node/tests/client.rs`.

use super::*;

fn refusal(code: Code, pushback: Option<&'static str>) -> Result<Response<Body>, StdError> {
    let mut response = Response::new(Body::empty());
    let code = HeaderValue::from(code as i32);
    response.headers_mut().insert(STATUS, code);
    if let Some(pushback) = pushback {
        response
            .headers_mut()
            .insert(PUSHBACK, HeaderValue::from_static(pushback));
    }
    Ok(response)
}

#[test]
fn timeout_header_round_trips() {
    for timeout in [
        Duration::ZERO,
        Duration::from_micros(1),
        Duration::from_secs(30),
        Duration::from_secs(6 * 3_600),
        Duration::from_secs(400 * 86_400),
    ] {
        let headers = HeaderMap::from_iter([(TIMEOUT.parse().unwrap(), timeout_header(timeout))]);
        assert_eq!(timeout_of(&headers), Some(timeout));
        assert!(headers[TIMEOUT].len() <= 9, "{headers:?}");
    }
}

#[test]
fn only_transient_errors_are_retried() {
    assert_eq!(advice(&refusal(Code::Unavailable, None)), Some(Advice::GoOn));
    let busy = Some(Advice::Wait(Duration::from_millis(250)));
    assert_eq!(advice(&refusal(Code::ResourceExhausted, Some("250"))), busy);
    for code in [
        Code::NotFound,
        Code::InvalidArgument,
        Code::Aborted,
        Code::DeadlineExceeded,
        Code::ResourceExhausted,
    ] {
        assert_eq!(advice(&refusal(code, None)), None, "{code}");
    }
    assert_eq!(advice(&Ok(Response::new(Body::empty()))), None);
}
