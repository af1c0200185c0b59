//! Requests the location of a table's current metadata file from an Iceberg REST catalog.
//!
//! Invariant: requests go only to the catalog's URL and to the token endpoint that the operator has configured, whatever the
//! catalog's responses say.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use covey_files::FileReadError;
use covey_files::address::Address;
use covey_files::connection::Credentials;
use covey_sources::http;
use covey_sources::store::Access;
use covey_state::rows::source::IcebergCatalog;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use reqwest::header::{ACCEPT, CONTENT_TYPE, ETAG, HeaderValue, IF_NONE_MATCH};
use reqwest::{Client, Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value as Json;
use tokio::time::Instant;
use url::Url;

use super::metadata::MetadataFile;

/// The timeout of a request, including its response body.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum size of a response.
const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// The maximum number of characters that are quoted from an error response.
const QUOTED_CHARACTERS_MAX: usize = 200;
/// The longest that an access token is used.
const TOKEN_SECONDS_MAX: u64 = 86_400;
/// The characters to escape in a path segment or a query.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// A table in a catalog.
pub(super) struct Catalog {
    /// Without a trailing slash.
    url: String,
    table: String,
    warehouse: Option<String>,
    client: Client,
    credentials: Credentials,
    /// The OAuth 2 access token, and when to renew it.
    token: Option<(String, Instant)>,
    /// The table's URL, which depends on the catalog's configuration.
    endpoint: Option<String>,
    /// The last response, if it had an entity tag.
    last: Option<(HeaderValue, MetadataFile)>,
}

#[derive(Deserialize)]
struct Configuration {
    defaults: Option<BTreeMap<String, Json>>,
    overrides: Option<BTreeMap<String, Json>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct LoadedTable {
    metadata_location: String,
    metadata: TableIdentity,
}

#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct TableIdentity {
    table_uuid: Option<String>,
}

#[derive(Deserialize)]
struct IssuedToken {
    access_token: String,
    /// In seconds; some servers send a string.
    #[serde(default)]
    expires_in: Json,
}

impl Catalog {
    pub(super) fn new(
        catalog: &IcebergCatalog,
        access: &Access,
        credentials: Credentials,
    ) -> Result<Self, FileReadError> {
        let url = match catalog.url.parse::<Address>() {
            Ok(url @ Address::Http(_)) if access.allows(&url) => url.to_string(),
            Ok(_) | Err(_) => {
                let hint = "use an http:// or https:// URL that every node has in --allow-source";
                return Err(FileReadError::new("`catalog.url` is not allowed", hint));
            }
        };
        if !catalog.table.contains('.') || catalog.table.split('.').any(str::is_empty) {
            let message = format!("`catalog.table` is `{}`", catalog.table);
            return Err(FileReadError::new(message, "write it as NAMESPACE.TABLE"));
        }
        let is_https = |url: &str| url.starts_with("https://");
        let has_tls = is_https(&url) || credentials.token_url.as_deref().is_some_and(is_https);
        Ok(Self {
            client: http::client(has_tls, &credentials, REQUEST_TIMEOUT).map_err(|it| failure(&url, &it))?,
            url,
            table: catalog.table.clone(),
            warehouse: catalog.warehouse.clone(),
            credentials,
            token: None,
            endpoint: None,
            last: None,
        })
    }

    /// The table's current metadata file. After an error, the next call starts with the catalog's configuration.
    pub(super) async fn locate(&mut self) -> Result<MetadataFile, FileReadError> {
        let loaded = self.load_table().await;
        loaded.map_err(|reason| failure(&self.url, &reason))
    }

    async fn load_table(&mut self) -> Result<MetadataFile, String> {
        let endpoint = match self.endpoint.take() {
            Some(endpoint) => endpoint,
            None => self.configure().await?,
        };
        let last = self.last.take();
        let tag = last.as_ref().map(|(tag, _)| tag);
        let (response, body) = self.get(&endpoint, tag).await?;
        let (tag, file) = match last {
            Some((tag, file)) if response.status() == StatusCode::NOT_MODIFIED => (Some(tag), file),
            Some(_) | None => {
                let table: LoadedTable = parse(&response, &body, &format!("table `{}`", self.table))?;
                let file = MetadataFile {
                    path: table.metadata_location,
                    version: table.metadata.table_uuid.unwrap_or_default(),
                };
                (response.headers().get(ETAG).cloned(), file)
            }
        };
        self.last = tag.map(|tag| (tag, file.clone()));
        self.endpoint = Some(endpoint);
        Ok(file)
    }

    /// Fetches the catalog's configuration, and returns the table's URL.
    async fn configure(&mut self) -> Result<String, String> {
        let url = match &self.warehouse {
            Some(warehouse) => format!("{}/v1/config?warehouse={}", self.url, escape(warehouse)),
            None => format!("{}/v1/config", self.url),
        };
        let (response, body) = self.get(&url, None).await?;
        let configuration: Configuration = parse(&response, &body, "the configuration")?;
        table_url(&self.url, &configuration, &self.table)
    }

    /// Sends a request, and once more with a new access token if the old one is rejected.
    async fn get(&mut self, url: &str, tag: Option<&HeaderValue>) -> Result<(Response, Vec<u8>), String> {
        const AUTHENTICATION_TIMEOUT: u16 = 419;
        self.token.take_if(|(_, renew_at)| *renew_at <= Instant::now());
        let mut may_renew = self.token.is_some();
        loop {
            if self.token.is_none() && self.credentials.client_id.is_some() {
                self.token = Some(self.request_token().await?);
            }
            let mut request = self.client.get(url).header(ACCEPT, "application/json");
            if let Some(tag) = tag {
                request = request.header(IF_NONE_MATCH, tag.clone());
            }
            let request = match &self.token {
                Some((token, _)) => request.bearer_auth(token),
                None => http::authorize(request, &self.credentials)?,
            };
            let (response, body) = http::send(request, RESPONSE_BYTES_MAX).await?;
            let is_rejected = matches!(response.status().as_u16(), 401 | 403 | AUTHENTICATION_TIMEOUT);
            if !(is_rejected && may_renew) {
                return Ok((response, body));
            }
            self.token = None;
            may_renew = false;
        }
    }

    /// The OAuth 2 client credentials grant.
    async fn request_token(&self) -> Result<(String, Instant), String> {
        let credentials = &self.credentials;
        let url = credentials.token_url.clone();
        let url = url.unwrap_or_else(|| format!("{}/v1/oauth/tokens", self.url));
        let form = format!(
            "grant_type=client_credentials&client_id={}&client_secret={}&scope={}",
            escape(credentials.client_id.as_deref().unwrap_or_default()),
            escape(credentials.client_secret.as_ref().map_or("", |it| it.expose())),
            escape(credentials.scope.as_deref().unwrap_or("catalog")),
        );
        let request = self
            .client
            .post(url)
            .header(CONTENT_TYPE, "application/x-www-form-urlencoded");
        let (response, body) = http::send(request.body(form), RESPONSE_BYTES_MAX).await?;
        let issued: IssuedToken = parse(&response, &body, "an access token")?;
        let seconds = issued.expires_in.as_u64().unwrap_or(TOKEN_SECONDS_MAX);
        let lifetime = Duration::from_secs(seconds.min(TOKEN_SECONDS_MAX));
        Ok((issued.access_token, Instant::now() + lifetime * 9 / 10))
    }
}

/// Omits the access token.
impl fmt::Debug for Catalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Catalog({} in {})", self.table, self.url)
    }
}

impl Configuration {
    fn get(&self, name: &str) -> Option<&str> {
        let mut layers = [&self.overrides, &self.defaults].into_iter().flatten();
        layers.find_map(|layer| layer.get(name)?.as_str())
    }
}

/// Requests only the snapshots that a branch or tag refers to, so that the response does not grow with the history.
fn table_url(base: &str, configuration: &Configuration, table: &str) -> Result<String, String> {
    let prefix = configuration.get("prefix").unwrap_or_default().trim_matches('/');
    let separator = configuration.get("namespace-separator").unwrap_or("%1F");
    let separator = percent_decode_str(separator).decode_utf8_lossy();
    let (namespace, name) = table.rsplit_once('.').unwrap_or_default();
    let resource = format!(
        "/namespaces/{}/tables/{}",
        escape(&namespace.replace('.', &separator)),
        escape(name)
    );
    let slash = if prefix.is_empty() { "" } else { "/" };
    let parse = |url: String| Url::parse(&url).map_err(|error| error.to_string());
    let root = parse(format!("{base}/v1/"))?;
    let url = parse(format!("{base}/v1{slash}{prefix}{resource}?snapshots=refs"))?;
    if url.as_str().starts_with(root.as_str()) && url.path().ends_with(&resource) {
        Ok(url.into())
    } else {
        Err(format!(
            "its prefix `{}` is not a path below its URL",
            quote(prefix)
        ))
    }
}

/// Parses a successful response. An error quotes only the fields that the protocol defines for errors.
fn parse<T: DeserializeOwned>(response: &Response, body: &[u8], subject: &str) -> Result<T, String> {
    let status = response.status();
    if status == StatusCode::OK {
        return serde_json::from_slice(body).map_err(|_| format!("the response for {subject} is invalid"));
    }
    let body: Json = serde_json::from_slice(body).unwrap_or_default();
    let detail = match body["error"]["message"].as_str().or(body["error"].as_str()) {
        _ if status.is_redirection() => ", and redirects are not followed".to_owned(),
        Some(message) => format!(": {}", quote(message)),
        None => String::new(),
    };
    Err(format!("the request for {subject} returned {status}{detail}"))
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

fn quote(text: &str) -> String {
    let printable = text.chars().filter(|character| !character.is_control());
    printable.take(QUOTED_CHARACTERS_MAX).collect()
}

fn failure(url: &str, reason: &str) -> FileReadError {
    let hint = "check `catalog` and its `connection`; reading resumes automatically";
    FileReadError::new(format!("Iceberg catalog `{url}`: {reason}"), hint)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn url(overrides: &Json) -> Result<String, String> {
        let configuration = json!({"defaults": {}, "overrides": overrides});
        let configuration: Configuration = serde_json::from_value(configuration).unwrap();
        table_url("https://catalog/api", &configuration, "a.b/c.my table")
    }

    #[test]
    fn table_url_has_the_prefix_and_the_escaped_identifier() {
        for (overrides, path) in [
            (json!({"uri": "https://other"}), "namespaces/a%1Fb%2Fc"),
            (json!({"prefix": "main%7Cw/x"}), "main%7Cw/x/namespaces/a%1Fb%2Fc"),
            (json!({"namespace-separator": "%2E"}), "namespaces/a.b%2Fc"),
        ] {
            let expected = format!("https://catalog/api/v1/{path}/tables/my%20table?snapshots=refs");
            assert_eq!(url(&overrides), Ok(expected));
        }
    }

    #[test]
    fn prefix_cannot_leave_the_catalog_url() {
        for prefix in ["../../admin", "%2e%2e", "a?b", "a#b", "..\\.."] {
            assert!(url(&json!({ "prefix": prefix })).is_err(), "{prefix}");
        }
    }
}
