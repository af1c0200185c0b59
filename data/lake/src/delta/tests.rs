//! Tests of the Delta reader on hand-written logs. The Python tests use tables written by `deltalake`.

use std::path::Path;

use covey_files::address::StorageLocation;
use covey_sources::{Access, CommitKind, Table};
use serde_json::{Value as Json, json};

fn open(directory: &Path) -> Table {
    crate::register();
    let location = StorageLocation::Local(directory.to_owned());
    Table::open(location, Access::default()).unwrap()
}

fn commit(directory: &Path, version: u64, actions: &[Json]) {
    let log = directory.join("_delta_log");
    std::fs::create_dir_all(&log).unwrap();
    let lines: Vec<String> = actions.iter().map(Json::to_string).collect();
    std::fs::write(log.join(format!("{version:020}.json")), lines.join("\n")).unwrap();
}

/// Commits version 0 of a table that is partitioned by `shop`.
fn create(directory: &Path, id: &str, feature: &str) {
    let field = |name: &str| json!({"name": name, "type": "string", "nullable": true, "metadata": {}});
    let schema = json!({"type": "struct", "fields": [field("card"), field("shop")]});
    let protocol = json!({"protocol": {
        "minReaderVersion": 3, "minWriterVersion": 7, "readerFeatures": [feature], "writerFeatures": [feature],
    }});
    let metadata = json!({"metaData": {
        "id": id, "format": {"provider": "parquet", "options": {}}, "schemaString": schema.to_string(),
        "partitionColumns": ["shop"], "configuration": {},
    }});
    commit(directory, 0, &[protocol, metadata]);
}

fn action(kind: &str, path: &str, changes_data: bool) -> Json {
    json!({kind: {
        "path": path, "partitionValues": {"shop": "a b"}, "size": 1, "modificationTime": 1, "dataChange": changes_data,
    }})
}

#[tokio::test]
async fn commits_are_classified_by_their_effect_on_rows() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let table = open(directory.path());
    create(path, "first", "deletionVectors");
    let base = table.latest().await.unwrap().unwrap().version().clone();
    commit(path, 1, &[action("add", "a%20b", true)]);
    commit(
        path,
        2,
        &[action("remove", "a%20b", false), action("add", "c", false)],
    );
    let info = json!({"commitInfo": {"operation": "DELETE", "operationParameters": {"nested": {"a": [1]}}}});
    commit(
        path,
        3,
        &[info, action("remove", "c", true), action("add", "d", true)],
    );
    let snapshot = table.latest().await.unwrap().unwrap();
    let commits = snapshot.commits_since(&base).await.unwrap().unwrap();
    let kinds: Vec<CommitKind> = commits.iter().map(|commit| commit.kind).collect();
    assert_eq!(
        kinds,
        [CommitKind::Append, CommitKind::Rewrite, CommitKind::Change]
    );
    assert_eq!(commits[0].added[0].id(), ("a b", ""));
    assert_eq!(commits[2].name, "DELETE in version 3");
    assert_eq!(
        commits[2].removed[0].constants,
        [("shop".to_owned(), "a b".to_owned())]
    );
    let files = snapshot.files().await.unwrap();
    assert!(
        matches!(&files[..], [file] if file.path == "d" && file.constants.len() == 1),
        "{files:?}"
    );
    assert!(
        table
            .at(&base)
            .await
            .unwrap()
            .unwrap()
            .files()
            .await
            .unwrap()
            .is_empty()
    );

    std::fs::remove_file(path.join(format!("_delta_log/{:020}.json", 1))).unwrap();
    assert!(snapshot.commits_since(&base).await.unwrap().is_none());
}

#[tokio::test]
async fn unchanged_table_is_recognized_without_reading_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    let table = open(directory.path());
    create(path, "first", "deletionVectors");
    let first = table.latest().await.unwrap().unwrap().version().clone();
    create(path, "recreated", "deletionVectors");
    assert!(!table.is_latest(&first).await.unwrap());
    let recreated = table.latest().await.unwrap().unwrap();
    assert!(recreated.commits_since(&first).await.unwrap().is_none());
    assert!(table.at(&first).await.unwrap().is_none());

    commit(path, 1, &[action("add", "a", true)]);
    assert!(!table.is_latest(recreated.version()).await.unwrap());
    let latest = table.latest().await.unwrap().unwrap().version().clone();
    commit(path, 0, &[json!("not an action")]);
    assert!(table.is_latest(&latest).await.unwrap());
}

#[tokio::test]
async fn unknown_reader_feature_is_rejected_by_name() {
    let directory = tempfile::tempdir().unwrap();
    create(directory.path(), "first", "futureFeature");
    let error = open(directory.path()).list().await.unwrap_err();
    assert!(error.message.contains("futureFeature"), "{error}");
}

#[tokio::test]
async fn log_cannot_name_files_outside_the_table() {
    let outer = tempfile::tempdir().unwrap();
    let path = outer.path().join("rows");
    create(&path, "first", "deletionVectors");
    let table = open(&path);
    let secret = format!("file://{}/secret", outer.path().display());
    let mut actions = ["../secret", "%2E%2E/secret", secret.as_str()]
        .map(|path| action("add", path, true))
        .to_vec();
    let server = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/vector?X-Amz-Signature=0", server.local_addr().unwrap());
    for location in [&secret, &url] {
        let mut add = action("add", "a", true);
        add["add"]["deletionVector"] = json!({"storageType": "p", "pathOrInlineDv": location, "offset": 1, "sizeInBytes": 1, "cardinality": 1});
        actions.push(add);
    }
    for add in actions {
        commit(&path, 1, std::slice::from_ref(&add));
        let error = table.list().await.unwrap_err();
        assert!(error.message.contains("is not a file within"), "{add}: {error}");
    }
    commit(
        &path,
        1,
        &[action("add", &format!("file://{}/a", path.display()), true)],
    );
    assert_eq!(table.list().await.unwrap().files[0].path, "a");
}
