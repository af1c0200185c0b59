//! Tests for header parsing in the admission middleware.

use super::*;

#[test]
fn a_grpc_timeout_is_digits_and_a_unit() {
    assert_eq!(parse_grpc_timeout("250m"), Some(Duration::from_millis(250)));
    assert_eq!(parse_grpc_timeout("3S"), Some(Duration::from_secs(3)));
    for text in ["", "S", "-1S", "123456789S", "5x", "5é"] {
        assert_eq!(parse_grpc_timeout(text), None, "{text}");
    }
}

#[test]
fn invalid_request_id_is_rejected() {
    let with = |id: &'static str| {
        let mut headers = HeaderMap::new();
        headers.insert(REQUEST_ID, HeaderValue::from_static(id));
        parse_request_id(&headers)
    };
    let id = "0123456789abcdef0123456789abcdef";
    assert_eq!(with(id).unwrap().simple().to_string(), id);
    assert!(!with("").unwrap().is_nil());
    assert_eq!(
        with("order-17").unwrap_err().to_string(),
        "covey-request-id is invalid: \"order-17\" is not a UUID; omit it, or use a unique UUID per request"
    );
}

#[test]
fn a_request_without_metadata_is_anonymous_and_gets_an_id_and_a_deadline() {
    let now = Instant::now();
    let caller = parse_caller(
        &HeaderMap::new(),
        Uuid::new_v4(),
        default_timeout("", Streams::default()),
        now,
    );
    assert_eq!(
        (&*caller.by, caller.deadline),
        ("anonymous", now + DEADLINE_DEFAULT)
    );
    assert_ne!(caller.request_id, 0);
}

#[test]
fn connect_timeout_header_is_in_milliseconds() {
    let now = Instant::now();
    let mut headers = HeaderMap::new();
    headers.insert(TIMEOUT_HEADER, HeaderValue::from_static("200"));
    let caller = parse_caller(
        &headers,
        Uuid::new_v4(),
        default_timeout("", Streams::default()),
        now,
    );
    assert_eq!(caller.deadline, now + Duration::from_millis(190));
}

#[test]
fn stream_without_a_timeout_gets_the_maximum_deadline() {
    let now = Instant::now();
    for (method, request, reply) in [
        ("covey.v1.Registry/UploadArtifact", true, false),
        ("covey.v1.Registry/DownloadArtifact", false, true),
        ("covey.v1.Training/WatchJob", false, true),
        ("covey.v1.Cluster/VerifyGroup", false, true),
    ] {
        let streams = METHODS[method];
        assert_eq!(streams, Streams { request, reply }, "{method}");
        let caller = parse_caller(
            &HeaderMap::new(),
            Uuid::new_v4(),
            default_timeout(method, streams),
            now,
        );
        assert_eq!(caller.deadline, now + DEADLINE_MAX, "{method}");
        let mut headers = HeaderMap::new();
        headers.insert("grpc-timeout", HeaderValue::from_static("5S"));
        let caller = parse_caller(&headers, Uuid::new_v4(), default_timeout(method, streams), now);
        let with_margin = Duration::from_secs(5) - DEADLINE_MARGIN_MAX;
        assert_eq!(caller.deadline, now + with_margin, "{method}");
    }
}
