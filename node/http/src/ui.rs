//! Serves the web UI at `/` and its static assets.
//!
//! The assets are embedded in the binary and contain no cluster data: the UI calls the API from the browser with the user's
//! permissions. Invariant: the browser loads and runs only these assets, whatever strings the API returns.

use std::sync::LazyLock;

use axum::extract::{Path, Request};
use axum::http::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, IF_NONE_MATCH, REFERRER_POLICY,
    X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, HeaderName, StatusCode};
use axum::response::{IntoResponse, Response};
use sha2::{Digest as _, Sha256};

/// The content security policy, which allows only the UI's own assets and calls to this node.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
    base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// The headers sent with every asset.
const HEADERS: [(HeaderName, &str); 4] = [
    (CONTENT_SECURITY_POLICY, POLICY),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "no-referrer"),
    // Assets may change with each release, so browsers must revalidate them.
    (CACHE_CONTROL, "no-cache"),
];

/// The file at `/`.
const INDEX: &str = "index.html";

/// A static asset.
struct Asset {
    name: &'static str,
    text: &'static str,
    /// The ETag: a hash of the content.
    etag: String,
}

macro_rules! files {
    ($($name:literal)*) => {
        [$(($name, include_str!(concat!("ui/", $name)))),*]
    };
}

static FILES: LazyLock<Vec<Asset>> = LazyLock::new(|| {
    let files = files![
        "index.html" "style.css" "icon.svg"
        "app.js" "api.js" "login.js" "route.js" "dom.js" "words.js" "parts.js" "controls.js" "live.js" "chart.js"
        "names.js" "sql.js" "waiting.js"
        "overview.js" "problems.js" "cluster.js" "usage.js" "audit.js"
        "sources.js" "letters.js" "features.js" "datasets.js" "lineage.js" "layout.js"
        "search.js" "catalog.js" "definition.js" "streams.js" "view.js" "services.js" "feature.js"
        "profile.js" "histogram.js" "users.js"
        "jobs.js" "replay.js" "runs.js" "history.js" "artifacts.js" "models.js" "pipelines.js"
        "deployments.js" "rules.js" "traffic.js" "rollout.js" "comparison.js"
        "drift.js" "windows.js" "heat.js" "verdict.js" "distribution.js" "quality.js" "estimates.js"
    ];
    let hashed = files.into_iter().map(|(name, text)| Asset {
        name,
        text,
        etag: format!("\"{}\"", hex::encode(Sha256::digest(text))),
    });
    hashed.collect()
});

impl Asset {
    fn find(name: &str) -> Option<&'static Self> {
        FILES.iter().find(|file| file.name == name)
    }

    fn content_type(&self) -> &'static str {
        match self.name.rsplit_once('.') {
            Some((_, "js")) => "text/javascript; charset=utf-8",
            Some((_, "css")) => "text/css; charset=utf-8",
            Some((_, "svg")) => "image/svg+xml",
            _ => "text/html; charset=utf-8",
        }
    }

    /// Returns the asset, or 304 if the browser's copy is current.
    fn respond(&self, headers: &HeaderMap) -> Response {
        let tag = [(ETAG, self.etag.as_str())];
        let is_cached = headers
            .get(IF_NONE_MATCH)
            .is_some_and(|tag| tag == self.etag.as_str());
        if is_cached {
            return (StatusCode::NOT_MODIFIED, tag, HEADERS).into_response();
        }
        ([(CONTENT_TYPE, self.content_type())], tag, HEADERS, self.text).into_response()
    }
}

/// Serves the UI to browsers, and a liveness status to other clients. KServe clients probe this route.
pub async fn page(request: Request) -> Response {
    let headers = request.headers();
    match Asset::find(INDEX) {
        Some(index) if !is_api_client(headers) => index.respond(headers),
        _ => ([(CONTENT_TYPE, "application/json")], r#"{"status":"alive"}"#).into_response(),
    }
}

/// Serves a static asset.
pub async fn file(Path(name): Path<String>, headers: HeaderMap) -> Response {
    match Asset::find(&name) {
        Some(file) => file.respond(&headers),
        None => StatusCode::NOT_FOUND.into_response(),
    }
}

/// Whether the request has an `Accept` header that does not list HTML.
fn is_api_client(headers: &HeaderMap) -> bool {
    let accepted = headers.get(ACCEPT).and_then(|accepted| accepted.to_str().ok());
    accepted.is_some_and(|accepted| !accepted.contains("text/html"))
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    #[test]
    fn browsers_get_the_ui_and_api_clients_a_status() {
        let gets_status = |accepted: &'static str| {
            let value = HeaderValue::from_static(accepted);
            is_api_client(&HeaderMap::from_iter([(ACCEPT, value)]))
        };
        assert!(gets_status("*/*") && gets_status("application/json"));
        assert!(!gets_status("text/html,application/xhtml+xml,*/*;q=0.8"));
        assert!(!is_api_client(&HeaderMap::new()));
    }

    #[test]
    fn ui_is_small_and_all_referenced_assets_exist() {
        let bytes: usize = FILES.iter().map(|file| file.text.len()).sum();
        assert!(bytes < 330_000, "{bytes} bytes");
        for file in FILES.iter() {
            let quoted = file.text.split(['"', '\'']);
            let modules = quoted.filter_map(|text| text.strip_prefix("./").or(text.strip_prefix("page/")));
            for module in modules {
                assert!(Asset::find(module).is_some(), "{} names {module}", file.name);
            }
        }
    }

    #[test]
    fn no_asset_uses_unsafe_dom_apis_or_inline_code() {
        for file in FILES.iter() {
            for forbidden in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
                "new Function",
                "<style",
                " style=",
            ] {
                assert!(!file.text.contains(forbidden), "{} has {forbidden}", file.name);
            }
        }
        let index = Asset::find(INDEX).unwrap().text;
        assert_eq!(
            index.matches("<script").count(),
            index.matches("<script type=\"module\" src=").count()
        );
    }

    #[test]
    fn cached_asset_returns_not_modified() {
        let file = Asset::find("app.js").unwrap();
        let response = file.respond(&HeaderMap::new());
        assert_eq!(response.status(), StatusCode::OK);
        assert_eq!(response.headers()[CONTENT_SECURITY_POLICY], POLICY);
        let tag = response.headers()[ETAG].clone();
        let again = file.respond(&HeaderMap::from_iter([(IF_NONE_MATCH, tag)]));
        assert_eq!(again.status(), StatusCode::NOT_MODIFIED);
        let older = HeaderMap::from_iter([(IF_NONE_MATCH, HeaderValue::from_static("\"old\""))]);
        assert_eq!(file.respond(&older).status(), StatusCode::OK);
    }
}
