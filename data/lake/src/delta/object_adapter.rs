//! Presents a [`Store`] as a read-only object store of the version that Delta Kernel uses.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use async_trait::async_trait;
use bytes::Bytes;
use covey_sources::store::{Entry, Store};
use delta_kernel::object_store::path::Path;
use delta_kernel::object_store::{
    Attributes, CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};

/// Files are streamed in parts of this size.
const PART_BYTES: u64 = 4 << 20;

/// A table's directory. Listings are sorted and not recursive, which is all that the kernel needs.
#[derive(Debug)]
pub(super) struct ObjectAdapter(pub(super) Arc<Store>);

impl fmt::Display for ObjectAdapter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0.directory)
    }
}

#[async_trait]
impl ObjectStore for ObjectAdapter {
    async fn get_opts(&self, location: &Path, options: GetOptions) -> Result<GetResult> {
        let path = location.to_string();
        let entry = self.0.head(&path).await.map_err(store_error)?;
        let entry = entry.ok_or_else(|| Error::NotFound {
            path: path.clone(),
            source: "no such file".into(),
        })?;
        let range = match options.range {
            _ if options.head => 0..0,
            Some(range) => range.as_range(entry.bytes).map_err(store_error)?,
            None => 0..entry.bytes,
        };
        Ok(GetResult {
            payload: GetResultPayload::Stream(parts(Arc::clone(&self.0), path, range.clone())),
            meta: object_meta(entry)?,
            range,
            attributes: Attributes::default(),
        })
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.list_with_offset(prefix, &Path::default())
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = Arc::clone(&self.0);
        let directory = prefix.map(Path::to_string).unwrap_or_default();
        let offset = offset.to_string();
        let listed = async move {
            let after = offset.strip_prefix(directory.as_str()).unwrap_or_default();
            let entries = store.children(&directory, after.trim_start_matches('/')).await;
            Ok::<_, Error>(stream::iter(
                entries.map_err(store_error)?.into_iter().map(object_meta),
            ))
        };
        stream::once(listed).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, _prefix: Option<&Path>) -> Result<ListResult> {
        Err(unsupported())
    }

    async fn put_opts(
        &self,
        _location: &Path,
        _payload: PutPayload,
        _options: PutOptions,
    ) -> Result<PutResult> {
        Err(unsupported())
    }

    async fn put_multipart_opts(
        &self,
        _location: &Path,
        _options: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        Err(unsupported())
    }

    fn delete_stream(&self, locations: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        locations.map(|_| Err(unsupported())).boxed()
    }

    async fn copy_opts(&self, _from: &Path, _to: &Path, _options: CopyOptions) -> Result<()> {
        Err(unsupported())
    }
}

fn parts(store: Arc<Store>, path: String, range: Range<u64>) -> BoxStream<'static, Result<Bytes>> {
    let Range { start, end } = range;
    let read = move |part: u64| {
        let store = Arc::clone(&store);
        let path = path.clone();
        let first = start + part * PART_BYTES;
        async move {
            let bytes = store.range(&path, first..end.min(first + PART_BYTES)).await;
            bytes.map_err(store_error)
        }
    };
    stream::iter(0..(end - start).div_ceil(PART_BYTES))
        .then(read)
        .boxed()
}

/// The kernel uses modification times only for commit timestamps, which Covey does not read.
fn object_meta(entry: Entry) -> Result<ObjectMeta> {
    Ok(ObjectMeta {
        location: Path::parse(&entry.path)?,
        last_modified: UNIX_EPOCH.into(),
        size: entry.bytes,
        e_tag: None,
        version: None,
    })
}

fn store_error(error: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Generic {
        store: "storage",
        source: Box::new(error),
    }
}

fn unsupported() -> Error {
    Error::NotSupported {
        source: "tables are read-only".into(),
    }
}
