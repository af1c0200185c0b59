//! Data erased with the CLI remains in no file, log or backup of a three-node cluster.

use std::path::PathBuf;
use std::time::Instant;

use covey_testkit::disk::any_file_contains;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;

/// Random strings, which compression stores verbatim.
const ERASED: [&str; 3] = ["Zk3vQx9TqLw8RbY1", "hV4nXe8LoA2yKc6S", "W9rBf5MtG1zUj7Dq"];
const KEPT: &str = "mP7dHs2JcUf5GnE4";

const DEFINITIONS: &str = "\
kind: Entity
name: card
join_keys: [{name: card, type: string}]
---
kind: FeatureView
name: owners
entity: card
columns: [{name: owner, type: string, pii: true}]
";

/// Waits until no file has one of these strings: RocksDB deletes replaced files in the background.
async fn until_gone(directories: &[PathBuf], strings: &[&str]) {
    until(&format!("no directory has {strings:?}"), || async {
        let is_clean = |directory: &PathBuf| strings.iter().all(|text| !any_file_contains(directory, text));
        directories.iter().all(is_clean).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn erased_entity_leaves_no_bytes_on_nodes_or_in_backups() {
    let mut nodes = Nodes::start(3, 2).await;
    let user = Terminal::without_endpoint();
    user.succeeds(&["login", "--endpoint", &nodes.node(0).endpoint()]);
    let [card, former, owner] = ERASED;
    let rows = format!(
        "card,event_time,owner\n{card},2024-01-01,{former}\n{card},2024-02-01,{owner}\nc2,2024-01-01,{KEPT}\n"
    );
    user.apply(DEFINITIONS);
    user.succeeds(&[
        "feature",
        "push",
        "owners",
        "--file",
        &user.file("rows.csv", &rows),
    ]);
    let backups = user.path("backups");
    let first = user.json(&["backup", "create", &backups]);
    // Backup names have one-second resolution.
    let created = Instant::now();
    until("the next second", || async {
        (created.elapsed().as_secs() > 0).then_some(())
    })
    .await;

    let directories = (0..3).map(|at| nodes.node(at).dir().to_owned());
    let directories: Vec<PathBuf> = directories.chain([PathBuf::from(&backups)]).collect();
    until("every directory has the rows", || async {
        directories
            .iter()
            .all(|directory| any_file_contains(directory, owner))
            .then_some(())
    })
    .await;
    let entity = format!("card={card}");
    user.succeeds(&[
        "feature",
        "erase",
        "--entity",
        &entity,
        "--replace-backups",
        &backups,
    ]);
    until_gone(&directories, &[former, owner]).await;
    // The key may remain as an old file's boundary in the RocksDB manifest, which is rewritten on restart.
    for at in 0..3 {
        assert!(nodes.node_mut(at).stop().await);
        nodes.node_mut(at).start(None);
        nodes.settled(3).await;
    }
    until_gone(&directories, &ERASED).await;
    assert!(
        directories
            .iter()
            .all(|directory| any_file_contains(directory, KEPT)),
        "the search finds data that was not erased"
    );

    let remaining = user.json(&["backup", "list", &backups]);
    assert!(
        remaining.as_array().unwrap().len() == 1 && remaining[0]["backup"] != first["backup"],
        "{remaining}"
    );
    user.succeeds(&["backup", "verify", &backups]);
    let logs = (0..3).map(|at| nodes.node(at).log());
    for text in logs.chain([user.succeeds(&["audit", "export"])]) {
        assert!(
            ERASED.iter().chain([&KEPT]).all(|value| !text.contains(value)),
            "{text}"
        );
    }
}
