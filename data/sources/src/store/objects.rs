//! Access to the objects of a bucket, for keys that have been checked.
//!
//! The store is configured by the AWS environment variables, such as `AWS_ENDPOINT_URL` and `AWS_ACCESS_KEY_ID`.

use std::fs::File;
use std::io::{self, Seek as _};
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use covey_files::{FileReadError, is_marker};
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey};
use object_store::list::{PaginatedListOptions, PaginatedListStore as _};
use object_store::path::{Error as PathError, Path as ObjectPath};
use object_store::{
    ClientConfigKey, GetOptions, ObjectMeta, ObjectStore as _, ObjectStoreExt as _, RetryConfig,
};
use tokio::io::AsyncWriteExt as _;

use super::{Contents, DELTA_LOG, Entry, FILES_MAX, join_path};

/// How long an object store request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// Download part size. Each part gets its own request timeout.
const PART_BYTES: u64 = 16 << 20;
/// The maximum number of keys per listing request.
const PAGE_KEYS_MAX: usize = 1_000;

/// Creates a client for a bucket.
pub(crate) fn connect(name: &str) -> Result<AmazonS3, FileReadError> {
    covey_tls::external::install_crypto_provider();
    let retry = RetryConfig {
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let bucket = AmazonS3Builder::from_env()
        .with_bucket_name(name)
        .with_retry(retry);
    let endpoint = bucket
        .get_config_value(&AmazonS3ConfigKey::Endpoint)
        .unwrap_or_default();
    let allows_http = bucket.get_config_value(&AmazonS3ConfigKey::Client(ClientConfigKey::AllowHttp));
    if endpoint.to_ascii_lowercase().starts_with("http://") && allows_http.is_some_and(|it| it == "false") {
        return Err(FileReadError::new(
            format!("`s3://{name}`: the endpoint in the environment uses HTTP without TLS"),
            "set AWS_ALLOW_HTTP=true, or use an https:// URL in AWS_ENDPOINT_URL",
        ));
    }
    bucket
        .build()
        .map_err(|error| store_error(&format!("s3://{name}"), &error))
}

pub(super) fn store_error(name: &str, error: &dyn std::error::Error) -> FileReadError {
    let hint = "check the address, and AWS_ENDPOINT_URL, AWS_REGION and the keys in the environment";
    FileReadError::new(format!("`{name}`: {error}"), hint)
}

/// Lists the objects under a key recursively, with `prefix` before each path.
pub(super) async fn walk(bucket: &AmazonS3, directory: &str, prefix: &str) -> io::Result<Contents> {
    let (mut pages, mut contents) = (Pages::new(bucket, directory), Contents::default());
    while contents.entries.len() + contents.unreadable.len() <= FILES_MAX {
        match pages.next().await? {
            None => break,
            Some(Page::InvalidKey(path)) if path.ends_with('/') || is_marker(&path) => {}
            Some(Page::InvalidKey(path)) => {
                let reason = "its key has an empty, `.` or `..` segment, or a control character";
                contents.unreadable.push((join_path(prefix, &path), reason));
            }
            Some(Page::Entries(entries)) => {
                for entry in entries {
                    let (parent, _) = entry.path.rsplit_once('/').unwrap_or_default();
                    let (table, name) = parent.rsplit_once('/').unwrap_or(("", parent));
                    if name == DELTA_LOG && !is_marker(&format!("{table}/")) {
                        contents.delta_table = Some(join_path(prefix, table));
                    }
                    if !is_marker(&entry.path) {
                        let path = join_path(prefix, &entry.path);
                        contents.entries.push(Entry { path, ..entry });
                    }
                }
            }
        }
    }
    Ok(contents)
}

/// At least `count` of the objects directly under a key whose names are greater than `after`, with their names as paths.
pub(super) async fn children(
    bucket: &AmazonS3,
    directory: &str,
    after: &str,
    count: usize,
) -> io::Result<Vec<Entry>> {
    let (mut pages, mut entries) = (Pages::new(bucket, directory), Vec::new());
    pages.options.delimiter = Some("/".into());
    pages.options.offset = (!after.is_empty()).then(|| format!("{}{after}", pages.prefix));
    pages.keys = count.min(PAGE_KEYS_MAX);
    while entries.len() < count {
        match pages.next().await? {
            None => break,
            Some(Page::InvalidKey(_)) => {}
            Some(Page::Entries(page)) => entries.extend(page),
        }
    }
    Ok(entries)
}

/// The entry of an object, under the name `path`.
pub(super) async fn head(bucket: &AmazonS3, key: &str, path: String) -> io::Result<Option<Entry>> {
    if key.is_empty() {
        return Ok(None);
    }
    match bucket.head(&parse_key(key)?).await {
        Ok(object) => Ok(Some(entry(path, object))),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(io_error(error)),
    }
}

pub(super) async fn read(bucket: &AmazonS3, key: &str, range: Range<u64>) -> io::Result<Bytes> {
    bucket.get_range(&parse_key(key)?, range).await.map_err(io_error)
}

/// Copies an object to an anonymous temporary file.
pub(super) async fn download(bucket: &AmazonS3, key: &str) -> io::Result<File> {
    let key = parse_key(key)?;
    let head = bucket.head(&key).await.map_err(io_error)?;
    let mut copy = tokio::fs::File::from_std(covey_private::temp_file()?);
    for part in 0..head.size.div_ceil(PART_BYTES) {
        // Require the same object version for all parts.
        let options = GetOptions {
            if_match: head.e_tag.clone(),
            range: Some((part * PART_BYTES..head.size.min((part + 1) * PART_BYTES)).into()),
            ..Default::default()
        };
        let response = bucket.get_opts(&key, options).await.map_err(io_error)?;
        copy.write_all(&response.bytes().await.map_err(io_error)?).await?;
    }
    copy.flush().await?;
    let mut copy = copy.into_std().await;
    copy.rewind()?;
    Ok(copy)
}

/// A listing in progress. The client fails a whole page for one key that it cannot represent, such as `a//b`, so pages shrink
/// until that key is alone, and the listing continues after it.
struct Pages<'a> {
    bucket: &'a AmazonS3,
    /// Empty, or ends with a slash.
    prefix: String,
    options: PaginatedListOptions,
    /// The size of the next page; 0 at the end.
    keys: usize,
}

/// A part of a listing, with paths relative to its prefix.
enum Page {
    Entries(Vec<Entry>),
    InvalidKey(String),
}

impl<'a> Pages<'a> {
    fn new(bucket: &'a AmazonS3, directory: &str) -> Self {
        Self {
            bucket,
            prefix: if directory.is_empty() { String::new() } else { format!("{directory}/") },
            options: PaginatedListOptions::default(),
            keys: PAGE_KEYS_MAX,
        }
    }

    async fn next(&mut self) -> io::Result<Option<Page>> {
        while self.keys > 0 {
            let options = PaginatedListOptions {
                max_keys: Some(self.keys),
                ..self.options.clone()
            };
            let prefix = Some(self.prefix.as_str()).filter(|prefix| !prefix.is_empty());
            let key = match self.bucket.list_paginated(prefix, options).await {
                Ok(page) => {
                    self.keys = match page.page_token {
                        Some(_) => (2 * self.keys).min(PAGE_KEYS_MAX),
                        None => 0,
                    };
                    self.options.page_token = page.page_token;
                    let entries = page.result.objects.into_iter().filter_map(|object| {
                        let path = object
                            .location
                            .as_ref()
                            .strip_prefix(self.prefix.as_str())?
                            .to_owned();
                        Some(entry(path, object))
                    });
                    return Ok(Some(Page::Entries(entries.collect())));
                }
                Err(object_store::Error::InvalidPath {
                    source: PathError::EmptySegment { path } | PathError::BadSegment { path, .. },
                }) => path,
                Err(error) => return Err(io_error(error)),
            };
            if self.keys > 1 {
                self.keys /= 2;
                continue;
            }
            // With a delimiter, the key may be a common prefix, which is returned again until all its keys are passed.
            let after = if self.options.delimiter.is_some() && key.ends_with('/') {
                format!("{key}{}", char::MAX)
            } else {
                key.clone()
            };
            if self
                .options
                .offset
                .as_ref()
                .is_some_and(|offset| *offset >= after)
            {
                return Err(io::Error::other(format!(
                    "the listing does not advance beyond `{key}`"
                )));
            }
            (self.options.offset, self.options.page_token) = (Some(after), None);
            let path = key.strip_prefix(self.prefix.as_str()).unwrap_or(&key);
            return Ok(Some(Page::InvalidKey(path.to_owned())));
        }
        Ok(None)
    }
}

fn entry(path: String, object: ObjectMeta) -> Entry {
    let version = object.e_tag;
    Entry {
        path,
        version: version.unwrap_or_else(|| format!("{} {}", object.size, object.last_modified)),
        bytes: object.size,
    }
}

fn parse_key(key: &str) -> io::Result<ObjectPath> {
    ObjectPath::parse(key).map_err(io::Error::other)
}

fn io_error(error: object_store::Error) -> io::Error {
    // The client has no typed error for a listing that is denied.
    let message = error.to_string();
    let kind = if message.contains("403 Forbidden") {
        io::ErrorKind::PermissionDenied
    } else {
        io::ErrorKind::Other
    };
    io::Error::new(kind, message)
}
