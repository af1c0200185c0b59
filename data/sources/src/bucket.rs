//! Blocking, file-like access to the objects in a bucket.
//!
//! Invariant: writes are atomic, no matter when the writer stops.

use std::io::{self, Read, Write};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{Buf as _, Bytes};
use covey_files::FileReadError;
use covey_files::bucket::{BucketConnections, BucketName};
use futures::TryStreamExt as _;
use object_store::path::Path as ObjectPath;
use object_store::{MultipartUpload, ObjectStoreExt as _};
use tokio::runtime::Handle;

use crate::client::Client;

/// Part size for large objects. Each part gets its own request timeout. S3 allows 10,000 parts.
const PART_BYTES: usize = 8 << 20;

/// A bucket of an object store. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Bucket {
    client: Arc<Client>,
    runtime: Handle,
}

impl Bucket {
    /// Opens a bucket for the objects under `prefix`, as a node with its `connections` or else as a user. Requires a multi-threaded runtime.
    pub fn open(
        name: &BucketName,
        prefix: &str,
        connections: Option<&BucketConnections>,
    ) -> Result<Self, FileReadError> {
        let client = match connections {
            Some(connections) => Client::new(name, connections.find(name, prefix)?)?,
            None => Client::new(name, None)?,
        };
        Ok(Self {
            client: Arc::new(client),
            runtime: Handle::current(),
        })
    }

    /// What to check if a request fails.
    pub fn hint(&self) -> &str {
        &self.client.hint
    }

    /// Whether there is an object with this key.
    pub fn exists(&self, key: &str) -> io::Result<bool> {
        match self.block_on(self.client.objects.head(&parse_key(key)?)) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Lists the directory names directly under `prefix`.
    pub fn list_directories(&self, prefix: &str) -> io::Result<Vec<String>> {
        let listed = self.block_on(self.client.objects.list_with_delimiter(Some(&parse_key(prefix)?)))?;
        let names = listed.common_prefixes.iter().filter_map(ObjectPath::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// Lists the key, size and modification time of every object under `prefix`.
    pub fn list_objects(&self, prefix: &str) -> io::Result<Vec<(String, u64, SystemTime)>> {
        let listed = self.client.objects.list(Some(&parse_key(prefix)?));
        let listed = listed.map_ok(|object| {
            (
                object.location.to_string(),
                object.size,
                object.last_modified.into(),
            )
        });
        self.block_on(listed.try_collect())
    }

    /// Deletes an object, if it exists.
    pub fn remove(&self, key: &str) -> io::Result<()> {
        match self.block_on(self.client.objects.delete(&parse_key(key)?)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            deleted => deleted,
        }
    }

    /// Deletes a directory if it is empty. In Azure's hierarchical namespace, it outlives its objects and stays in listings.
    pub fn remove_empty_directory(&self, key: &str) -> io::Result<()> {
        // The client reports a directory as missing, so this never deletes an object. Azure rejects a directory that is not empty.
        if matches!(self.client.bucket, BucketName::Azure { .. }) && !self.exists(key)? {
            self.remove(key)?;
        }
        Ok(())
    }

    /// Opens an object for reading.
    pub fn read(&self, key: &str) -> io::Result<ObjectReader> {
        let key = parse_key(key)?;
        let (size, part) = self.block_on(async {
            let object = self.client.objects.get(&key).await?;
            let size = object.meta.size;
            if size > PART_BYTES as u64 {
                return Ok((size, Bytes::new()));
            }
            Ok((size, object.bytes().await?))
        })?;
        Ok(ObjectReader {
            bucket: self.clone(),
            key,
            size,
            fetched: part.len() as u64,
            part,
        })
    }

    /// Starts writing an object, which becomes visible after [`ObjectWriter::finish`].
    pub fn create(&self, key: &str) -> io::Result<ObjectWriter> {
        Ok(ObjectWriter {
            bucket: self.clone(),
            key: parse_key(key)?,
            part: Vec::new(),
            upload: None,
        })
    }

    fn block_on<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let result = tokio::task::block_in_place(|| self.runtime.block_on(request));
        result.map_err(|error| {
            let kind = match error {
                object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
                _ => io::ErrorKind::Other,
            };
            io::Error::new(kind, error.to_string())
        })
    }
}

/// Reads an object.
#[derive(Debug)]
pub struct ObjectReader {
    bucket: Bucket,
    key: ObjectPath,
    size: u64,
    fetched: u64,
    /// Fetched but unread data.
    part: Bytes,
}

impl Read for ObjectReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() && self.fetched < self.size {
            let range = self.fetched..self.size.min(self.fetched + PART_BYTES as u64);
            self.part = self
                .bucket
                .block_on(self.bucket.client.objects.get_range(&self.key, range))?;
            self.fetched += self.part.len() as u64;
        }
        let count = self.part.len().min(buffer.len());
        self.part.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

/// Writes an object. Dropping it aborts the multipart upload.
#[derive(Debug)]
pub struct ObjectWriter {
    bucket: Bucket,
    key: ObjectPath,
    /// Buffered data that has not been uploaded.
    part: Vec<u8>,
    upload: Option<Box<dyn MultipartUpload>>,
}

impl ObjectWriter {
    /// Uploads the remaining data and completes the object.
    pub fn finish(mut self) -> io::Result<()> {
        let bucket = &self.bucket;
        let last = std::mem::take(&mut self.part);
        match &mut self.upload {
            None => bucket.block_on(bucket.client.objects.put(&self.key, last.into()))?,
            Some(upload) => {
                bucket.block_on(upload.put_part(last.into()))?;
                bucket.block_on(upload.complete())?
            }
        };
        self.upload = None;
        Ok(())
    }

    fn send_part(&mut self) -> io::Result<()> {
        let bucket = &self.bucket;
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => bucket.block_on(bucket.client.objects.put_multipart(&self.key))?,
        };
        let part = std::mem::take(&mut self.part);
        bucket.block_on(self.upload.insert(upload).put_part(part.into()))
    }
}

impl Write for ObjectWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        // Hold a full part until more data arrives, so that the last part is never empty.
        if self.part.len() == PART_BYTES && !data.is_empty() {
            self.send_part()?;
        }
        let count = data.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&data[..count]);
        Ok(count)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for ObjectWriter {
    fn drop(&mut self) {
        if let Some(upload) = &mut self.upload {
            // Best effort: leftover parts use storage but never become an object.
            let _ = self.bucket.block_on(upload.abort());
        }
    }
}

fn parse_key(key: &str) -> io::Result<ObjectPath> {
    ObjectPath::parse(key).map_err(io::Error::other)
}
