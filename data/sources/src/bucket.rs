//! The objects of a bucket, read and written by code that blocks, as it does with files.
//!
//! Invariant: an object is there whole or not at all, wherever its writer stops.

use std::io::{self, Read, Write};

use bytes::{Buf as _, Bytes};
use covey_files::Fault;
use futures::TryStreamExt as _;
use object_store::aws::AmazonS3;
use object_store::path::Path as ObjectPath;
use object_store::{MultipartUpload, ObjectStore as _, ObjectStoreExt as _};
use tokio::runtime::Handle;

use crate::store;

/// Larger objects travel in parts of this size, each of which has a request's time. S3 takes 10,000 parts.
const PART_BYTES: usize = 8 << 20;

/// A bucket of an S3-compatible store. Clones share their connections.
#[derive(Debug, Clone)]
pub struct Bucket {
    objects: AmazonS3,
    runtime: Handle,
}

impl Bucket {
    /// The bucket of this name in the store that the environment names. It is to be opened on a runtime with several threads.
    pub fn open(name: &str) -> Result<Self, Fault> {
        Ok(Self {
            objects: store::connect(name)?,
            runtime: Handle::current(),
        })
    }

    /// Whether there is an object with this key.
    pub fn has(&self, key: &str) -> io::Result<bool> {
        match self.wait(self.objects.head(&parsed(key)?)) {
            Ok(_) => Ok(true),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The names that stand between this prefix and the next slash in any key.
    pub fn folders(&self, prefix: &str) -> io::Result<Vec<String>> {
        let listed = self.wait(self.objects.list_with_delimiter(Some(&parsed(prefix)?)))?;
        let names = listed.common_prefixes.iter().filter_map(ObjectPath::filename);
        Ok(names.map(str::to_owned).collect())
    }

    /// The key and the length of every object below a prefix.
    pub fn below(&self, prefix: &str) -> io::Result<Vec<(String, u64)>> {
        let listed = self.objects.list(Some(&parsed(prefix)?));
        let listed = listed.map_ok(|object| (object.location.to_string(), object.size));
        self.wait(listed.try_collect())
    }

    /// Deletes an object, if it is there.
    pub fn remove(&self, key: &str) -> io::Result<()> {
        self.wait(self.objects.delete(&parsed(key)?))
    }

    /// The content of an object.
    pub fn read(&self, key: &str) -> io::Result<ObjectReader> {
        let key = parsed(key)?;
        let (size, part) = self.wait(async {
            let found = self.objects.get(&key).await?;
            let size = found.meta.size;
            if size > PART_BYTES as u64 {
                return Ok((size, Bytes::new()));
            }
            Ok((size, found.bytes().await?))
        })?;
        Ok(ObjectReader {
            bucket: self.clone(),
            key,
            size,
            fetched: part.len() as u64,
            part,
        })
    }

    /// Begins an object, which is there after [`ObjectWriter::finish`].
    pub fn create(&self, key: &str) -> io::Result<ObjectWriter> {
        Ok(ObjectWriter {
            bucket: self.clone(),
            key: parsed(key)?,
            part: Vec::new(),
            upload: None,
        })
    }

    fn wait<T>(&self, request: impl Future<Output = object_store::Result<T>>) -> io::Result<T> {
        let answer = tokio::task::block_in_place(|| self.runtime.block_on(request));
        answer.map_err(|error| {
            let kind = match error {
                object_store::Error::NotFound { .. } => io::ErrorKind::NotFound,
                _ => io::ErrorKind::Other,
            };
            io::Error::new(kind, error.to_string())
        })
    }
}

/// An object that is being read.
#[derive(Debug)]
pub struct ObjectReader {
    bucket: Bucket,
    key: ObjectPath,
    size: u64,
    fetched: u64,
    /// What has been fetched and not yet read.
    part: Bytes,
}

impl Read for ObjectReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.part.is_empty() && self.fetched < self.size {
            let range = self.fetched..self.size.min(self.fetched + PART_BYTES as u64);
            self.part = self
                .bucket
                .wait(self.bucket.objects.get_range(&self.key, range))?;
            self.fetched += self.part.len() as u64;
        }
        let count = self.part.len().min(into.len());
        self.part.copy_to_slice(&mut into[..count]);
        Ok(count)
    }
}

/// An object that is being written. If it is dropped, the store is told to forget the parts that it has.
#[derive(Debug)]
pub struct ObjectWriter {
    bucket: Bucket,
    key: ObjectPath,
    /// What has not been sent yet.
    part: Vec<u8>,
    upload: Option<Box<dyn MultipartUpload>>,
}

impl ObjectWriter {
    /// Sends what is left, and makes the object appear.
    pub fn finish(mut self) -> io::Result<()> {
        let (bucket, last) = (&self.bucket, std::mem::take(&mut self.part));
        match &mut self.upload {
            None => bucket.wait(bucket.objects.put(&self.key, last.into()))?,
            Some(upload) => {
                bucket.wait(upload.put_part(last.into()))?;
                bucket.wait(upload.complete())?
            }
        };
        self.upload = None;
        Ok(())
    }

    fn send_part(&mut self) -> io::Result<()> {
        let bucket = &self.bucket;
        let upload = match self.upload.take() {
            Some(upload) => upload,
            None => bucket.wait(bucket.objects.put_multipart(&self.key))?,
        };
        let part = std::mem::take(&mut self.part);
        bucket.wait(self.upload.insert(upload).put_part(part.into()))
    }
}

impl Write for ObjectWriter {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        // A full part waits for more, so that the last one is never empty.
        if self.part.len() == PART_BYTES && !data.is_empty() {
            self.send_part()?;
        }
        let taken = data.len().min(PART_BYTES - self.part.len());
        self.part.extend_from_slice(&data[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for ObjectWriter {
    fn drop(&mut self) {
        if let Some(upload) = &mut self.upload {
            // Parts that stay take room, and are no object.
            let _ = self.bucket.wait(upload.abort());
        }
    }
}

fn parsed(key: &str) -> io::Result<ObjectPath> {
    ObjectPath::parse(key).map_err(io::Error::other)
}
