//! Interrupts data directory encryption at every step. Either the plaintext or the encrypted copy is always complete.

use covey_storage::{Encryption, Error};
use fail::FailScenario;

use crate::faults::isolation::passed_in_subprocess;
use crate::storage::data_dir::{DataDir, key};

#[test]
fn encrypting_a_directory_that_is_cut_off_at_any_step_loses_nothing_and_is_done_by_the_next_start() {
    if passed_in_subprocess() {
        return;
    }
    for (point, passed_first, is_decided) in [
        ("encryption::copied_one_store", 0, false),
        ("encryption::copied_one_store", 3, false),
        ("encryption::decided", 0, true),
        ("encryption::removed_a_plain_store", 0, true),
        ("encryption::removed_a_plain_store", 2, true),
        ("encryption::placed_one_store", 0, true),
        ("encryption::placed_one_store", 3, true),
        ("encryption::placed_the_keyring", 0, true),
    ] {
        let home = DataDir::new();
        home.fill(&Encryption::default());
        let scenario = FailScenario::setup();
        fail::cfg(point, &format!("{passed_first}*off->1*return->off")).unwrap();
        let failure = home.unlock(&[key(1)]).err();
        assert!(
            matches!(failure, Some(Error::Injected(at)) if at == point),
            "{point}: {failure:?}"
        );
        scenario.teardown();
        match home.unlock(&[]) {
            Ok(plain) if !is_decided => home.assert_whole(&plain),
            Err(Error::Locked { .. }) if is_decided => {}
            other => panic!("{point}: {other:?}"),
        }
        let encryption = home.unlock(&[key(1)]).unwrap();
        home.assert_whole(&encryption);
        assert_eq!(home.readable(), [""; 0], "{point}");
        for rest in ["encrypting", "encrypted"] {
            assert!(!home.path(rest).exists(), "{point}: {rest}");
        }
    }
}
