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
    let home = DataDir::new();
    let encryption = home.unlock(&[key(1)]).unwrap();
    home.fill(&encryption);
    (home, encryption)
}

#[test]
fn what_is_written_cannot_be_read_without_the_key_in_any_file_of_any_store() {
    let plain = DataDir::new();
    plain.fill(&Encryption::default());
    let all = ["log entry", "vote", "row", "name", "artifact"];
    assert_eq!(plain.readable(), all, "the search finds plaintext");

    let (home, encryption) = encrypted();
    assert_eq!(home.readable(), [""; 0]);
    // Check again after flushes and compactions.
    home.assert_whole(&encryption);
    home.assert_whole(&encryption);
    let logs = home.raftdb(&encryption).unwrap();
    logs.rewrite_at_next_start().unwrap();
    drop(logs);
    home.assert_whole(&encryption);
    assert_eq!(home.readable(), [""; 0]);
}

#[test]
fn what_was_written_without_a_key_is_encrypted_at_the_first_start_with_one() {
    let home = DataDir::new();
    let plain = home.unlock(&[]).unwrap();
    assert!(!plain.is_on());
    home.fill(&plain);
    let encryption = home.unlock(&[key(1)]).unwrap();
    assert!(encryption.is_on());
    assert_eq!(home.readable(), [""; 0]);
    home.assert_whole(&encryption);
    let snapshot = home.path("snapshots/4/0");
    let largest = files_below(&snapshot)
        .into_iter()
        .max_by_key(|path| fs::metadata(path).unwrap().len());
    let head = encryption.read(&largest.unwrap()).unwrap();
    assert!(!head.is_empty());
}

#[test]
fn without_its_key_a_directory_is_refused_and_left_as_it_is() {
    let (home, _) = encrypted();
    let state = || {
        let files = files_below(&home.path(""));
        let read = files
            .into_iter()
            .map(|path| (path.clone(), fs::read(path).unwrap()));
        read.collect::<Vec<(PathBuf, Vec<u8>)>>()
    };
    let before = state();
    for (given, said) in [
        (vec![], "and no key was given"),
        (vec![key(7), key(8)], " was given"),
    ] {
        let refused = home.unlock(&given).unwrap_err();
        assert!(
            matches!(&refused, Error::Locked { needed, .. } if *needed == key(1).id()),
            "{refused}"
        );
        let text = refused.to_string();
        assert!(
            text.contains(&key(1).id().to_string()) && text.contains(said),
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
fn a_new_key_opens_everything_and_the_former_one_nothing_any_more() {
    let (home, _) = encrypted();
    // At startup, the previous key must be listed after the new one.
    let encryption = home.unlock(&[key(2), key(1)]).unwrap();
    let older = || encryption.keyring().unwrap().older_bytes(&home.path("")).unwrap();
    assert!(older() > 150_000, "includes the artifact");
    assert!(matches!(home.unlock(&[key(1)]), Err(Error::Locked { .. })));
    home.assert_whole(&encryption);
    // A running node already has the data keys, so open and new files keep working.
    let raftdb = home.raftdb(&encryption).unwrap();
    let keyring = encryption.keyring().unwrap();
    assert!(keyring.rotate(&key(3)).unwrap());
    assert!(!keyring.rotate(&key(3)).unwrap());
    assert_eq!(keyring.wrapped_by(), key(3).id());
    drop(raftdb);
    let before = older();
    home.artifacts(&encryption).put(&[1; 5_000]).unwrap();
    assert_eq!(older(), before, "new files get the new data key");
    home.assert_whole(&encryption);
    home.assert_whole(&home.unlock(&[key(3)]).unwrap());
}

#[test]
fn what_was_written_before_a_new_key_can_be_written_anew_with_a_new_data_key() {
    let (home, _) = encrypted();
    home.assert_whole(&home.unlock(&[key(1)]).unwrap());
    let encryption = home.unlock(&[key(2), key(1)]).unwrap();
    let older = |store: &str| {
        let keyring = encryption.keyring().unwrap();
        keyring.older_bytes(&home.path(store)).unwrap()
    };
    assert!(older("artifacts") > 0 && older("raft") > 1_000 && older("state") > 1_000);
    let (logs, state) = (
        home.raftdb(&encryption).unwrap(),
        home.statedb(&encryption).unwrap(),
    );
    logs.renew_keys(&|| true).unwrap();
    state.renew_keys(&|| true).unwrap();
    let artifacts = home.artifacts(&encryption);
    for first in 0..=u8::MAX {
        for digest in artifacts.beginning_with(first).unwrap() {
            artifacts.renew_key(digest).unwrap();
        }
    }
    drop((logs, state));
    home.assert_whole(&encryption);
    assert_eq!(older("artifacts"), 0);
    // RocksDB also keeps small options and identity files. User data is in the tables.
    let tables = ["raft", "state/db"]
        .map(|store| files_below(&home.path(store)))
        .concat();
    let tables = tables
        .iter()
        .filter(|path| path.extension().is_some_and(|ending| ending == "sst"));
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
fn encrypted_stores_without_their_keyring_are_not_taken_for_plain_ones() {
    let (home, _) = encrypted();
    fs::remove_file(home.path("keyring.json")).unwrap();
    for keys in [vec![], vec![key(1)]] {
        let refused = home.unlock(&keys).unwrap_err();
        assert!(refused.is_corruption(), "{refused}");
        assert!(
            refused
                .to_string()
                .contains("keyring.json` is corrupt: it is missing"),
            "{refused}"
        );
    }
}

#[test]
fn a_damaged_keyring_is_named() {
    let (home, _) = encrypted();
    let path = home.path("keyring.json");
    let text = fs::read_to_string(&path).unwrap();
    let wrapped = text.find("\"wrapped\": \"").unwrap() + 30;
    let digit = if &text[wrapped..=wrapped] == "0" { "1" } else { "0" };
    let mut damaged = text.clone();
    damaged.replace_range(wrapped..=wrapped, digit);
    for (written, reason) in [
        (damaged.as_str(), "corrupt: data key"),
        (&text[..20], "EOF"),
        (&text.replace("\"format\": 1", "\"format\": 2"), "newer release"),
    ] {
        fs::write(&path, written).unwrap();
        let refused = home.unlock(&[key(1)]).unwrap_err().to_string();
        assert!(
            refused.contains("keyring.json") && refused.contains(reason),
            "{refused}"
        );
    }
}

/// Flips a bit of a file.
fn flip(path: &PathBuf, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 4;
    fs::write(path, bytes).unwrap();
}

fn largest(directory: PathBuf, ending: &str) -> PathBuf {
    let files = files_below(&directory).into_iter();
    let files = files.filter(|path| path.to_string_lossy().ends_with(ending));
    files
        .max_by_key(|path| fs::metadata(path).unwrap().len())
        .unwrap()
}

#[test]
fn one_flipped_bit_is_named_in_the_header_of_a_file_and_behind_it() {
    // Offsets in the magic bytes, key ID, nonce, MAC and a log record.
    for at in [3, 12, 20, 60, 64 + 700] {
        let (home, encryption) = encrypted();
        let log = largest(home.path("raft"), ".log");
        flip(&log, at);
        let refused = home.raftdb(&encryption).err().unwrap();
        assert!(refused.is_corruption(), "{at}: {refused}");
        assert!(
            refused.to_string().contains(&*log.to_string_lossy()),
            "{at}: {refused}"
        );
    }
    for at in [3, 12, 20, 60, 64, 100_000] {
        let (home, encryption) = encrypted();
        let chunk = largest(home.path("artifacts"), "");
        let digest: Digest = chunk.file_name().unwrap().to_str().unwrap().parse().unwrap();
        flip(&chunk, at);
        let refused = home.artifacts(&encryption).get(digest).unwrap_err();
        assert!(refused.is_corruption(), "{at}: {refused}");
    }
}

#[test]
fn a_flipped_bit_in_a_table_is_named() {
    let (home, encryption) = encrypted();
    home.assert_whole(&encryption);
    let table = largest(home.path("state/db"), ".sst");
    let middle = fs::metadata(&table).unwrap().len() / 3;
    flip(&table, usize::try_from(middle).unwrap());
    let group = covey_state::GroupId::new(4);
    let read = home
        .statedb(&encryption)
        .map(|state| crate::storage::sample::contents(&state.group(group).read()));
    let error = match read {
        Ok(read) => crate::storage::sample::storage_error(&read.unwrap_err()).clone(),
        Err(error) => error,
    };
    assert!(error.is_corruption(), "{error}");
}

#[test]
fn a_file_that_is_cut_off_in_its_header_or_was_never_encrypted_is_refused_with_the_reason() {
    for (file, bytes, reason) in [
        ("raft/CURRENT", &b"MANIFEST-000005\n"[..], "within the header"),
        ("raft/CURRENT", &[b'x'; 100], "it is not encrypted"),
    ] {
        let (home, encryption) = encrypted();
        fs::write(home.path(file), bytes).unwrap();
        let refused = home.raftdb(&encryption).err().unwrap();
        assert!(refused.is_corruption(), "{refused}");
        assert!(refused.to_string().contains(reason), "{refused}");
    }
}

#[test]
fn a_log_whose_header_a_power_loss_has_taken_counts_as_empty() {
    let (home, encryption) = encrypted();
    fs::write(home.path("raft/000999.log"), [0; 5_000]).unwrap();
    let mut torn = vec![0; 5_000];
    torn[4_096..].fill(7);
    fs::write(home.path("state/db/000999.log"), &torn).unwrap();
    home.assert_whole(&encryption);
    // The Raft WAL is synced with its header, so there this is corruption.
    fs::write(home.path("raft/009999.log"), &torn).unwrap();
    assert!(home.raftdb(&encryption).err().unwrap().is_corruption());
}

#[test]
fn equal_files_look_different() {
    let folder = TempDir::new().unwrap();
    let encryption = Encryption::with(Keyring::create(folder.path(), &key(1)).unwrap()).unwrap();
    let written = ["a", "b"].map(|name| {
        let path = folder.path().join(name);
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
    fn any_part_reads_as_in_a_plain_file(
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
