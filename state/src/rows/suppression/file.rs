//! The file format of an exported suppression list.
//!
//! ```text
//! covey-suppression-list 1
//! key HEX                                     for each hash key
//! entry HEX MICROS sources|pushes|removed     for each entry
//! sha256 HEX                                  of all preceding lines, so that truncation is detected
//! ```

use std::collections::BTreeMap;

use super::events::is_tombstone;
use super::{HASH_KEYS_MAX, HashKey, Suppression, SuppressionLevel};
use crate::id::{Digest, Timestamp};

const MAGIC: &str = "covey-suppression-list ";
/// The format version of new files.
const FORMAT: &str = "1";
const CHECKSUM: &str = "sha256 ";
/// The tombstones per import request, which take about 10 MB.
const REQUEST_TOMBSTONES_MAX: usize = 100_000;

/// A self-contained suppression list.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListFile {
    /// The keys with which the entries were hashed.
    pub keys: Vec<HashKey>,
    /// The entries by hash. Only their times and levels are written.
    pub entries: BTreeMap<Digest, Suppression>,
}

/// Why a file is not a usable suppression list. It never quotes a line, which may hold a hash key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ParseListError {
    /// It has another content.
    #[error("it is not a suppression list; create one with `covey feature suppression export`")]
    Unknown,
    /// It has a newer format.
    #[error("its format is not {FORMAT}; use the release that exported it")]
    Format,
    /// The checksum is missing or wrong.
    #[error("it is truncated or was modified, because its checksum does not match")]
    Checksum,
    /// The line with this number, from 1, is malformed.
    #[error("line {0} is malformed")]
    Line(usize),
    /// It has entries but no key, or too many keys.
    #[error("it has {0} hash keys instead of 1 to {HASH_KEYS_MAX}")]
    Keys(usize),
}

impl ListFile {
    /// The content of the file.
    pub fn encode(&self) -> String {
        let mut lines = vec![format!("{MAGIC}{FORMAT}\n")];
        lines.extend(self.keys.iter().map(|key| format!("key {}\n", key.0)));
        for (hash, entry) in &self.entries {
            let level = match entry.level {
                SuppressionLevel::Removed => "removed",
                SuppressionLevel::Sources => "sources",
                SuppressionLevel::Pushes => "pushes",
            };
            lines.push(format!("entry {hash} {} {level}\n", entry.at.micros()));
        }
        let body = lines.concat();
        format!("{body}{CHECKSUM}{}\n", Digest::of(body.as_bytes()))
    }

    /// The contents of the requests that import the list. The first has all entities, and the others the tombstones, which may be many.
    pub fn encode_requests(self) -> Vec<String> {
        let Self { keys, entries } = self;
        let (events, entities): (Vec<_>, Vec<_>) =
            entries.into_iter().partition(|(hash, _)| is_tombstone(hash));
        let encode = |part: &[(Digest, Suppression)]| {
            let keys = keys.clone();
            let entries = part.iter().copied().collect();
            Self { keys, entries }.encode()
        };
        std::iter::once(entities.as_slice())
            .chain(events.chunks(REQUEST_TOMBSTONES_MAX))
            .map(encode)
            .collect()
    }

    /// Parses the content of a file.
    pub fn parse(content: &[u8]) -> Result<Self, ParseListError> {
        let text = str::from_utf8(content).map_err(|_| ParseListError::Unknown)?;
        let format = text.lines().next().and_then(|line| line.strip_prefix(MAGIC));
        if format.ok_or(ParseListError::Unknown)? != FORMAT {
            return Err(ParseListError::Format);
        }
        let (body, checksum) = text.rsplit_once(CHECKSUM).ok_or(ParseListError::Checksum)?;
        if checksum.trim_end() != Digest::of(body.as_bytes()).to_string() {
            return Err(ParseListError::Checksum);
        }
        let mut file = Self::default();
        for (index, line) in body.lines().enumerate().skip(1) {
            file.add_line(line).ok_or(ParseListError::Line(index + 1))?;
        }
        if file.keys.len() > HASH_KEYS_MAX || file.keys.is_empty() && !file.entries.is_empty() {
            return Err(ParseListError::Keys(file.keys.len()));
        }
        Ok(file)
    }

    /// Adds another list. The newer entry of an entity wins.
    pub fn merge(&mut self, other: Self) {
        other.keys.into_iter().for_each(|key| self.add_key(key));
        for (hash, entry) in other.entries {
            self.add_entry(hash, entry);
        }
    }

    fn add_line(&mut self, line: &str) -> Option<()> {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["key", key] => self.add_key(HashKey(key.parse().ok()?)),
            ["entry", hash, micros, level] => {
                let level = match *level {
                    "removed" => SuppressionLevel::Removed,
                    "sources" => SuppressionLevel::Sources,
                    "pushes" => SuppressionLevel::Pushes,
                    _ => return None,
                };
                let entry = Suppression {
                    at: Timestamp::from_micros(micros.parse().ok()?),
                    level,
                    is_pending: false,
                    revision: Timestamp::default(),
                };
                self.add_entry(hash.parse().ok()?, entry);
            }
            _ => return None,
        }
        Some(())
    }

    fn add_key(&mut self, key: HashKey) {
        if !self.keys.contains(&key) {
            self.keys.push(key);
        }
    }

    fn add_entry(&mut self, hash: Digest, entry: Suppression) {
        if entry.supersedes(self.entries.get(&hash)) {
            self.entries.insert(hash, entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(micros: i64, level: SuppressionLevel) -> ListFile {
        let entry = Suppression {
            at: Timestamp::from_micros(micros),
            level,
            is_pending: false,
            revision: Timestamp::default(),
        };
        ListFile {
            keys: vec![HashKey::new([1; 32])],
            entries: BTreeMap::from([(Digest::of(b"c1"), entry)]),
        }
    }

    #[test]
    fn list_round_trips() {
        for file in [
            ListFile::default(),
            list(5, SuppressionLevel::Removed),
            list(5, SuppressionLevel::Sources),
            list(-5, SuppressionLevel::Pushes),
        ] {
            assert_eq!(ListFile::parse(file.encode().as_bytes()), Ok(file));
        }
    }

    #[test]
    fn truncated_modified_and_newer_files_are_rejected() {
        let text = list(5, SuppressionLevel::Sources).encode();
        let parse = |text: &str| ListFile::parse(text.as_bytes());
        assert!((0..text.len() - 1).all(|length| parse(&text[..length]).is_err()));
        assert_eq!(parse(&text.replace(" 5 ", " 6 ")), Err(ParseListError::Checksum));
        assert_eq!(
            parse(&text.replace("list 1", "list 2")),
            Err(ParseListError::Format)
        );
        assert_eq!(parse("card_id\nc1\n"), Err(ParseListError::Unknown));
        let keyless = ListFile {
            keys: Vec::new(),
            ..list(5, SuppressionLevel::Sources)
        };
        assert_eq!(parse(&keyless.encode()), Err(ParseListError::Keys(0)));
    }

    #[test]
    fn newer_entry_wins_a_merge() {
        let mut merged = list(5, SuppressionLevel::Pushes);
        merged.merge(list(6, SuppressionLevel::Removed));
        merged.merge(list(4, SuppressionLevel::Sources));
        assert_eq!(merged, list(6, SuppressionLevel::Removed));
    }
}
