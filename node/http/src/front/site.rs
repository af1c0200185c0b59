//! Refuses what a page of another site has a browser send.
//!
//! A browser sends simple requests for any page, with a name and a password that it has stored for the node, or from inside a network or a
//! machine that the page itself cannot reach. It says so in headers that no page can change, and that programs do not send. Without TLS and
//! authentication, a page can also give the node a name of its own and pass for one of its pages, so no name is believed there.
//!
//! Invariant: a request for another site changes nothing. Questions by GET are answered, and the browser keeps the answer from the page.

use std::net::IpAddr;

use axum::extract::Request;
use axum::http::header::{HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, HeaderValue, Method, Uri};
use covey_runtime::error::Failure;

/// How the page that wants something is related to the node.
const SITE: &str = "sec-fetch-site";
/// What the browser says there if no other page is behind the request: it is one of the node's own, or somebody has typed the address.
const OWN: [&str; 2] = ["same-origin", "none"];

/// Refuses a request that a page of another site may have caused. `is_guarded` says whether senders have to prove who they are.
pub(super) fn check(request: &Request, is_guarded: bool) -> Result<(), Failure> {
    let headers = request.headers();
    if [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
        return Ok(());
    }
    let text = |value: &HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    let site = headers.get(SITE).map(text);
    let origin = headers.get(ORIGIN).map(text);
    let is_own = match (&site, &origin) {
        (None, None) => true,
        (Some(site), _) => OWN.contains(&site.as_str()),
        // Browsers of before 2023, and those that reach the node without TLS under a name, do not tell more.
        (None, Some(origin)) => {
            is_of_node(origin, request.uri().authority(), headers) && (is_guarded || is_sure(origin))
        }
    };
    if is_own {
        return Ok(());
    }
    let from = origin.map_or_else(|| "another site".to_owned(), |origin| format!("`{origin}`"));
    Err(Failure::Denied {
        reason: format!(
            "a page of {from} has sent this, and pages of other sites may not use this node; send it with a program, or \
             through a server of the page's own"
        ),
    })
}

/// Whether an origin such as `http://covey:7400` is the place to which the request was sent.
fn is_of_node(origin: &str, authority: Option<&Authority>, headers: &HeaderMap) -> bool {
    let host = match authority {
        Some(authority) => Some(authority.as_str()),
        None => headers.get(HOST).and_then(|host| host.to_str().ok()),
    };
    let Some(((scheme, of_page), host)) = origin.split_once("://").zip(host) else {
        return false;
    };
    let port = if scheme == "https" { ":443" } else { ":80" };
    let without_port = |place: &str| place.strip_suffix(port).unwrap_or(place).to_ascii_lowercase();
    without_port(of_page) == without_port(host)
}

/// Whether only the node can be at this origin: it has a certificate, or an address instead of a name.
fn is_sure(origin: &str) -> bool {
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

    fn sent(method: Method, headers: &[(&str, &str)]) -> Result<(), Failure> {
        let request = Request::builder().method(method).uri("/v1/models/fraud:predict");
        let request = headers
            .iter()
            .fold(request, |request, (name, value)| request.header(*name, *value));
        check(&request.body(Body::empty()).unwrap(), false)
    }

    #[test]
    fn a_page_of_another_site_cannot_have_a_browser_send_requests() {
        let (host, page) = (("host", "localhost:7400"), ("origin", "https://evil.example"));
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
            // The page has given the node this name.
            &[
                ("host", "evil.example:7400"),
                ("origin", "http://evil.example:7400"),
            ],
        ] {
            let refused = sent(Method::POST, headers).unwrap_err();
            assert!(
                matches!(refused, Failure::Denied { .. }),
                "{headers:?}: {refused}"
            );
        }
        let told = sent(Method::POST, &[host, page]).unwrap_err().to_string();
        assert!(
            told.starts_with("a page of `https://evil.example` has sent this"),
            "{told}"
        );
    }

    #[test]
    fn programs_and_pages_of_the_node_itself_are_answered() {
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
            assert!(sent(Method::POST, headers).is_ok(), "{headers:?}");
        }
        let elsewhere = [host, ("sec-fetch-site", "cross-site")];
        assert!(sent(Method::GET, &elsewhere).is_ok(), "a link leads here");
    }
}
