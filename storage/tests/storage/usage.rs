//! Storage usage is reported per view, and sampling approximates a full scan.

use covey_state::entity::EntityKey;
use covey_state::{Change, GroupId, Key, Record, ViewId};
use covey_storage::{StateDb, StateDbConfig};

use crate::storage::sample::{apply, row};

#[test]
fn sampled_usage_approximates_full_scan() {
    let directory = tempfile::tempdir().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let group = db.group(GroupId::new(1));
    let [large, small] = [1, 2].map(ViewId::new);
    let latest = |number: u64, view| {
        let key = Key::Latest(EntityKey::integer(number.cast_signed()), view);
        Change::Put(key, Record::Row(row(number)))
    };
    let numbers = 100_000..180_000;
    let mut changes: Vec<Change> = numbers.clone().map(|number| latest(number, large)).collect();
    changes.extend(numbers.step_by(4).map(|number| latest(number, small)));
    apply(&group, changes, "1");
    let estimate = |keys| db.estimate_usage(keys, &|| true).unwrap().unwrap();
    let in_memory = estimate(0);
    assert!(!in_memory.is_sampled, "memtables are scanned in full");
    assert_eq!(in_memory.views[&large], 4 * in_memory.views[&small]);

    // Flush to files.
    group.compact(1).unwrap();
    assert_eq!(estimate(usize::MAX), in_memory);
    let sampled = estimate(0);
    assert!(sampled.is_sampled);
    for view in [large, small] {
        let ratio = sampled.views[&view] as f64 / in_memory.views[&view] as f64;
        assert!((0.9..1.1).contains(&ratio), "{ratio} of {view}");
    }
    assert_eq!(db.estimate_usage(0, &|| false).unwrap(), None);
}
