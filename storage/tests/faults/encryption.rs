//! Interrupts data directory encryption at every step. Either the plaintext or the encrypted copy is always complete.

use covey_storage::{Encryption, Error};
use fail::FailScenario;

use crate::faults::isolation::passed_in_subprocess;
use crate::storage::data_dir::{DataDir, key};

#[test]
fn interrupted_encryption_loses_nothing_and_completes_on_restart() {
    if passed_in_subprocess() {
        return;
    }
    for (point, skips, is_committed) in [
        ("encryption::copied_one_store", 0, false),
        ("encryption::copied_one_store", 3, false),
        ("encryption::decided", 0, true),
        ("encryption::removed_a_plain_store", 0, true),
        ("encryption::removed_a_plain_store", 2, true),
        ("encryption::placed_one_store", 0, true),
        ("encryption::placed_one_store", 3, true),
        ("encryption::placed_the_keyring", 0, true),
    ] {
        let data_dir = DataDir::new();
        data_dir.fill(&Encryption::default());
        let scenario = FailScenario::setup();
        fail::cfg(point, &format!("{skips}*off->1*return->off")).unwrap();
        let failure = data_dir.unlock(&[key(1)]).err();
        assert!(
            matches!(failure, Some(Error::Injected(at)) if at == point),
            "{point}: {failure:?}"
        );
        scenario.teardown();
        match data_dir.unlock(&[]) {
            Ok(plain) if !is_committed => data_dir.assert_intact(&plain),
            Err(Error::Locked { .. }) if is_committed => {}
            other => panic!("{point}: {other:?}"),
        }
        let encryption = data_dir.unlock(&[key(1)]).unwrap();
        data_dir.assert_intact(&encryption);
        assert_eq!(data_dir.plaintext_values(), [""; 0], "{point}");
        for leftover in ["encrypting", "encrypted"] {
            assert!(!data_dir.path(leftover).exists(), "{point}: {leftover}");
        }
    }
}
