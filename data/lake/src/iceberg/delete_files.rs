//! Turns deletion vectors, position delete files and equality delete files into the positions of a data file's deleted rows.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::File;
use std::ops::Range;
use std::sync::Arc;

use arrow_array::cast::AsArray as _;
use arrow_array::types::Int64Type;
use async_trait::async_trait;
use covey_files::{FileReadError, RowKeys, TableField};
use covey_sources::Deletes;
use covey_sources::store::Store;
use parquet::arrow::ProjectionMask;
use parquet::arrow::arrow_reader::{ArrowReaderOptions, ParquetRecordBatchReaderBuilder};
use roaring::RoaringTreemap;

use super::delete_index::DeleteIndex;
use super::manifest::{Content, ManifestEntry};
use super::snapshot::Projection;
use super::{Defect, blocking};

/// The first bytes of a `deletion-vector-v1` blob after its length.
const VECTOR_MAGIC: [u8; 4] = [0xd1, 0xd3, 0x39, 0x64];
/// The memory for the keys of equality deletes. More keys take several passes over the data file's key columns.
const KEY_BYTES_MAX: usize = 16 << 20;
/// The memory of a key in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

/// A data file to which some of a snapshot's delete files apply.
#[derive(Debug)]
pub(super) struct FileDeletes {
    pub(super) projection: Arc<Projection>,
    pub(super) index: Arc<DeleteIndex>,
    pub(super) data: ManifestEntry,
}

/// Finds the rows of a data file that equal a row of the delete files that it is given.
struct KeyMatcher {
    data: File,
    /// The key columns in the data file, and in delete files, which have no partition values.
    columns: (Vec<TableField>, Vec<TableField>),
    /// The keys that have not been compared with the data file.
    keys: HashSet<Vec<u8>>,
    key_bytes: usize,
    deleted: RoaringTreemap,
}

#[async_trait]
impl Deletes for FileDeletes {
    async fn positions(&self, fetched: &File) -> Result<RoaringTreemap, FileReadError> {
        let mut deleted = RoaringTreemap::new();
        let mut by_key: BTreeMap<Vec<i32>, Vec<String>> = BTreeMap::new();
        for file in self.index.files(&self.data) {
            let path = self.projection.paths().resolve(&file.path);
            match &file.content {
                Content::Vector { bytes, .. } => {
                    deleted |= self.in_vector(&path, bytes.clone(), file.rows).await?
                }
                Content::Positions(_) => deleted |= self.in_position_file(&path).await?,
                Content::Equality(ids) => by_key.entry(ids.clone()).or_default().push(path),
                Content::Data => {}
            }
        }
        for (ids, paths) in by_key {
            deleted |= self.equal_rows(fetched, &ids, paths).await?;
        }
        Ok(deleted)
    }

    fn key_columns(&self) -> Vec<TableField> {
        let mut ids = BTreeSet::<i32>::new();
        for file in self.index.files(&self.data) {
            if let Content::Equality(key) = &file.content {
                ids.extend(key.iter().copied());
            }
        }
        // `positions` reports an unknown column.
        let columns = ids
            .into_iter()
            .filter_map(|id| self.projection.key_columns(&[id], &self.data.partition).ok());
        columns.flat_map(|(in_data, _)| in_data).collect()
    }
}

impl FileDeletes {
    fn store(&self) -> &Store {
        &self.projection.paths().store
    }

    async fn in_vector(
        &self,
        path: &str,
        bytes: Range<u64>,
        rows: u64,
    ) -> Result<RoaringTreemap, FileReadError> {
        let blob = self.store().range(path, bytes).await?;
        let positions = blocking(move || decode_vector(&blob, rows)).await;
        positions.map_err(|defect| defect.in_file(self.store(), path))
    }

    async fn in_position_file(&self, path: &str) -> Result<RoaringTreemap, FileReadError> {
        let file = self.store().file(path).await?;
        let data = self.data.clone();
        let positions = blocking(move || read_positions(file, &data)).await;
        positions.map_err(|defect| defect.in_file(self.store(), path))
    }

    async fn equal_rows(
        &self,
        fetched: &File,
        ids: &[i32],
        paths: Vec<String>,
    ) -> Result<RoaringTreemap, FileReadError> {
        let data_path = self.projection.paths().resolve(&self.data.path);
        let in_data_file = |defect: Defect| defect.in_file(self.store(), &data_path);
        let columns = self.projection.key_columns(ids, &self.data.partition);
        let mut matcher = KeyMatcher {
            data: fetched
                .try_clone()
                .map_err(Defect::corrupt)
                .map_err(in_data_file)?,
            columns: columns.map_err(in_data_file)?,
            keys: HashSet::new(),
            key_bytes: 0,
            deleted: RoaringTreemap::new(),
        };
        for path in paths {
            let file = self.store().file(&path).await?;
            let added = blocking(move || matcher.add(&file).map(|()| matcher)).await;
            matcher = added.map_err(|defect| defect.in_file(self.store(), &path))?;
        }
        let deleted = blocking(move || matcher.compare().map(|()| matcher.deleted)).await;
        deleted.map_err(in_data_file)
    }
}

impl KeyMatcher {
    fn add(&mut self, deletes: &File) -> Result<(), Defect> {
        let columns = self.columns.1.clone();
        for key in RowKeys::open(deletes, &columns).map_err(unreadable)? {
            let key = key.map_err(unreadable)?;
            self.key_bytes += key.len() + KEY_OVERHEAD_BYTES;
            self.keys.insert(key);
            if self.key_bytes >= KEY_BYTES_MAX {
                self.compare()?;
            }
        }
        Ok(())
    }

    /// Marks the rows that have one of the collected keys, and discards the keys.
    fn compare(&mut self) -> Result<(), Defect> {
        let keys = std::mem::take(&mut self.keys);
        self.key_bytes = 0;
        let rows = RowKeys::open(&self.data, &self.columns.0).map_err(unreadable)?;
        for (position, key) in (0_u64..).zip(rows) {
            if keys.contains(&key.map_err(unreadable)?) {
                self.deleted.insert(position);
            }
        }
        Ok(())
    }
}

fn unreadable(error: FileReadError) -> Defect {
    Defect::Corrupt(error.message)
}

/// Decodes a blob: a length, the magic bytes, a 64-bit Roaring bitmap, and a CRC-32 of the latter two.
fn decode_vector(blob: &[u8], rows: u64) -> Result<RoaringTreemap, Defect> {
    let invalid = |part: &str| Defect::Corrupt(format!("a deletion vector has an invalid {part}"));
    let (length, rest) = blob.split_first_chunk::<4>().ok_or_else(|| invalid("length"))?;
    let (body, checksum) = rest.split_last_chunk::<4>().ok_or_else(|| invalid("length"))?;
    if u32::try_from(body.len()) != Ok(u32::from_be_bytes(*length)) {
        return Err(invalid("length"));
    }
    let mut crc = flate2::Crc::new();
    crc.update(body);
    if crc.sum() != u32::from_be_bytes(*checksum) {
        return Err(invalid("checksum"));
    }
    let bitmap = body
        .strip_prefix(&VECTOR_MAGIC)
        .ok_or_else(|| invalid("header"))?;
    let positions = RoaringTreemap::deserialize_from(bitmap).map_err(|_| invalid("bitmap"))?;
    if positions.len() == rows {
        Ok(positions)
    } else {
        Err(invalid("number of rows"))
    }
}

/// The positions that a position delete file lists for a data file.
fn read_positions(file: File, data: &ManifestEntry) -> Result<RoaringTreemap, Defect> {
    // Without the writer's Arrow schema, the column types follow from the Parquet types.
    let options = ArrowReaderOptions::new().with_skip_arrow_metadata(true);
    let builder =
        ParquetRecordBatchReaderBuilder::try_new_with_options(file, options).map_err(Defect::corrupt)?;
    let columns = ProjectionMask::columns(builder.parquet_schema(), ["file_path", "pos"]);
    let mut deleted = RoaringTreemap::new();
    for batch in builder
        .with_projection(columns)
        .build()
        .map_err(Defect::corrupt)?
    {
        let batch = batch.map_err(Defect::corrupt)?;
        let paths = batch
            .column_by_name("file_path")
            .and_then(|it| it.as_string_opt::<i32>());
        let positions = batch
            .column_by_name("pos")
            .and_then(|it| it.as_primitive_opt::<Int64Type>());
        let (Some(paths), Some(positions)) = (paths, positions) else {
            return Err(Defect::corrupt(
                "it lacks the string `file_path` or the long `pos`",
            ));
        };
        for (path, position) in paths.iter().zip(positions.iter()) {
            let position = position.and_then(|it| u64::try_from(it).ok());
            if let Some(position) = position
                && path == Some(data.path.as_str())
                && position < data.rows
            {
                deleted.insert(position);
            }
        }
    }
    Ok(deleted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deletion_vector_is_decoded_and_any_corruption_is_rejected() {
        let positions: RoaringTreemap = [0, 7, 1 << 33].into_iter().collect();
        let mut body = VECTOR_MAGIC.to_vec();
        positions.serialize_into(&mut body).unwrap();
        let mut crc = flate2::Crc::new();
        crc.update(&body);
        let length = u32::try_from(body.len()).unwrap().to_be_bytes();
        let blob = [&length[..], &body[..], &crc.sum().to_be_bytes()[..]].concat();
        assert_eq!(decode_vector(&blob, 3).unwrap(), positions);
        assert!(decode_vector(&blob, 2).is_err());
        for at in 0..blob.len() {
            let mut flipped = blob.clone();
            flipped[at] ^= 1;
            assert!(decode_vector(&flipped, 3).is_err(), "flipped byte {at}");
            assert!(decode_vector(&blob[..at], 3).is_err(), "{at} bytes");
        }
    }
}
