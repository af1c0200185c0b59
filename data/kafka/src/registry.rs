//! A client for Confluent-compatible schema registries, with a bounded cache.
//!
//! Invariants: only the registry's repeated statement that it has no such schema makes a message invalid. Every other failure,
//! including a schema that cannot be compiled, is an error, after which the same messages are read again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use covey_files::FileReadError;
use covey_files::connection::Credentials;
use covey_sources::http;
use covey_sources::kafka::MissingSchema;
use parking_lot::{Mutex, MutexGuard};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use reqwest::StatusCode;
use serde::Deserialize;
use serde_json::Value as Json;
use tokio::time::{Instant, sleep};

use super::avro::AvroSchema;
use super::protobuf::ProtobufSchema;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum size of a response, and of a schema together with its references.
const SCHEMA_BYTES_MAX: usize = 4 << 20;
/// The maximum number of direct and indirect references of a schema.
const REFERENCES_MAX: usize = 100;
/// The maximum number of cached schemas, and the maximum size of their text.
const CACHED_SCHEMAS_MAX: usize = 256;
const CACHED_BYTES_MAX: usize = 4 << 20;
/// The `error_code` for an unknown schema ID.
const SCHEMA_NOT_FOUND: i64 = 40_403;
/// How long an unknown schema ID is requested again, because a replica of the registry may lag behind a new schema.
const NOT_FOUND_TIMEOUT: Duration = Duration::from_secs(5);
const NOT_FOUND_INTERVAL: Duration = Duration::from_millis(250);
/// The characters that are escaped in a subject.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

#[derive(Debug)]
pub(super) struct SchemaRegistry {
    url: String,
    client: reqwest::Client,
    credentials: Credentials,
    /// Least recently used first.
    cache: Mutex<VecDeque<Cached>>,
    /// Held during requests, so that concurrent readers fetch a schema once.
    loading: tokio::sync::Mutex<()>,
}

/// The schemas of some messages, by ID. `None` stands for one that the registry does not have.
#[derive(Debug, Default)]
pub(super) struct Schemas(pub(super) BTreeMap<u32, Option<Arc<Schema>>>);

/// A compiled schema.
#[derive(Debug)]
pub(super) enum Schema {
    Avro(Box<AvroSchema>),
    Protobuf(ProtobufSchema),
    /// JSON Schema, which is not validated. It is kept if it names Kafka Connect's logical types.
    Json(Option<Json>),
}

#[derive(Debug)]
struct Cached {
    id: u32,
    bytes: usize,
    /// `None` if the registry did not have it in time. It is requested again, but only once per batch.
    schema: Option<Arc<Schema>>,
}

/// A schema as the registry returns it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Document {
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Deserialize)]
struct Reference {
    name: String,
    subject: String,
    version: i64,
}

impl SchemaRegistry {
    /// A client for a URL without a trailing slash. It does not connect yet.
    ///
    /// # Errors
    /// If a certificate cannot be read, or the credentials are of a kind that is not supported.
    pub(super) fn new(url: &str, credentials: Credentials) -> Result<Self, FileReadError> {
        if credentials.client_id.is_some() {
            return Err(registry_error(
                url,
                "`client_id` is not supported; use `username`, `token` or `token_file`",
            ));
        }
        let client = http::client(url.starts_with("https://"), &credentials, REQUEST_TIMEOUT);
        Ok(Self {
            url: url.to_owned(),
            client: client.map_err(|reason| registry_error(url, reason))?,
            credentials,
            cache: Mutex::default(),
            loading: tokio::sync::Mutex::default(),
        })
    }

    /// Looks up schemas. Each ID follows the index of its first message, in ascending order.
    ///
    /// # Errors
    /// If the registry does not respond or responds with an error, or a schema cannot be compiled.
    pub(super) async fn schemas(&self, ids: Vec<(usize, u32)>) -> Result<Schemas, MissingSchema> {
        let mut schemas = Schemas::default();
        let deadline = Instant::now() + NOT_FOUND_TIMEOUT;
        for (message, id) in ids {
            let found = self.schema(id, deadline).await;
            schemas
                .0
                .insert(id, found.map_err(|error| MissingSchema { message, error })?);
        }
        Ok(schemas)
    }

    async fn schema(&self, id: u32, deadline: Instant) -> Result<Option<Arc<Schema>>, FileReadError> {
        let was_missing = match self.cached(id) {
            Some(Some(schema)) => return Ok(Some(schema)),
            Some(None) => true,
            None => false,
        };
        loop {
            if let Some(schema) = self.load(id).await? {
                return Ok(Some(schema));
            }
            if was_missing || Instant::now() >= deadline {
                let bytes = 0;
                let schema = None;
                self.remember(Cached { id, bytes, schema });
                return Ok(None);
            }
            // sleep: the registry does not announce new schemas.
            sleep(NOT_FOUND_INTERVAL).await;
        }
    }

    fn cached(&self, id: u32) -> Option<Option<Arc<Schema>>> {
        let mut cache = self.cache();
        let position = cache.iter().position(|cached| cached.id == id)?;
        let cached = cache.remove(position)?;
        let schema = cached.schema.clone();
        cache.push_back(cached);
        Some(schema)
    }

    fn remember(&self, cached: Cached) {
        let mut cache = self.cache();
        cache.retain(|earlier| earlier.id != cached.id);
        cache.push_back(cached);
        while cache.len() > CACHED_SCHEMAS_MAX
            || cache.iter().map(|cached| cached.bytes).sum::<usize>() > CACHED_BYTES_MAX
        {
            cache.pop_front();
        }
    }

    fn cache(&self) -> MutexGuard<'_, VecDeque<Cached>> {
        self.cache.lock()
    }

    /// Fetches, compiles and caches a schema; `None` if the registry does not have it.
    async fn load(&self, id: u32) -> Result<Option<Arc<Schema>>, FileReadError> {
        let failed = |reason: String| registry_error(&self.url, reason);
        let _loading = self.loading.lock().await;
        if let Some(Some(schema)) = self.cached(id) {
            return Ok(Some(schema));
        }
        let Some(mut document) = self.get(&format!("schemas/ids/{id}")).await.map_err(failed)? else {
            return Ok(None);
        };
        let direct = document.references.take().unwrap_or_default();
        let references = if document.schema_type.as_deref() == Some("JSON") {
            Vec::new()
        } else {
            self.references(direct, document.schema.len())
                .await
                .map_err(failed)?
        };
        let bytes = document.schema.len() + references.iter().map(|(_, text)| text.len()).sum::<usize>();
        let compiled = tokio::task::spawn_blocking(move || compile(&document, &references)).await;
        let compiled = compiled.unwrap_or_else(|error| Err(error.to_string()));
        let schema = Some(Arc::new(compiled.map_err(|reason| {
            FileReadError::new(
                format!("schema {id} of schema registry `{}` cannot be compiled: {reason}", self.url),
                "fix the schema or its references, or delete it permanently to make its messages dead letters; reading resumes automatically",
            )
        })?));
        self.remember(Cached {
            id,
            bytes,
            schema: schema.clone(),
        });
        Ok(schema)
    }

    /// Fetches references depth first. Returns each name and schema after those that it references itself.
    async fn references(
        &self,
        direct: Vec<Reference>,
        mut bytes: usize,
    ) -> Result<Vec<(String, String)>, String> {
        let mut seen = BTreeSet::new();
        let mut ordered = Vec::new();
        let mut path = vec![(None, direct.into_iter())];
        while let Some((_, remaining)) = path.last_mut() {
            let Some(Reference {
                name,
                subject,
                version,
            }) = remaining.next()
            else {
                ordered.extend(path.pop().and_then(|(finished, _)| finished));
                continue;
            };
            if !seen.insert(name.clone()) {
                continue;
            }
            if subject.chars().all(|character| character == '.') {
                return Err(format!("reference `{name}` has the invalid subject `{subject}`"));
            }
            let resource = format!(
                "subjects/{}/versions/{version}?deleted=true",
                utf8_percent_encode(&subject, ESCAPED)
            );
            let document = self
                .get(&resource)
                .await?
                .ok_or_else(|| format!("{resource} does not exist"))?;
            bytes += document.schema.len();
            if seen.len() > REFERENCES_MAX || bytes > SCHEMA_BYTES_MAX {
                return Err(format!(
                    "a schema has more than {REFERENCES_MAX} references or {SCHEMA_BYTES_MAX} bytes"
                ));
            }
            path.push((
                Some((name, document.schema)),
                document.references.unwrap_or_default().into_iter(),
            ));
        }
        Ok(ordered)
    }

    /// Fetches a schema's document; `None` if the registry does not have it.
    async fn get(&self, resource: &str) -> Result<Option<Document>, String> {
        let request = self.client.get(format!("{}/{resource}", self.url));
        let sent = http::send(http::authorize(request, &self.credentials)?, SCHEMA_BYTES_MAX).await;
        let (response, body) = sent.map_err(|reason| format!("{resource}: {reason}"))?;
        let status = response.status();
        if status == StatusCode::OK {
            return serde_json::from_slice(&body)
                .map(Some)
                .map_err(|_| format!("{resource} is not a schema"));
        }
        let error: Json = serde_json::from_slice(&body).unwrap_or_default();
        if status == StatusCode::NOT_FOUND && error["error_code"] == SCHEMA_NOT_FOUND {
            Ok(None)
        } else {
            Err(format!("{resource} has status {status}"))
        }
    }
}

fn compile(document: &Document, references: &[(String, String)]) -> Result<Schema, String> {
    let text = document.schema.as_str();
    match document.schema_type.as_deref().unwrap_or("AVRO") {
        "AVRO" => AvroSchema::parse(text, references).map(|schema| Schema::Avro(Box::new(schema))),
        "PROTOBUF" => ProtobufSchema::compile(text, references).map(Schema::Protobuf),
        "JSON" if text.contains("io.debezium.") || text.contains("org.apache.kafka.connect.") => {
            serde_json::from_str(text)
                .map(|schema| Schema::Json(Some(schema)))
                .map_err(|error| error.to_string())
        }
        "JSON" => Ok(Schema::Json(None)),
        other => Err(format!("its type `{other}` is not AVRO, PROTOBUF or JSON")),
    }
}

fn registry_error(url: &str, reason: impl fmt::Display) -> FileReadError {
    let hint = "check `schema_registry` and the source's `connection`; reading resumes automatically";
    FileReadError::new(format!("schema registry `{url}`: {reason}"), hint)
}
