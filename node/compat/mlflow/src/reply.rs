//! JSON responses.

use axum::response::{IntoResponse, Response};
use covey_http::body::with_length;
use serde::Serialize;
use serde_json::Value as Json;

use super::error::MlflowError;

/// A JSON response.
pub(super) struct Reply(Vec<u8>);

/// The result of a handler.
pub(super) type MlflowResult = Result<Reply, MlflowError>;

impl Reply {
    /// An object without fields.
    pub(super) fn empty() -> Self {
        Self(b"{}".to_vec())
    }

    /// Serializes an object.
    pub(super) fn new(object: &impl Serialize) -> Self {
        let mut text = Vec::new();
        write(&mut text, object);
        Self(text)
    }

    /// A page of a list, written item by item, with the token of the next page.
    pub(super) fn page(
        name: &str,
        items: impl Iterator<Item = impl Serialize>,
        next: Option<String>,
    ) -> Self {
        let mut text = format!("{{\"{name}\":[").into_bytes();
        for (position, item) in items.enumerate() {
            if position > 0 {
                text.push(b',');
            }
            write(&mut text, &item);
        }
        text.push(b']');
        if let Some(next) = next {
            text.extend_from_slice(format!(",\"next_page_token\":{}", Json::from(next)).as_bytes());
        }
        text.push(b'}');
        Self(text)
    }
}

fn write(text: &mut Vec<u8>, object: &impl Serialize) {
    serde_json::to_writer(text, object)
        .expect("responses have string keys, and writing to a Vec cannot fail");
}

impl IntoResponse for Reply {
    fn into_response(self) -> Response {
        with_length("application/json", self.0)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn page_includes_the_next_page_token() {
        let page = Reply::page("runs", [json!(1), json!("a")].into_iter(), Some("t\"".to_owned()));
        let read: Json = serde_json::from_slice(&page.0).unwrap();
        assert_eq!(read, json!({"runs": [1, "a"], "next_page_token": "t\""}));
        let last = Reply::page("runs", std::iter::empty::<Json>(), None);
        assert_eq!(last.0, br#"{"runs":[]}"#);
    }
}
