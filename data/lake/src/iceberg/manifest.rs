//! Manifest lists and manifests: the Avro files that list a snapshot's data and delete files.

use std::fs::File;
use std::ops::Range;

use apache_avro::types::Value as Avro;
use covey_sources::store::FILES_MAX;

use super::literal::Literal;
use super::{Defect, avro};

/// The field id of `file_path` in position delete files.
const FILE_PATH_ID: i64 = 2_147_483_546;

/// An element of a manifest list.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Manifest {
    pub(super) path: String,
    pub(super) has_deletes: bool,
    /// `None` if only the manifest's header has it.
    spec_id: Option<i64>,
    /// The sequence number that new entries inherit.
    sequence_number: i64,
    /// The number of added and existing entries, if known.
    live_entries: Option<i64>,
}

/// A file of a snapshot.
#[derive(Debug, Clone)]
pub(super) struct ManifestEntry {
    /// As written, which is how delete files refer to it.
    pub(super) path: String,
    pub(super) content: Content,
    pub(super) partition: Partition,
    /// The data sequence number.
    pub(super) sequence_number: i64,
    pub(super) rows: u64,
}

/// A partition spec id with its values.
pub(super) type Partition = (i64, Vec<Literal>);

/// What a file contains.
#[derive(Debug, Clone)]
pub(super) enum Content {
    Data,
    /// Position deletes, with the inclusive bounds of the data file paths if they are known.
    Positions(Option<(Vec<u8>, Vec<u8>)>),
    /// The deletion vector of a data file, in these bytes of a Puffin file.
    Vector {
        data_path: String,
        bytes: Range<u64>,
    },
    /// Equality deletes on these field ids.
    Equality(Vec<i32>),
}

/// The fields of an Avro record.
struct Record(Vec<(String, Avro)>);

pub(super) fn read_list(file: File) -> Result<Vec<Manifest>, Defect> {
    let mut manifests = Vec::new();
    for value in avro::open(file)? {
        let mut record = Record::new(value.map_err(Defect::corrupt)?);
        record.check_unencrypted()?;
        // Early writers name the counts differently.
        let mut count = |status: &str| {
            let count = record.integer(&format!("{status}_files_count"));
            count.or_else(|| record.integer(&format!("{status}_data_files_count")))
        };
        let counts = count("added").zip(count("existing"));
        manifests.push(Manifest {
            path: required(record.string("manifest_path"), "manifest_path")?,
            has_deletes: record.integer("content").unwrap_or(0) != 0,
            spec_id: record.integer("partition_spec_id"),
            sequence_number: record.integer("sequence_number").unwrap_or(0),
            live_entries: counts.map(|(added, existing)| added.saturating_add(existing)),
        });
        check_count(manifests.len())?;
    }
    Ok(manifests)
}

/// Rejects more files than a table may have.
pub(super) fn check_count(files: usize) -> Result<(), Defect> {
    if files > FILES_MAX {
        Err(Defect::Unsupported(format!("more than {FILES_MAX} files")))
    } else {
        Ok(())
    }
}

impl Manifest {
    /// A manifest that a version 1 snapshot names without a list.
    pub(super) fn unlisted(path: &str) -> Self {
        Self {
            path: path.to_owned(),
            ..Self::default()
        }
    }

    /// Reads the entries that are not marked as deleted.
    pub(super) fn read(&self, file: File) -> Result<Vec<ManifestEntry>, Defect> {
        let reader = avro::open(file)?;
        let in_header = reader.user_metadata().get("partition-spec-id");
        let in_header = in_header.and_then(|text| String::from_utf8_lossy(text).parse::<i64>().ok());
        let spec_id = self.spec_id.or(in_header).unwrap_or(0);
        let mut entries = Vec::new();
        for value in reader {
            let mut record = Record::new(value.map_err(Defect::corrupt)?);
            match required(record.integer("status"), "status")? {
                0 | 1 => entries.push(self.entry(record, spec_id)?),
                2 => {}
                status => return Err(Defect::Unsupported(format!("manifest entry status {status}"))),
            }
            check_count(entries.len())?;
        }
        // Avro cannot detect a file that is cut off between two blocks.
        let expected = self.live_entries.and_then(|count| usize::try_from(count).ok());
        match expected {
            Some(expected) if entries.len() < expected => Err(Defect::Corrupt(format!(
                "it lists {} files instead of {expected}",
                entries.len()
            ))),
            Some(_) | None => Ok(entries),
        }
    }

    fn entry(&self, mut record: Record, spec_id: i64) -> Result<ManifestEntry, Defect> {
        let mut file = Record::new(record.take("data_file"));
        file.check_unencrypted()?;
        let content = file.content()?;
        if matches!(content, Content::Data) == self.has_deletes {
            return Err(Defect::corrupt("it mixes data files and delete files"));
        }
        let values = Record::new(file.take("partition")).0.into_iter();
        let values: Option<Vec<Literal>> = values.map(|(_, value)| Literal::from_avro(value)).collect();
        Ok(ManifestEntry {
            path: required(file.string("file_path"), "file_path")?,
            content,
            partition: (spec_id, required(values, "partition")?),
            sequence_number: record.integer("sequence_number").unwrap_or(self.sequence_number),
            rows: file.size("record_count")?,
        })
    }
}

impl Record {
    /// Any other value has no fields.
    fn new(value: Avro) -> Self {
        match value {
            Avro::Record(fields) => Self(fields),
            _ => Self(Vec::new()),
        }
    }

    /// Removes a field's value; null if there is no such field.
    fn take(&mut self, name: &str) -> Avro {
        let field = self.0.iter_mut().find(|(field, _)| field == name);
        match field.map(|(_, value)| std::mem::replace(value, Avro::Null)) {
            Some(Avro::Union(_, value)) => *value,
            Some(value) => value,
            None => Avro::Null,
        }
    }

    fn integer(&mut self, name: &str) -> Option<i64> {
        integer(&self.take(name))
    }

    fn size(&mut self, name: &str) -> Result<u64, Defect> {
        required(self.integer(name).and_then(|it| u64::try_from(it).ok()), name)
    }

    fn string(&mut self, name: &str) -> Option<String> {
        match self.take(name) {
            Avro::String(text) => Some(text),
            _ => None,
        }
    }

    fn array(&mut self, name: &str) -> Vec<Avro> {
        match self.take(name) {
            Avro::Array(items) => items,
            _ => Vec::new(),
        }
    }

    fn check_unencrypted(&mut self) -> Result<(), Defect> {
        match self.take("key_metadata") {
            Avro::Bytes(key) if !key.is_empty() => Err(Defect::encrypted()),
            _ => Ok(()),
        }
    }

    /// Classifies a `data_file` record.
    fn content(&mut self) -> Result<Content, Defect> {
        let format = required(self.string("file_format"), "file_format")?.to_ascii_uppercase();
        let referenced = self.string("referenced_data_file");
        match (self.integer("content").unwrap_or(0), format.as_str()) {
            (0, "PARQUET") => Ok(Content::Data),
            (1, "PARQUET") => Ok(Content::Positions(match referenced {
                Some(path) => Some((path.clone().into_bytes(), path.into_bytes())),
                None => self
                    .path_bound("lower_bounds")
                    .zip(self.path_bound("upper_bounds")),
            })),
            (1, "PUFFIN") => {
                let start = self.size("content_offset")?;
                Ok(Content::Vector {
                    data_path: required(referenced, "referenced_data_file")?,
                    bytes: start..start + self.size("content_size_in_bytes")?,
                })
            }
            (2, "PARQUET") => {
                let ids = self.array("equality_ids").into_iter();
                let ids: Option<Vec<i32>> = ids.map(|id| i32::try_from(integer(&id)?).ok()).collect();
                required(ids.filter(|ids| !ids.is_empty()), "equality_ids").map(Content::Equality)
            }
            (0, _) => Err(Defect::Unsupported(format!("{format} data files"))),
            (1 | 2, _) => Err(Defect::Unsupported(format!("{format} delete files"))),
            (content, _) => Err(Defect::Unsupported(format!("files of content type {content}"))),
        }
    }

    /// The bound of `file_path` in a map of column bounds, which Avro stores as an array of pairs.
    fn path_bound(&mut self, name: &str) -> Option<Vec<u8>> {
        self.array(name).into_iter().find_map(|pair| {
            let mut pair = Self::new(pair);
            match (pair.integer("key"), pair.take("value")) {
                (Some(FILE_PATH_ID), Avro::Bytes(bound)) => Some(bound),
                _ => None,
            }
        })
    }
}

fn integer(value: &Avro) -> Option<i64> {
    match value {
        Avro::Int(number) => Some(i64::from(*number)),
        Avro::Long(number) => Some(*number),
        _ => None,
    }
}

fn required<T>(value: Option<T>, name: &str) -> Result<T, Defect> {
    value.ok_or_else(|| Defect::Corrupt(format!("`{name}` is missing or invalid")))
}
