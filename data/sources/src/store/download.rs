//! Copies an object, or only some of its Parquet columns, to an anonymous temporary file.
//!
//! The copy has the object's size and offsets, with holes for the bytes that were not fetched. A hole is not a valid page, so
//! reading another column fails. Invariant: all bytes come from one version of the object.
//!
//! An object that the store decompresses has no known size or offsets, and is copied whole.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;

use covey_files::{ColumnSelection, HEAD_BYTES, TableField, column_ranges, footer_range};
use futures::stream::{FuturesUnordered, TryStreamExt as _};
use object_store::path::Path as ObjectPath;
use object_store::{GetOptions, ObjectMeta};

use super::blocking;
use super::objects::{io_error, parse_key};
use crate::client::{Client, Transcoded};

/// The maximum size of a request. Each gets its own timeout.
const PART_BYTES: u64 = 4 << 20;
/// The maximum number of concurrent requests for one object.
const REQUESTS_MAX: usize = 4;
/// An object up to this size is fetched with one request.
const SMALL_BYTES: u64 = 256 << 10;
/// The end of a file that is fetched first. Most footers are shorter.
const TAIL_BYTES: u64 = 64 << 10;
/// Ranges that are at most this far apart share a request.
const GAP_BYTES_MAX: u64 = 32 << 10;

/// The columns that will be read if a file is Parquet; see [`column_ranges`].
pub(crate) struct NeededColumns {
    pub(crate) selection: ColumnSelection,
    /// `None` in a plain directory.
    pub(crate) fields: Option<Arc<[TableField]>>,
    pub(crate) keys: Vec<TableField>,
}

pub(super) async fn download(client: &Client, key: &str, columns: Option<NeededColumns>) -> io::Result<File> {
    let key = parse_key(key)?;
    let options = GetOptions {
        head: true,
        ..GetOptions::default()
    };
    let head = client.objects.get_opts(&key, options).await.map_err(io_error)?;
    if head.extensions.get::<Transcoded>().is_some() {
        return download_transcoded(client, &key).await;
    }
    let object = head.meta;
    let file = covey_private::temp_file()?;
    file.set_len(object.size)?;
    let mut download = Download {
        client,
        missing: 0..object.size,
        object,
        file: Arc::new(file),
    };
    let ranges = match columns {
        Some(columns) if download.object.size > SMALL_BYTES => download.locate(columns).await?,
        _ => None,
    };
    match ranges {
        Some(ranges) => download.fetch(ranges).await?,
        None => download.fetch_from(0).await?,
    }
    download.file.try_clone()
}

/// Copies an object with a single request.
async fn download_transcoded(client: &Client, key: &ObjectPath) -> io::Result<File> {
    let mut options = GetOptions::default();
    options.extensions.insert(Transcoded);
    let response = client.objects.get_opts(key, options).await.map_err(io_error)?;
    let mut chunks = response.into_stream();
    let file = Arc::new(covey_private::temp_file()?);
    let mut written = 0_u64;
    while let Some(chunk) = chunks.try_next().await.map_err(io_error)? {
        let offset = written;
        written += chunk.len() as u64;
        let file = Arc::clone(&file);
        blocking(move || file.write_all_at(&chunk, offset)).await?;
    }
    file.try_clone()
}

struct Download<'a> {
    client: &'a Client,
    object: ObjectMeta,
    file: Arc<File>,
    /// The bytes between the fetched start and the fetched end.
    missing: Range<u64>,
}

impl Download<'_> {
    /// Fetches the footer and returns the ranges of the columns; `None` if it is not a readable Parquet file.
    async fn locate(&mut self, columns: NeededColumns) -> io::Result<Option<Vec<Range<u64>>>> {
        // Outside a table, the first bytes determine the format.
        if columns.fields.is_none() {
            self.fetch_part(0..HEAD_BYTES as u64).await?;
            self.missing.start = HEAD_BYTES as u64;
            let mut magic = [0_u8; 4];
            self.file.read_exact_at(&mut magic, 0)?;
            if magic != *b"PAR1" {
                return Ok(None);
            }
        }
        self.fetch_from(self.object.size - TAIL_BYTES).await?;
        let Some(footer) = footer_range(&self.file) else {
            return Ok(None);
        };
        self.fetch_from(footer.start).await?;
        let file = Arc::clone(&self.file);
        let NeededColumns {
            selection,
            fields,
            keys,
        } = columns;
        blocking(move || Ok(column_ranges(&file, &selection, fields.as_deref(), &keys))).await
    }

    /// Fetches everything from an offset to the end.
    async fn fetch_from(&mut self, start: u64) -> io::Result<()> {
        let rest = start..self.object.size;
        self.fetch(vec![rest]).await?;
        self.missing.end = self.missing.end.min(start);
        Ok(())
    }

    async fn fetch(&self, ranges: Vec<Range<u64>>) -> io::Result<()> {
        let mut running = FuturesUnordered::new();
        for part in requests(ranges, &self.missing) {
            running.push(self.fetch_part(part));
            if running.len() == REQUESTS_MAX {
                running.try_next().await?;
            }
        }
        while running.try_next().await?.is_some() {}
        Ok(())
    }

    async fn fetch_part(&self, range: Range<u64>) -> io::Result<()> {
        let options = GetOptions {
            if_match: self.object.e_tag.clone(),
            range: Some(range.clone().into()),
            ..GetOptions::default()
        };
        let response = self.client.objects.get_opts(&self.object.location, options).await;
        let bytes = response.map_err(io_error)?.bytes().await.map_err(io_error)?;
        if bytes.len() as u64 != range.end - range.start {
            return Err(io::Error::other("the object changed while it was read"));
        }
        let file = Arc::clone(&self.file);
        blocking(move || file.write_all_at(&bytes, range.start)).await
    }
}

/// The requests that cover the parts of `ranges` within `missing`.
fn requests(mut ranges: Vec<Range<u64>>, missing: &Range<u64>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);
    let mut merged: Vec<Range<u64>> = Vec::new();
    for range in ranges {
        let range = range.start.max(missing.start)..range.end.min(missing.end);
        match merged.last_mut() {
            _ if range.is_empty() => {}
            Some(last) if range.start <= last.end + GAP_BYTES_MAX => last.end = last.end.max(range.end),
            _ => merged.push(range),
        }
    }
    let split = |Range { start, end }: Range<u64>| {
        (start..end)
            .step_by(PART_BYTES as usize)
            .map(move |from| from..end.min(from + PART_BYTES))
    };
    merged.into_iter().flat_map(split).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_clipped_merged_and_split() {
        const MIB: u64 = 1 << 20;
        let ranges = vec![MIB..9 * MIB, 0..100, 20..30, 200..300, 7 * MIB..8 * MIB];
        assert_eq!(
            requests(ranges, &(10..6 * MIB)),
            [10..300, MIB..5 * MIB, 5 * MIB..6 * MIB]
        );
    }
}
