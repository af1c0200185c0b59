//! Parses MLflow request fields from the GET query, the path or a JSON body.

use std::collections::BTreeMap;

use axum::RequestExt as _;
use axum::body::Bytes;
use axum::extract::{FromRequest, RawPathParams, Request};
use axum::http::Method;
use covey_auth::FileAccess;
use covey_http::body::receive_within;
use covey_http::front::Guard;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::memory::Purpose;
use covey_state::Timestamp;
use serde_json::{Map, Value as Json};

use super::importer::Importing;
use super::query;
use super::refused::Refused;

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

/// A parsed request with its context.
pub(super) struct Asked {
    pub(super) context: Context,
    pub(super) caller: Caller,
    pub(super) fields: Fields,
    pub(super) files: FileAccess,
    /// Whether the request path is under `/import`.
    pub(super) is_importing: bool,
}

impl FromRequest<Context> for Asked {
    type Rejection = Refused;

    async fn from_request(mut request: Request, context: &Context) -> Result<Self, Refused> {
        let caller = caller_of(&request);
        let parameters = request.extract_parts::<RawPathParams>().await.ok();
        let (head, body) = request.into_parts();
        let mut fields = match head.uri.query().filter(|_| head.method == Method::GET) {
            Some(query) => Fields::of_query(query)?,
            None => {
                let room = (&context.memory.requests, &context.compute);
                let body = receive_within(room, &caller, &head.headers, body).await?;
                caller.take(&context.memory.requests, READING, weight(&body))?;
                Fields::of_json(&body)?
            }
        };
        for (name, value) in parameters.iter().flatten() {
            fields.values.insert(name.to_owned(), Json::from(value));
        }
        Ok(Self {
            context: context.clone(),
            caller,
            fields,
            files: Guard::files(&head.extensions)?,
            is_importing: head.extensions.get::<Importing>().is_some(),
        })
    }
}

/// An upper bound on the memory of parsed JSON. `{"":0},` takes a hundred times its length.
fn weight(text: &[u8]) -> u64 {
    let of = |byte: &u8| match byte {
        b'{' => OBJECT_BYTES,
        b'[' | b',' => VALUE_BYTES,
        _ => 1,
    };
    text.iter().map(of).sum()
}

/// The caller identified by the admission middleware.
pub(super) fn caller_of(request: &Request) -> Caller {
    let caller = request.extensions().get::<Caller>();
    caller.cloned().unwrap_or_else(|| Caller::internal("anonymous"))
}

/// The fields of a request or a nested object. As in MLflow, empty strings and nulls count as absent.
#[derive(Debug, Default)]
pub(super) struct Fields {
    /// Where the object is, such as `metrics[2].`; empty for the request itself.
    place: String,
    values: Map<String, Json>,
}

impl Fields {
    /// Parses a query string. A repeated parameter becomes a list.
    pub(super) fn of_query(query: &str) -> Result<Self, Refused> {
        let mut values = Map::new();
        for (name, value) in query::parameters(query)? {
            let value = Json::from(value);
            match values.get_mut(&name) {
                None => drop(values.insert(name, value)),
                Some(Json::Array(all)) => all.push(value),
                Some(first) => *first = Json::Array(vec![first.take(), value]),
            }
        }
        let place = String::new();
        Ok(Self { place, values })
    }

    fn of_json(body: &Bytes) -> Result<Self, Refused> {
        if body.is_empty() {
            return Ok(Self::default());
        }
        let values = serde_json::from_slice(body);
        let values =
            values.map_err(|error| Refused::invalid(format!("The request is not a JSON object: {error}")))?;
        let place = String::new();
        Ok(Self { place, values })
    }

    /// A required string.
    pub(super) fn text(&self, name: &str) -> Result<&str, Refused> {
        self.some_text(name)?.ok_or_else(|| self.missing(name))
    }

    /// An optional string.
    pub(super) fn some_text(&self, name: &str) -> Result<Option<&str>, Refused> {
        match self.given(name) {
            None => Ok(None),
            Some(Json::String(text)) => Ok(Some(text)),
            Some(other) => Err(self.wrong(name, other, "expected a string")),
        }
    }

    /// A string that defaults to empty.
    pub(super) fn any_text(&self, name: &str) -> Result<&str, Refused> {
        Ok(self.some_text(name)?.unwrap_or_default())
    }

    /// The id of a run, which old clients call `run_uuid`.
    pub(super) fn run_id(&self) -> Result<&str, Refused> {
        match self.some_text("run_id")? {
            Some(id) => Ok(id),
            None => self.some_text("run_uuid")?.ok_or_else(|| self.missing("run_id")),
        }
    }

    /// An optional integer.
    pub(super) fn number(&self, name: &str) -> Result<Option<i64>, Refused> {
        let Some(given) = self.given(name) else {
            return Ok(None);
        };
        let number = match given {
            Json::Number(number) => number.as_i64(),
            Json::String(text) => text.parse().ok(),
            _ => None,
        };
        let number = number.ok_or_else(|| self.wrong(name, given, "expected an integer"))?;
        Ok(Some(number))
    }

    /// An integer from 1 to `most`, or `default` if absent.
    pub(super) fn count(&self, name: &str, default: usize, most: usize) -> Result<usize, Refused> {
        let Some(number) = self.number(name)? else {
            return Ok(default);
        };
        let count = usize::try_from(number)
            .ok()
            .filter(|count| (1..=most).contains(count));
        count.ok_or_else(|| self.wrong(name, &number.into(), &format!("it must be from 1 to {most}")))
    }

    /// An optional timestamp in milliseconds.
    pub(super) fn moment(&self, name: &str) -> Result<Option<Timestamp>, Refused> {
        let millis = self.number(name)?;
        Ok(millis.map(|millis| Timestamp::from_micros(millis.saturating_mul(1_000))))
    }

    /// A required float, which may be non-finite.
    pub(super) fn value(&self, name: &str) -> Result<f64, Refused> {
        let given = self.given(name).ok_or_else(|| self.missing(name))?;
        let value = match given {
            Json::Number(number) => number.as_f64(),
            // The parser also accepts `NaN`, `Infinity` and `-Infinity`.
            Json::String(text) => text.parse().ok(),
            _ => None,
        };
        value.ok_or_else(|| self.wrong(name, given, "expected a number"))
    }

    /// Whether a flag is set.
    pub(super) fn flag(&self, name: &str) -> Result<bool, Refused> {
        match self.given(name) {
            None => Ok(false),
            Some(Json::Bool(flag)) => Ok(*flag),
            Some(Json::String(text)) if text.eq_ignore_ascii_case("true") => Ok(true),
            Some(Json::String(text)) if text.eq_ignore_ascii_case("false") => Ok(false),
            Some(other) => Err(self.wrong(name, other, "expected true or false")),
        }
    }

    /// A list of strings. A single query parameter is a one-element list.
    pub(super) fn texts(&self, name: &str) -> Result<Vec<String>, Refused> {
        let each = |value: &Json| match value {
            Json::String(text) => Ok(text.clone()),
            other => Err(self.wrong(name, other, "expected a list of strings")),
        };
        match self.given(name) {
            None => Ok(Vec::new()),
            Some(Json::Array(values)) => values.iter().map(each).collect(),
            Some(single) => Ok(vec![each(single)?]),
        }
    }

    /// A list of objects.
    pub(super) fn objects(&self, name: &str) -> Result<Vec<Self>, Refused> {
        let values = match self.given(name) {
            None => return Ok(Vec::new()),
            Some(Json::Array(values)) => values,
            Some(other) => return Err(self.wrong(name, other, "expected a list of objects")),
        };
        let each = |(position, value): (usize, &Json)| match value {
            Json::Object(values) => Ok(Self {
                place: format!("{}{name}[{position}].", self.place),
                values: values.clone(),
            }),
            other => Err(self.wrong(name, other, "expected a list of objects")),
        };
        values.iter().enumerate().map(each).collect()
    }

    /// A nested object, which is empty if absent.
    pub(super) fn object(&self, name: &str) -> Result<Self, Refused> {
        let values = match self.given(name) {
            None => Map::new(),
            Some(Json::Object(values)) => values.clone(),
            Some(other) => return Err(self.wrong(name, other, "expected an object")),
        };
        let place = format!("{}{name}.", self.place);
        Ok(Self { place, values })
    }

    /// Key-value pairs, as used for tags and parameters.
    pub(super) fn pairs(&self, name: &str) -> Result<Vec<(String, String)>, Refused> {
        let pair = |fields: &Self| {
            Ok((
                fields.text("key")?.to_owned(),
                fields.any_text("value")?.to_owned(),
            ))
        };
        self.objects(name)?.iter().map(pair).collect()
    }

    /// The tags. The last value of each key wins.
    pub(super) fn tags(&self) -> Result<BTreeMap<String, String>, Refused> {
        Ok(self.pairs("tags")?.into_iter().collect())
    }

    /// Whether a field is present, even if it is empty.
    pub(super) fn has(&self, name: &str) -> bool {
        self.values.get(name).is_some_and(|value| !value.is_null())
    }

    fn given(&self, name: &str) -> Option<&Json> {
        let value = self.values.get(name)?;
        (!value.is_null() && value.as_str() != Some("")).then_some(value)
    }

    /// The error for a missing field.
    pub(super) fn missing(&self, name: &str) -> Refused {
        Refused::invalid(format!(
            "Missing value for required parameter '{}{name}'.",
            self.place
        ))
    }

    /// The error for a list with an invalid element.
    pub(super) fn within(&self, name: &str, refused: &Refused) -> Refused {
        let list = self.values.get(name).unwrap_or(&Json::Null);
        self.wrong(name, list, refused.reason())
    }

    /// The error for an invalid field value.
    fn wrong(&self, name: &str, value: &Json, reason: &str) -> Refused {
        let value: String = value.to_string().chars().take(QUOTED_MAX).collect();
        Refused::invalid(format!(
            "Invalid value {value} for parameter '{}{name}' supplied: {reason}",
            self.place
        ))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn fields(json: &Json) -> Fields {
        Fields::of_json(&Bytes::from(json.to_string())).unwrap()
    }

    fn reason<T: std::fmt::Debug>(read: Result<T, Refused>) -> String {
        format!("{:?}", read.unwrap_err())
    }

    #[test]
    fn a_field_that_is_missing_or_wrong_is_named() {
        let fields =
            fields(&json!({"name": 123, "empty": "", "tags": [{"key": "a", "value": "b"}, {"value": "c"}]}));
        assert!(reason(fields.text("name")).contains("Invalid value 123 for parameter 'name' supplied"));
        assert!(reason(fields.text("empty")).contains("Missing value for required parameter 'empty'"));
        assert!(reason(fields.pairs("tags")).contains("required parameter 'tags[1].key'"));
        let refused = fields.pairs("tags").unwrap_err();
        let whole = format!("{:?}", fields.within("tags", &refused));
        assert!(
            whole.contains("for parameter 'tags' supplied: Missing value"),
            "{whole}"
        );
        assert!(reason(fields.run_id()).contains("required parameter 'run_id'"));
        assert!(reason(fields.count("name", 10, 100)).contains("it must be from 1 to 100"));
    }

    #[test]
    fn numbers_come_as_texts_too_and_values_may_be_none() {
        let fields = fields(&json!({"step": "3", "at": 17, "nan": "NaN", "inf": "-Infinity", "x": 0.5}));
        assert_eq!(fields.number("step").unwrap(), Some(3));
        assert_eq!(fields.moment("at").unwrap(), Some(Timestamp::from_micros(17_000)));
        assert!(fields.value("nan").unwrap().is_nan());
        assert_eq!(fields.value("inf").unwrap(), f64::NEG_INFINITY);
        assert_eq!(fields.value("x").unwrap(), 0.5);
        assert!(fields.number("x").is_err());
    }

    #[test]
    fn a_parameter_that_is_there_several_times_is_a_list() {
        let fields = Fields::of_query("order_by=a&order_by=b+DESC&filter=x&order_by=c").unwrap();
        assert_eq!(fields.texts("order_by").unwrap(), ["a", "b DESC", "c"]);
        assert_eq!(fields.texts("filter").unwrap(), ["x"]);
        assert_eq!(fields.texts("stages").unwrap(), Vec::<String>::new());
    }
}
