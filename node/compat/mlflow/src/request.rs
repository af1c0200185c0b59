//! Parses MLflow request fields from the GET query, the path or a JSON body.

use std::collections::BTreeMap;

use axum::body::Bytes;
use axum::extract::{FromRequest, FromRequestParts, MatchedPath, RawPathParams, Request};
use axum::http::Method;
use axum::http::request::Parts;
use covey_auth::{FileAccess, Visibility};
use covey_http::admission::Guard;
use covey_http::body::receive_within;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::memory::Purpose;
use covey_state::Timestamp;
use serde_json::{Map, Value as Json};

use super::error::MlflowError;
use super::importer::Importing;
use super::query;

/// The purpose of the reserved memory, for error messages.
const READING: Purpose = Purpose {
    what: "reading this request",
    hint: "log less at a time",
};
/// The memory of a parsed object with its first fields, and of each additional value.
const OBJECT_BYTES: u64 = 700;
const VALUE_BYTES: u64 = 200;
/// Values are quoted in errors up to this many characters.
const QUOTED_MAX: usize = 100;

/// The router's state. A handler reaches the node only through an [`MlflowRequest`], so it cannot skip authorization.
#[derive(Clone)]
pub(super) struct NodeState(Context);

/// A parsed request with its context. The object that it addresses has been authorized.
pub(super) struct MlflowRequest {
    pub(super) context: Context,
    pub(super) caller: Caller,
    pub(super) fields: Fields,
    pub(super) files: FileAccess,
    pub(super) visibility: Visibility,
    /// Whether the request path is under `/import`.
    pub(super) is_importing: bool,
}

/// A request whose only field is the artifact path in its URL. Its body is left for the handler.
pub(super) struct FileRequest(pub(super) MlflowRequest);

impl NodeState {
    pub(super) const fn new(context: Context) -> Self {
        Self(context)
    }
}

impl MlflowRequest {
    /// Adds the route's parameters to the fields, and authorizes the request.
    async fn authorized(
        head: &mut Parts,
        state: &NodeState,
        mut fields: Fields,
    ) -> Result<Self, MlflowError> {
        let parameters = RawPathParams::from_request_parts(head, state).await.ok();
        for (name, value) in parameters.iter().flatten() {
            fields.values.insert(name.to_owned(), Json::from(value));
        }
        let request = Self {
            context: state.0.clone(),
            caller: caller_of(head),
            fields,
            files: Guard::files(&head.extensions)?,
            visibility: Guard::visibility(&head.extensions)?,
            is_importing: head.extensions.get::<Importing>().is_some(),
        };
        let route = head.extensions.get::<MatchedPath>().cloned();
        request
            .authorize(route.as_ref().map_or("", MatchedPath::as_str))
            .await?;
        Ok(request)
    }
}

impl FromRequest<NodeState> for MlflowRequest {
    type Rejection = MlflowError;

    async fn from_request(request: Request, state: &NodeState) -> Result<Self, MlflowError> {
        let (mut head, body) = request.into_parts();
        let context = &state.0;
        let caller = caller_of(&head);
        let fields = match head.uri.query() {
            Some(query) if head.method == Method::GET => Fields::from_query(query)?,
            _ => {
                let resources = (&context.memory.requests, &context.compute);
                let body = receive_within(resources, &caller, &head.headers, body).await?;
                caller.reserve(&context.memory.requests, READING, parsed_size(&body))?;
                Fields::from_json(&body)?
            }
        };
        Self::authorized(&mut head, state, fields).await
    }
}

impl FromRequestParts<NodeState> for FileRequest {
    type Rejection = MlflowError;

    async fn from_request_parts(head: &mut Parts, state: &NodeState) -> Result<Self, MlflowError> {
        MlflowRequest::authorized(head, state, Fields::default())
            .await
            .map(Self)
    }
}

/// An upper bound on the memory of parsed JSON. `{"":0},` takes a hundred times its length.
fn parsed_size(text: &[u8]) -> u64 {
    let cost = |byte: &u8| match byte {
        b'{' => OBJECT_BYTES,
        b'[' | b',' => VALUE_BYTES,
        _ => 1,
    };
    text.iter().map(cost).sum()
}

/// The caller identified by the admission middleware.
fn caller_of(head: &Parts) -> Caller {
    let caller = head.extensions.get::<Caller>();
    caller.cloned().unwrap_or_else(|| Caller::internal("anonymous"))
}

/// The fields of a request or a nested object. As in MLflow, empty strings and nulls count as absent.
#[derive(Debug, Default)]
pub(super) struct Fields {
    /// Where the object is, such as `metrics[2].`; empty for the request itself.
    prefix: String,
    values: Map<String, Json>,
}

impl Fields {
    /// Parses a query string. A repeated parameter becomes a list.
    pub(super) fn from_query(query: &str) -> Result<Self, MlflowError> {
        let mut values = Map::new();
        for (name, value) in query::parameters(query)? {
            let value = Json::from(value);
            match values.get_mut(&name) {
                None => drop(values.insert(name, value)),
                Some(Json::Array(all)) => all.push(value),
                Some(first) => *first = Json::Array(vec![first.take(), value]),
            }
        }
        let prefix = String::new();
        Ok(Self { prefix, values })
    }

    fn from_json(body: &Bytes) -> Result<Self, MlflowError> {
        if body.is_empty() {
            return Ok(Self::default());
        }
        let values = serde_json::from_slice(body);
        let values = values
            .map_err(|error| MlflowError::invalid(format!("The request is not a JSON object: {error}")))?;
        let prefix = String::new();
        Ok(Self { prefix, values })
    }

    /// A required string.
    pub(super) fn string(&self, name: &str) -> Result<&str, MlflowError> {
        self.optional_string(name)?.ok_or_else(|| self.missing(name))
    }

    pub(super) fn optional_string(&self, name: &str) -> Result<Option<&str>, MlflowError> {
        match self.get(name) {
            None => Ok(None),
            Some(Json::String(text)) => Ok(Some(text)),
            Some(other) => Err(self.invalid_value(name, other, "expected a string")),
        }
    }

    /// A string that defaults to empty.
    pub(super) fn string_or_empty(&self, name: &str) -> Result<&str, MlflowError> {
        Ok(self.optional_string(name)?.unwrap_or_default())
    }

    /// The id of a run, which old clients call `run_uuid`.
    pub(super) fn run_id(&self) -> Result<&str, MlflowError> {
        match self.optional_string("run_id")? {
            Some(id) => Ok(id),
            None => self
                .optional_string("run_uuid")?
                .ok_or_else(|| self.missing("run_id")),
        }
    }

    /// An optional integer.
    pub(super) fn integer(&self, name: &str) -> Result<Option<i64>, MlflowError> {
        let Some(raw) = self.get(name) else {
            return Ok(None);
        };
        let number = match raw {
            Json::Number(number) => number.as_i64(),
            Json::String(text) => text.parse().ok(),
            _ => None,
        };
        let number = number.ok_or_else(|| self.invalid_value(name, raw, "expected an integer"))?;
        Ok(Some(number))
    }

    /// An integer from 1 to `max`, or `default` if absent.
    pub(super) fn count(&self, name: &str, default: usize, max: usize) -> Result<usize, MlflowError> {
        let Some(number) = self.integer(name)? else {
            return Ok(default);
        };
        let count = usize::try_from(number)
            .ok()
            .filter(|count| (1..=max).contains(count));
        count.ok_or_else(|| self.invalid_value(name, &number.into(), &format!("it must be from 1 to {max}")))
    }

    /// An optional timestamp in milliseconds.
    pub(super) fn timestamp(&self, name: &str) -> Result<Option<Timestamp>, MlflowError> {
        let millis = self.integer(name)?;
        Ok(millis.map(|millis| Timestamp::from_micros(millis.saturating_mul(1_000))))
    }

    /// A required float, which may be non-finite.
    pub(super) fn float(&self, name: &str) -> Result<f64, MlflowError> {
        let raw = self.get(name).ok_or_else(|| self.missing(name))?;
        let value = match raw {
            Json::Number(number) => number.as_f64(),
            // The parser also accepts `NaN`, `Infinity` and `-Infinity`.
            Json::String(text) => text.parse().ok(),
            _ => None,
        };
        value.ok_or_else(|| self.invalid_value(name, raw, "expected a number"))
    }

    /// Whether a flag is set.
    pub(super) fn flag(&self, name: &str) -> Result<bool, MlflowError> {
        match self.get(name) {
            None => Ok(false),
            Some(Json::Bool(flag)) => Ok(*flag),
            Some(Json::String(text)) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(Json::String(text)) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(other) => Err(self.invalid_value(name, other, "expected true or false")),
        }
    }

    /// A list of strings. A single query parameter is a one-element list.
    pub(super) fn strings(&self, name: &str) -> Result<Vec<String>, MlflowError> {
        let parse = |value: &Json| match value {
            Json::String(text) => Ok(text.clone()),
            other => Err(self.invalid_value(name, other, "expected a list of strings")),
        };
        match self.get(name) {
            None => Ok(Vec::new()),
            Some(Json::Array(values)) => values.iter().map(parse).collect(),
            Some(single) => Ok(vec![parse(single)?]),
        }
    }

    /// A list of objects.
    pub(super) fn objects(&self, name: &str) -> Result<Vec<Self>, MlflowError> {
        let values = match self.get(name) {
            None => return Ok(Vec::new()),
            Some(Json::Array(values)) => values,
            Some(other) => return Err(self.invalid_value(name, other, "expected a list of objects")),
        };
        let parse = |(position, value): (usize, &Json)| match value {
            Json::Object(values) => Ok(Self {
                prefix: format!("{}{name}[{position}].", self.prefix),
                values: values.clone(),
            }),
            other => Err(self.invalid_value(name, other, "expected a list of objects")),
        };
        values.iter().enumerate().map(parse).collect()
    }

    /// A nested object, which is empty if absent.
    pub(super) fn object(&self, name: &str) -> Result<Self, MlflowError> {
        let values = match self.get(name) {
            None => Map::new(),
            Some(Json::Object(values)) => values.clone(),
            Some(other) => return Err(self.invalid_value(name, other, "expected an object")),
        };
        let prefix = format!("{}{name}.", self.prefix);
        Ok(Self { prefix, values })
    }

    /// Key-value pairs, as used for tags and parameters.
    pub(super) fn pairs(&self, name: &str) -> Result<Vec<(String, String)>, MlflowError> {
        let pair = |fields: &Self| {
            Ok((
                fields.string("key")?.to_owned(),
                fields.string_or_empty("value")?.to_owned(),
            ))
        };
        self.objects(name)?.iter().map(pair).collect()
    }

    /// The tags. The last value of each key wins.
    pub(super) fn tags(&self) -> Result<BTreeMap<String, String>, MlflowError> {
        Ok(self.pairs("tags")?.into_iter().collect())
    }

    /// Whether a field is present, even if it is empty.
    pub(super) fn has(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|value| !value.is_null())
    }

    fn get(&self, name: &str) -> Option<&Json> {
        let value = self.values.get(name)?;
        (!value.is_null() && value.as_str() != Some("")).then_some(value)
    }

    pub(super) fn missing(&self, name: &str) -> MlflowError {
        MlflowError::invalid(format!(
            "Missing value for required parameter '{}{name}'.",
            self.prefix
        ))
    }

    /// The error for a list with an invalid element.
    pub(super) fn invalid_element(&self, name: &str, error: &MlflowError) -> MlflowError {
        let list = self.values.get(name).unwrap_or(&Json::Null);
        self.invalid_value(name, list, error.reason())
    }

    fn invalid_value(&self, name: &str, value: &Json, reason: &str) -> MlflowError {
        let value: String = value.to_string().chars().take(QUOTED_MAX).collect();
        MlflowError::invalid(format!(
            "Invalid value {value} for parameter '{}{name}' supplied: {reason}",
            self.prefix
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(json: &Json) -> Fields {
        Fields::from_json(&Bytes::from(json.to_string())).unwrap()
    }

    fn reason<T: std::fmt::Debug>(read: Result<T, MlflowError>) -> String {
        format!("{:?}", read.unwrap_err())
    }

    #[test]
    fn errors_name_the_missing_or_invalid_field() {
        let fields =
            fields(&json!({"name": 123, "empty": "", "tags": [{"key": "a", "value": "b"}, {"value": "c"}]}));
        assert!(reason(fields.string("name")).contains("Invalid value 123 for parameter 'name' supplied"));
        assert!(reason(fields.string("empty")).contains("Missing value for required parameter 'empty'"));
        assert!(reason(fields.pairs("tags")).contains("required parameter 'tags[1].key'"));
        let error = fields.pairs("tags").unwrap_err();
        let message = format!("{:?}", fields.invalid_element("tags", &error));
        assert!(
            message.contains("for parameter 'tags' supplied: Missing value"),
            "{message}"
        );
        assert!(reason(fields.run_id()).contains("required parameter 'run_id'"));
        assert!(reason(fields.count("name", 10, 100)).contains("it must be from 1 to 100"));
    }

    #[test]
    fn numbers_parse_from_strings_and_may_be_non_finite() {
        let fields = fields(&json!({"step": "3", "at": 17, "nan": "NaN", "inf": "-Infinity", "x": 0.5}));
        assert_eq!(fields.integer("step").unwrap(), Some(3));
        assert_eq!(
            fields.timestamp("at").unwrap(),
            Some(Timestamp::from_micros(17_000))
        );
        assert!(fields.float("nan").unwrap().is_nan());
        assert_eq!(fields.float("inf").unwrap(), f64::NEG_INFINITY);
        assert_eq!(fields.float("x").unwrap(), 0.5);
        assert!(fields.integer("x").is_err());
    }

    #[test]
    fn repeated_query_parameter_is_a_list() {
        let fields = Fields::from_query("order_by=a&order_by=b+DESC&filter=x&order_by=c").unwrap();
        assert_eq!(fields.strings("order_by").unwrap(), ["a", "b DESC", "c"]);
        assert_eq!(fields.strings("filter").unwrap(), ["x"]);
        assert_eq!(fields.strings("stages").unwrap(), Vec::<String>::new());
    }
}
