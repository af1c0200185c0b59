//! Encrypted stores: no plaintext reaches the disk, the key unlocks all data, and corruption is still reported.

use std::fs;
use std::io::Read as _;
use std::path::PathBuf;

use covey_state::Digest;
use covey_storage::{Encryption, Error, Keyring};
use proptest::prelude::*;
use tempfile::TempDir;

use crate::storage::data_dir::{DataDir, files_below, key};

fn encrypted() -> (DataDir, Encryption) {
    let data_dir = DataDir::new();
    let encryption = data_dir.unlock(&[key(1)]).unwrap();
    data_dir.fill(&encryption);
    (data_dir, encryption)
}

#[test]
fn no_store_writes_plaintext() {
    let plain = DataDir::new();
    plain.fill(&Encryption::default());
    let all = ["log entry", "vote", "row", "name", "artifact"];
    assert_eq!(plain.plaintext_values(), all, "the search finds plaintext");

    let (data_dir, encryption) = encrypted();
    assert_eq!(data_dir.plaintext_values(), [""; 0]);
    // Check again after flushes and compactions.
    data_dir.assert_intact(&encryption);
    data_dir.assert_intact(&encryption);
    let logs = data_dir.raftdb(&encryption).unwrap();
    logs.rewrite_at_next_start().unwrap();
    drop(logs);
    data_dir.assert_intact(&encryption);
    assert_eq!(data_dir.plaintext_values(), [""; 0]);
}

#[test]
fn plaintext_directory_is_encrypted_on_first_start_with_key() {
    let data_dir = DataDir::new();
    let plain = data_dir.unlock(&[]).unwrap();
    assert!(!plain.is_enabled());
    data_dir.fill(&plain);
    let encryption = data_dir.unlock(&[key(1)]).unwrap();
    assert!(encryption.is_enabled());
    assert_eq!(data_dir.plaintext_values(), [""; 0]);
    data_dir.assert_intact(&encryption);
    let snapshot = data_dir.path("snapshots/4/0");
    let largest = files_below(&snapshot)
        .into_iter()
        .max_by_key(|path| fs::metadata(path).unwrap().len());
    let head = encryption.read(&largest.unwrap()).unwrap();
    assert!(!head.is_empty());
}

#[test]
fn unlock_without_matching_key_fails_and_changes_nothing() {
    let (data_dir, _) = encrypted();
    let state = || {
        let files = files_below(&data_dir.path(""));
        let read = files
            .into_iter()
            .map(|path| (path.clone(), fs::read(path).unwrap()));
        read.collect::<Vec<(PathBuf, Vec<u8>)>>()
    };
    let before = state();
    for (given, expected) in [
        (vec![], "and no key was given"),
        (vec![key(7), key(8)], " was given"),
    ] {
        let error = data_dir.unlock(&given).unwrap_err();
        assert!(
            matches!(&error, Error::Locked { needed, .. } if *needed == key(1).id()),
            "{error}"
        );
        let text = error.to_string();
        assert!(
            text.contains(&key(1).id().to_string()) && text.contains(expected),
            "{text}"
        );
        assert!(
            given.iter().all(|key| text.contains(&key.id().to_string())),
            "{text}"
        );
    }
    assert!(state() == before, "a failed unlock changes nothing");
}

#[test]
fn rotation_invalidates_the_previous_key() {
    let (data_dir, _) = encrypted();
    // At startup, the previous key must be listed after the new one.
    let encryption = data_dir.unlock(&[key(2), key(1)]).unwrap();
    let old_key_bytes = || {
        encryption
            .keyring()
            .unwrap()
            .old_key_bytes(&data_dir.path(""))
            .unwrap()
    };
    assert!(old_key_bytes() > 150_000, "includes the artifact");
    assert!(matches!(data_dir.unlock(&[key(1)]), Err(Error::Locked { .. })));
    data_dir.assert_intact(&encryption);
    // A running node already has the data keys, so open and new files keep working.
    let raftdb = data_dir.raftdb(&encryption).unwrap();
    let keyring = encryption.keyring().unwrap();
    assert!(keyring.rotate(&key(3)).unwrap());
    assert!(!keyring.rotate(&key(3)).unwrap());
    assert_eq!(keyring.wrapped_by(), key(3).id());
    drop(raftdb);
    let before = old_key_bytes();
    data_dir.artifacts(&encryption).put(&[1; 5_000]).unwrap();
    assert_eq!(old_key_bytes(), before, "new files get the new data key");
    data_dir.assert_intact(&encryption);
    data_dir.assert_intact(&data_dir.unlock(&[key(3)]).unwrap());
}

#[test]
fn existing_files_can_be_reencrypted_after_rotation() {
    let (data_dir, _) = encrypted();
    data_dir.assert_intact(&data_dir.unlock(&[key(1)]).unwrap());
    let encryption = data_dir.unlock(&[key(2), key(1)]).unwrap();
    let old_key_bytes = |store: &str| {
        let keyring = encryption.keyring().unwrap();
        keyring.old_key_bytes(&data_dir.path(store)).unwrap()
    };
    assert!(
        old_key_bytes("artifacts") > 0 && old_key_bytes("raft") > 1_000 && old_key_bytes("state") > 1_000
    );
    let logs = data_dir.raftdb(&encryption).unwrap();
    let state = data_dir.statedb(&encryption).unwrap();
    logs.reencrypt(&|| true).unwrap();
    state.reencrypt(&|| true).unwrap();
    let artifacts = data_dir.artifacts(&encryption);
    for first in 0..=u8::MAX {
        for digest in artifacts.list_prefix(first).unwrap() {
            artifacts.reencrypt(digest).unwrap();
        }
    }
    drop((logs, state));
    data_dir.assert_intact(&encryption);
    assert_eq!(old_key_bytes("artifacts"), 0);
    // RocksDB also keeps small options and identity files. User data is in the tables.
    let tables = ["raft", "state/db"]
        .map(|store| files_below(&data_dir.path(store)))
        .concat();
    let tables = tables
        .iter()
        .filter(|path| path.extension().is_some_and(|suffix| suffix == "sst"));
    let newest = encryption.keyring().unwrap().newest().unwrap().to_string();
    for path in tables.clone() {
        // The data key ID follows the magic bytes.
        assert_eq!(
            hex::encode(&fs::read(path).unwrap()[8..16]),
            newest,
            "{}",
            path.display()
        );
    }
    assert!(tables.count() > 1);
}

#[test]
fn encrypted_stores_without_keyring_are_not_treated_as_plaintext() {
    let (data_dir, _) = encrypted();
    fs::remove_file(data_dir.path("keyring.json")).unwrap();
    for keys in [vec![], vec![key(1)]] {
        let error = data_dir.unlock(&keys).unwrap_err();
        assert!(error.is_corruption(), "{error}");
        assert!(
            error
                .to_string()
                .contains("keyring.json` is corrupt: it is missing"),
            "{error}"
        );
    }
}

#[test]
fn corrupt_keyring_is_reported() {
    let (data_dir, _) = encrypted();
    let path = data_dir.path("keyring.json");
    let text = fs::read_to_string(&path).unwrap();
    let wrapped = text.find("\"wrapped\": \"").unwrap() + 30;
    let digit = if &text[wrapped..=wrapped] == "0" { "1" } else { "0" };
    let mut corrupt = text.clone();
    corrupt.replace_range(wrapped..=wrapped, digit);
    for (written, reason) in [
        (corrupt.as_str(), "corrupt: data key"),
        (&text[..20], "EOF"),
        (&text.replace("\"format\": 1", "\"format\": 2"), "newer release"),
    ] {
        fs::write(&path, written).unwrap();
        let error = data_dir.unlock(&[key(1)]).unwrap_err().to_string();
        assert!(
            error.contains("keyring.json") && error.contains(reason),
            "{error}"
        );
    }
}

/// Flips a bit of a file.
fn flip(path: &PathBuf, offset: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[offset] ^= 4;
    fs::write(path, bytes).unwrap();
}

fn largest(directory: PathBuf, suffix: &str) -> PathBuf {
    let files = files_below(&directory).into_iter();
    let files = files.filter(|path| path.to_string_lossy().ends_with(suffix));
    files
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap()
}

#[test]
fn bit_flip_in_header_or_body_is_reported() {
    // Offsets in the magic bytes, key ID, nonce, MAC and a log record.
    for offset in [3, 12, 20, 60, 64 + 700] {
        let (data_dir, encryption) = encrypted();
        let log = largest(data_dir.path("raft"), ".log");
        flip(&log, offset);
        let error = data_dir.raftdb(&encryption).err().unwrap();
        assert!(error.is_corruption(), "{offset}: {error}");
        assert!(
            error.to_string().contains(&*log.to_string_lossy()),
            "{offset}: {error}"
        );
    }
    for offset in [3, 12, 20, 60, 64, 100_000] {
        let (data_dir, encryption) = encrypted();
        let chunk = largest(data_dir.path("artifacts"), "");
        let digest: Digest = chunk.file_name().unwrap().to_str().unwrap().parse().unwrap();
        flip(&chunk, offset);
        let error = data_dir.artifacts(&encryption).get(digest).unwrap_err();
        assert!(error.is_corruption(), "{offset}: {error}");
    }
}

#[test]
fn bit_flip_in_table_is_reported() {
    let (data_dir, encryption) = encrypted();
    data_dir.assert_intact(&encryption);
    let table = largest(data_dir.path("state/db"), ".sst");
    let middle = fs::metadata(&table).unwrap().len() / 3;
    flip(&table, usize::try_from(middle).unwrap());
    let group = covey_state::GroupId::new(4);
    let read = data_dir
        .statedb(&encryption)
        .map(|state| crate::storage::sample::contents(&state.group(group).read()));
    let error = match read {
        Ok(read) => crate::storage::sample::storage_error(&read.unwrap_err()).clone(),
        Err(error) => error,
    };
    assert!(error.is_corruption(), "{error}");
}

#[test]
fn truncated_header_or_plaintext_file_is_rejected() {
    for (file, bytes, reason) in [
        ("raft/CURRENT", &b"MANIFEST-000005\n"[..], "within the header"),
        ("raft/CURRENT", &[b'x'; 100], "it is not encrypted"),
    ] {
        let (data_dir, encryption) = encrypted();
        fs::write(data_dir.path(file), bytes).unwrap();
        let error = data_dir.raftdb(&encryption).err().unwrap();
        assert!(error.is_corruption(), "{error}");
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn wal_that_lost_its_header_in_power_failure_is_treated_as_empty() {
    let (data_dir, encryption) = encrypted();
    fs::write(data_dir.path("raft/000999.log"), [0; 5_000]).unwrap();
    let mut torn = vec![0; 5_000];
    torn[4_096..].fill(7);
    fs::write(data_dir.path("state/db/000999.log"), &torn).unwrap();
    data_dir.assert_intact(&encryption);
    // The Raft WAL is synced with its header, so there this is corruption.
    fs::write(data_dir.path("raft/009999.log"), &torn).unwrap();
    assert!(data_dir.raftdb(&encryption).err().unwrap().is_corruption());
}

#[test]
fn identical_files_have_different_ciphertexts() {
    let directory = TempDir::new().unwrap();
    let encryption = Encryption::with(Keyring::create(directory.path(), &key(1)).unwrap()).unwrap();
    let written = ["a", "b"].map(|name| {
        let path = directory.path().join(name);
        encryption
            .create(&path)
            .unwrap()
            .write_at(0, &[0; 4_096])
            .unwrap();
        fs::read(path).unwrap()
    });
    let pairs = written[0].chunks(16).zip(written[1].chunks(16)).skip(1);
    assert!(pairs.into_iter().all(|(one, other)| one != other));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn random_reads_match_plaintext(
        content in prop::collection::vec(any::<u8>(), 0..200_000),
        cuts in prop::collection::vec(any::<prop::sample::Index>(), 0..5),
        reads in prop::collection::vec((any::<prop::sample::Index>(), 0_usize..70_000), 1..10),
    ) {
        let folder = TempDir::new().unwrap();
        let encryption = Encryption::with(Keyring::create(folder.path(), &key(1)).unwrap()).unwrap();
        let path = folder.path().join("file");
        let file = encryption.create(&path).unwrap();
        let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(content.len() + 1)).collect();
        cuts.extend([0, content.len()]);
        cuts.sort_unstable();
        // In any order, because every position has its own key stream.
        for part in cuts.windows(2).rev() {
            file.write_at(part[0] as u64, &content[part[0]..part[1]]).unwrap();
        }
        prop_assert_eq!(&encryption.read(&path).unwrap(), &content);
        for (start, length) in reads {
            let start = start.index(content.len() + 1);
            let mut found = Vec::new();
            encryption.open(&path, start as u64).unwrap().take(length as u64).read_to_end(&mut found).unwrap();
            prop_assert_eq!(&found, &content[start..content.len().min(start + length)]);
        }
    }
}
