//! Storage usage is reported per view, and sampling approximates a full scan.

use covey_state::entity::EntityKey;
use covey_state::{Change, GroupId, Key, Record, ViewId};
use covey_storage::{StateDb, StateDbConfig};

use crate::storage::sample::{apply, row};

#[test]
fn samples_of_files_weigh_views_nearly_as_all_of_their_rows_do() {
    let folder = tempfile::tempdir().unwrap();
    let db = StateDb::open(folder.path(), StateDbConfig::default()).unwrap();
    let (group, [large, small]) = (db.group(GroupId::new(1)), [1, 2].map(ViewId::new));
    let latest = |number: u64, view| {
        let key = Key::Latest(EntityKey::integer(number.cast_signed()), view);
        Change::Put(key, Record::Row(row(number)))
    };
    let numbers = 100_000..180_000;
    let mut changes: Vec<Change> = numbers.clone().map(|number| latest(number, large)).collect();
    changes.extend(numbers.step_by(4).map(|number| latest(number, small)));
    apply(&group, changes, "1");
    let weigh = |keys| db.weigh(keys, &|| true).unwrap().unwrap();
    let in_memory = weigh(0);
    assert!(!in_memory.is_sampled, "memtables are scanned in full");
    assert_eq!(in_memory.views[&large], 4 * in_memory.views[&small]);

    // Flush to files.
    group.scour(1).unwrap();
    assert_eq!(weigh(usize::MAX), in_memory);
    let sampled = weigh(0);
    assert!(sampled.is_sampled);
    for view in [large, small] {
        let share = sampled.views[&view] as f64 / in_memory.views[&view] as f64;
        assert!((0.9..1.1).contains(&share), "{share} of {view}");
    }
    assert_eq!(db.weigh(0, &|| false).unwrap(), None);
}
