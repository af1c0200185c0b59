//! Access to the objects of a bucket, for keys that have been checked.

use std::io;
use std::ops::Range;

use bytes::Bytes;
use covey_files::bucket::BucketName;
use covey_files::is_marker;
use object_store::list::PaginatedListOptions;
use object_store::path::{Error as PathError, Path as ObjectPath};
use object_store::{ObjectMeta, ObjectStoreExt as _};

use super::{Contents, DELTA_LOG, Entry, FILES_MAX, join_path};
use crate::client::Client;

/// The maximum number of keys per listing request.
const PAGE_KEYS_MAX: usize = 1_000;

/// Lists the objects under a key recursively, with `prefix` before each path.
pub(super) async fn walk(client: &Client, directory: &str, prefix: &str) -> io::Result<Contents> {
    let mut pages = Pages::new(client, directory);
    let mut contents = Contents::default();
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
    client: &Client,
    directory: &str,
    after: &str,
    count: usize,
) -> io::Result<Vec<Entry>> {
    let mut pages = Pages::new(client, directory);
    let mut entries = Vec::new();
    pages.options.delimiter = Some("/".into());
    pages.options.offset = (!after.is_empty()).then(|| format!("{}{after}", pages.prefix));
    pages.keys = count.min(PAGE_KEYS_MAX);
    while entries.len() < count {
        match pages.next().await? {
            None => break,
            Some(Page::InvalidKey(_)) => {}
            // Not every store applies the offset.
            Some(Page::Entries(page)) => {
                entries.extend(page.into_iter().filter(|it| it.path.as_str() > after))
            }
        }
    }
    Ok(entries)
}

/// The entry of an object, under the name `path`.
pub(super) async fn head(client: &Client, key: &str, path: String) -> io::Result<Option<Entry>> {
    if key.is_empty() {
        return Ok(None);
    }
    match client.objects.head(&parse_key(key)?).await {
        Ok(object) => Ok(Some(entry(client, path, object))),
        Err(object_store::Error::NotFound { .. }) => Ok(None),
        Err(error) => Err(io_error(error)),
    }
}

pub(super) async fn read(client: &Client, key: &str, range: Range<u64>) -> io::Result<Bytes> {
    client
        .objects
        .get_range(&parse_key(key)?, range)
        .await
        .map_err(io_error)
}

/// A listing in progress. The client fails a whole page for one key that it cannot represent, such as `a//b`, so pages shrink
/// until that key is alone, and the listing continues after it.
struct Pages<'a> {
    client: &'a Client,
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
    fn new(client: &'a Client, directory: &str) -> Self {
        Self {
            client,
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
            let key = match self.client.pages.list_paginated(prefix, options).await {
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
                        Some(entry(self.client, path, object))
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
            self.options.offset = Some(after);
            self.options.page_token = None;
            let path = key.strip_prefix(self.prefix.as_str()).unwrap_or(&key);
            return Ok(Some(Page::InvalidKey(path.to_owned())));
        }
        Ok(None)
    }
}

fn entry(client: &Client, path: String, object: ObjectMeta) -> Entry {
    let version = object.e_tag.map(|tag| match client.bucket {
        // Azure quotes an ETag in a header, but not in a listing.
        BucketName::Azure { .. } => tag.trim_matches('"').to_owned(),
        BucketName::S3(_) | BucketName::Gcs(_) => tag,
    });
    Entry {
        path,
        version: version.unwrap_or_else(|| format!("{} {}", object.size, object.last_modified)),
        bytes: object.size,
    }
}

pub(super) fn parse_key(key: &str) -> io::Result<ObjectPath> {
    ObjectPath::parse(key).map_err(io::Error::other)
}

pub(super) fn io_error(error: object_store::Error) -> io::Error {
    // The client has no typed error for a listing that is denied.
    let message = error.to_string();
    let kind = if message.contains("403 Forbidden") {
        io::ErrorKind::PermissionDenied
    } else {
        io::ErrorKind::Other
    };
    io::Error::new(kind, message)
}
