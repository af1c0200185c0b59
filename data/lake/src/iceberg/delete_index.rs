//! Decides which delete files of a snapshot apply to a data file, by sequence number, partition and path.

use std::collections::BTreeMap;

use super::manifest::{Content, ManifestEntry, Partition};
use super::metadata::Metadata;
use super::{Defect, stable_hash};

/// The delete files of a snapshot, each with the hash of its identity.
#[derive(Debug, Default)]
pub(super) struct DeleteIndex {
    /// Those for a single data file, by its path.
    by_path: BTreeMap<Vec<u8>, Vec<(ManifestEntry, u128)>>,
    by_partition: BTreeMap<Partition, Vec<(ManifestEntry, u128)>>,
    /// The equality deletes of unpartitioned specs, which apply to all partitions.
    global: Vec<(ManifestEntry, u128)>,
}

impl DeleteIndex {
    pub(super) fn add(&mut self, file: ManifestEntry, metadata: &Metadata) -> Result<(), Defect> {
        // A copy of the table has the same hashes, since paths are as written.
        let mut identity = file.path.clone();
        let list = match &file.content {
            Content::Vector { data_path, bytes } => {
                identity = format!("{identity} {}", bytes.start);
                let list = self.by_path.entry(data_path.as_bytes().to_vec()).or_default();
                if list.iter().any(|(other, _)| is_vector(other)) {
                    return Err(Defect::Corrupt(format!("`{data_path}` has two deletion vectors")));
                }
                list
            }
            Content::Positions(Some((lower, upper))) if lower == upper => {
                self.by_path.entry(lower.clone()).or_default()
            }
            Content::Equality(_) if metadata.spec(file.partition.0)?.is_unpartitioned() => &mut self.global,
            Content::Positions(_) | Content::Equality(_) => {
                self.by_partition.entry(file.partition.clone()).or_default()
            }
            Content::Data => return Ok(()),
        };
        list.push((file, stable_hash(&identity)));
        Ok(())
    }

    /// The delete files that apply to a data file.
    pub(super) fn files(&self, data: &ManifestEntry) -> Vec<&ManifestEntry> {
        self.applicable(data).into_iter().map(|(file, _)| file).collect()
    }

    /// Identifies the delete files that apply to a data file, in any order. Empty if there are none.
    pub(super) fn version(&self, data: &ManifestEntry) -> String {
        let hashes = self.applicable(data).into_iter().map(|(_, hash)| *hash);
        let sum = hashes.reduce(u128::wrapping_add);
        sum.map(|sum| format!("{sum:032x}")).unwrap_or_default()
    }

    fn applicable(&self, data: &ManifestEntry) -> Vec<&(ManifestEntry, u128)> {
        let lists = [
            self.by_path.get(data.path.as_bytes()),
            self.by_partition.get(&data.partition),
            Some(&self.global),
        ];
        let files = lists.into_iter().flatten().flatten();
        let mut files: Vec<_> = files.filter(|(file, _)| applies(file, data)).collect();
        // A vector includes all earlier position deletes.
        if files.iter().any(|(file, _)| is_vector(file)) {
            files.retain(|(file, _)| !matches!(file.content, Content::Positions(_)));
        }
        files
    }
}

/// Position deletes may refer to a file of their own commit; equality deletes never do.
fn applies(deletes: &ManifestEntry, data: &ManifestEntry) -> bool {
    let is_not_older = deletes.sequence_number >= data.sequence_number;
    match &deletes.content {
        Content::Positions(Some((lower, upper))) => {
            let path = data.path.as_bytes();
            is_not_older && lower.as_slice() <= path && path <= upper.as_slice()
        }
        Content::Positions(None) | Content::Vector { .. } => is_not_older,
        Content::Equality(_) => deletes.sequence_number > data.sequence_number,
        Content::Data => false,
    }
}

const fn is_vector(file: &ManifestEntry) -> bool {
    matches!(file.content, Content::Vector { .. })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::iceberg::literal::Literal;

    /// A file in a partition of spec 1, or with the unpartitioned spec 0.
    fn file(path: &str, content: Content, partition: Option<i64>, sequence_number: i64) -> ManifestEntry {
        ManifestEntry {
            path: path.to_owned(),
            content,
            partition: partition.map_or((0, Vec::new()), |value| (1, vec![Literal::Integer(value)])),
            sequence_number,
            rows: 1,
        }
    }

    #[test]
    fn deletes_apply_by_sequence_number_partition_and_path() {
        let metadata: Metadata = serde_json::from_value(json!({
            "format-version": 2,
            "location": "/table",
            "last-updated-ms": 1,
            "partition-specs": [
                {"spec-id": 0, "fields": []},
                {"spec-id": 1, "fields": [{"source-id": 1, "transform": "identity"}]},
            ],
        }))
        .unwrap();
        let between = |lower: &str, upper: &str| Content::Positions(Some((lower.into(), upper.into())));
        let vector = Content::Vector {
            data_path: "v".to_owned(),
            bytes: 4..9,
        };
        let mut index = DeleteIndex::default();
        for deletes in [
            file("only-a", between("a", "a"), Some(1), 5),
            file("vector", vector.clone(), Some(1), 5),
            file("a-to-c", between("a", "c"), Some(1), 5),
            file("positions", Content::Positions(None), Some(1), 5),
            file("unpartitioned-positions", Content::Positions(None), None, 5),
            file("keys", Content::Equality(vec![1]), Some(1), 5),
            file("global-keys", Content::Equality(vec![1]), None, 5),
        ] {
            index.add(deletes, &metadata).unwrap();
        }
        for (path, partition, sequence_number, expected) in [
            ("a", 1, 4, "only-a a-to-c positions keys global-keys"),
            ("a", 1, 5, "only-a a-to-c positions"),
            ("a", 1, 6, ""),
            ("d", 1, 5, "positions"),
            ("b", 2, 4, "global-keys"),
            ("v", 1, 4, "vector keys global-keys"),
        ] {
            let data = file(path, Content::Data, Some(partition), sequence_number);
            let found: Vec<&str> = index.files(&data).iter().map(|it| it.path.as_str()).collect();
            assert_eq!(found.join(" "), expected, "{path} at {sequence_number}");
            assert_eq!(index.version(&data).is_empty(), expected.is_empty());
        }
        assert!(index.add(file("second", vector, Some(1), 6), &metadata).is_err());
    }
}
