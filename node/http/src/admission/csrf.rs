//! Cross-site request forgery (CSRF) protection.
//!
//! A browser sends simple requests for any page, with saved credentials or from a network that the attacker cannot reach. It
//! marks them with headers that pages cannot change and other clients do not send. Without TLS and authentication, DNS rebinding
//! lets a page pose as same-origin, so host names are not trusted in that case.
//!
//! Invariant: a cross-site request changes nothing. GET requests are served, and the browser hides the response from the page.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, Uri};
use covey_runtime::error::Failure;

/// The header that relates the requesting page to the node.
const SEC_FETCH_SITE: &str = "sec-fetch-site";
/// Its values for same-origin requests and direct navigation.
const TRUSTED_SITES: [&str; 2] = ["same-origin", "none"];

/// Rejects a possible cross-site request. `is_auth_enabled` is whether authentication is on.
pub(super) fn check(request: &Request, is_auth_enabled: bool) -> Result<(), Failure> {
    let headers = request.headers();
    if [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
        return Ok(());
    }
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let site = headers.get(SEC_FETCH_SITE).map(text);
    let origin = headers.get(ORIGIN).map(text);
    let is_allowed = match (&site, &origin) {
        (None, None) => true,
        (Some(site), _) => TRUSTED_SITES.contains(&site.as_str()),
        // Browsers send only `Origin` if they predate 2023, or reach the node by name without TLS.
        (None, Some(origin)) => {
            matches_host(origin, request.uri().authority(), headers)
                && (is_auth_enabled || is_rebinding_safe(origin))
        }
    };
    if is_allowed {
        return Ok(());
    }
    let from = origin.map_or_else(|| "another site".to_owned(), |origin| format!("`{origin}`"));
    Err(Failure::Denied {
        reason: format!(
            "cross-site request from {from} is not allowed; send it from a non-browser client, or \
             through the site's own backend"
        ),
    })
}

/// Whether an origin such as `http://covey:7400` matches the request's host.
fn matches_host(origin: &str, authority: Option<&Authority>, headers: &HeaderMap) -> bool {
    let host = match authority {
        Some(authority) => Some(authority.as_str()),
        None => headers.get(HOST).and_then(|host| host.to_str().ok()),
    };
    let Some(((scheme, origin_host), host)) = origin.split_once("://").zip(host) else {
        return false;
    };
    let port = if scheme == "https" { ":443" } else { ":80" };
    let without_port = |address: &str| address.strip_suffix(port).unwrap_or(address).to_ascii_lowercase();
    without_port(origin_host) == without_port(host)
}

/// Whether an origin is safe from DNS rebinding: it uses HTTPS, `localhost` or an IP address.
fn is_rebinding_safe(origin: &str) -> bool {
    let Ok(uri) = origin.parse::<Uri>() else {
        return false;
    };
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    uri.scheme_str() == Some("https") || host == "localhost" || host.parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use axum::body::Body;

    use super::*;

    fn check_request(method: Method, headers: &[(&str, &str)]) -> Result<(), Failure> {
        let request = Request::builder().method(method).uri("/v1/models/fraud:predict");
        let request = headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, *value));
        check(&request.body(Body::empty()).unwrap(), false)
    }

    #[test]
    fn cross_site_requests_are_rejected() {
        let host = ("host", "localhost:7400");
        let page = ("origin", "https://evil.example");
        for headers in [
            &[host, ("sec-fetch-site", "cross-site"), page][..],
            &[
                host,
                ("sec-fetch-site", "same-site"),
                ("origin", "http://localhost:3000"),
            ],
            &[host, ("sec-fetch-site", "cross-site")],
            &[host, page],
            &[host, ("origin", "http://localhost:3000")],
            &[host, ("origin", "null")],
            // DNS rebinding.
            &[
                ("host", "evil.example:7400"),
                ("origin", "http://evil.example:7400"),
            ],
        ] {
            let error = check_request(Method::POST, headers).unwrap_err();
            assert!(matches!(error, Failure::Denied { .. }), "{headers:?}: {error}");
        }
        let message = check_request(Method::POST, &[host, page])
            .unwrap_err()
            .to_string();
        assert!(
            message.starts_with("cross-site request from `https://evil.example` is not allowed"),
            "{message}"
        );
    }

    #[test]
    fn same_origin_and_non_browser_requests_are_allowed() {
        let host = ("host", "LocalHost:7400");
        for headers in [
            &[host][..],
            &[
                host,
                ("sec-fetch-site", "same-origin"),
                ("origin", "http://outside"),
            ],
            &[host, ("sec-fetch-site", "none")],
            &[host, ("origin", "http://localhost:7400")],
            &[("host", "[::1]:7400"), ("origin", "http://[::1]:7400")],
            &[("host", "covey"), ("origin", "https://covey:443")],
        ] {
            assert!(check_request(Method::POST, headers).is_ok(), "{headers:?}");
        }
        let cross_site = [host, ("sec-fetch-site", "cross-site")];
        assert!(
            check_request(Method::GET, &cross_site).is_ok(),
            "links from other sites work"
        );
    }
}
