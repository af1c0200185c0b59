//! The guarantees of the artifact store.

use std::time::UNIX_EPOCH;

use covey_state::Digest;
use covey_storage::artifacts::{CHUNK_BYTES, chunks};
use covey_storage::{ArtifactStore, Error};
use tempfile::TempDir;

#[test]
fn chunk_round_trips_by_digest() {
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    let digest = store.put(b"weights").unwrap();
    assert_eq!(digest, Digest::of(b"weights"));
    assert_eq!(store.put(b"weights").unwrap(), digest, "put is idempotent");
    let reopened = ArtifactStore::open(directory.path()).unwrap();
    assert_eq!(reopened.get(digest).unwrap(), "weights");
    assert!(reopened.contains(digest));
    let first = digest.as_bytes()[0];
    assert_eq!(reopened.list_prefix(first).unwrap(), [digest]);
    assert_eq!(reopened.list_prefix(first.wrapping_add(1)).unwrap(), []);
    let put_at = reopened.put_at(digest).unwrap();
    reopened.remove(digest, put_at).unwrap();
    reopened.remove(digest, put_at).unwrap();
    assert!(!reopened.contains(digest));
    assert!(matches!(reopened.get(digest), Err(Error::ArtifactMissing { .. })));
}

#[test]
fn repeated_put_updates_put_time() {
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    let digest = store.put(b"weights").unwrap();
    assert_eq!(store.put_at(Digest::of(b"others")), None);
    let path = directory
        .path()
        .join(&digest.to_string()[..2])
        .join(digest.to_string());
    let file = std::fs::File::options().append(true).open(path).unwrap();
    file.set_modified(UNIX_EPOCH).unwrap();
    assert_eq!(store.put_at(digest), Some(UNIX_EPOCH));
    store.put(b"weights").unwrap();
    assert!(store.put_at(digest).unwrap() > UNIX_EPOCH);
}

#[test]
fn repeated_put_cancels_pending_removal() {
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    let digest = store.put(b"weights").unwrap();
    let put_at = store.put_at(digest).unwrap();
    // Another writer stores the same chunk and gets an acknowledgment.
    store.put(b"weights").unwrap();
    store.remove(digest, put_at).unwrap();
    assert_eq!(store.get(digest).unwrap(), "weights");
}

#[test]
fn chunk_survives_put_racing_with_removal() {
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    std::thread::scope(|threads| {
        for _ in 0..2 {
            threads.spawn(|| {
                for _ in 0..200 {
                    let put_at = store.put_at(Digest::of(b"weights"));
                    put_at.map(|put_at| store.remove(Digest::of(b"weights"), put_at));
                    store.put(b"weights").unwrap();
                }
            });
        }
    });
    assert_eq!(store.get(Digest::of(b"weights")).unwrap(), "weights");
}

#[test]
fn a_chunk_that_was_only_fetched_does_not_count_as_put() {
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    let digest = store.cache(b"weights").unwrap();
    assert_eq!(store.put_at(digest), Some(UNIX_EPOCH));
    store.put(b"weights").unwrap();
    let put_at = store.put_at(digest);
    assert!(put_at > Some(UNIX_EPOCH));
    // It is fetched again, for instance because its file was corrupt.
    store.cache(b"weights").unwrap();
    assert_eq!(
        (store.put_at(digest), store.get(digest).unwrap()),
        (put_at, "weights".into())
    );
}

#[test]
fn artifact_splits_into_mebibyte_chunks_and_reassembles() {
    let artifact: Vec<u8> = (0..CHUNK_BYTES * 2 + 5).map(|at| (at % 251) as u8).collect();
    let lengths: Vec<usize> = chunks(&artifact).map(<[u8]>::len).collect();
    assert_eq!(lengths, [CHUNK_BYTES, CHUNK_BYTES, 5]);
    let directory = TempDir::new().unwrap();
    let store = ArtifactStore::open(directory.path()).unwrap();
    let digests: Vec<Digest> = chunks(&artifact).map(|chunk| store.put(chunk).unwrap()).collect();
    let joined: Vec<u8> = digests
        .iter()
        .flat_map(|digest| store.get(*digest).unwrap())
        .collect();
    assert!(joined == artifact);
}
