//! Normalizes request paths before routing, so that authorization and the handlers see the same path.
//!
//! Clients produce repeated slashes when they join a base URL that ends with one. Percent escapes and dot segments are left unchanged:
//! they never select a different route.

use axum::http::Uri;

/// In the Open Inference Protocol, these are empty parameters: clients that fill in a URL template omit the value this way.
const EMPTY_PARAMETERS: [&str; 2] = ["/versions//", "/region//"];

/// The URI with each run of slashes in its path merged into one; `None` if there is nothing to merge.
pub(super) fn normalized(uri: &Uri) -> Option<Uri> {
    let path = uri.path();
    let omits_parameter =
        || path.starts_with("/v2/") && EMPTY_PARAMETERS.iter().any(|part| path.contains(part));
    if !path.contains("//") || omits_parameter() {
        return None;
    }
    let mut target = path.as_bytes().to_vec();
    target.dedup_by(|next, previous| *next == b'/' && *previous == b'/');
    if let Some(query) = uri.query() {
        target.push(b'?');
        target.extend_from_slice(query.as_bytes());
    }
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(target.try_into().ok()?);
    Uri::from_parts(parts).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slashes_are_merged_in_the_path_only() {
        for (given, expected) in [
            ("//version", Some("/version")),
            ("/a///b//?source=s3://c", Some("/a/b/?source=s3://c")),
            ("http://localhost:7400//a", Some("http://localhost:7400/a")),
            ("/v2/models/a/versions//infer", None),
            ("/a/%2F/../b?c=//", None),
        ] {
            let found = normalized(&given.parse().unwrap()).map(|uri| uri.to_string());
            assert_eq!(found.as_deref(), expected, "{given}");
        }
    }
}
