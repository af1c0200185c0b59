//! Batch predictions over files, from the CLI and from YAML, and model imports in YAML.

use std::fmt::Write;
use std::path::Path;

use covey_files::{ColumnSelection, ColumnTypes, TableFile};
use covey_state::Value as Cell;
use covey_testkit::nodes::Nodes;
use covey_testkit::terminal::Terminal;
use serde_json::Value;

use super::input;

fn definitions(name: &str) -> String {
    std::fs::read_to_string(input(&format!("branches/{name}.yaml"))).unwrap()
}

/// Starts a node with a model that predicts returning customers.
async fn with_model() -> (Nodes, Terminal) {
    let (nodes, terminal) = Terminal::start(&definitions("definitions")).await;
    let mut visits = "visit_id,event_time,branch,minutes,came_back\n".to_owned();
    for number in 0..300 {
        let day = 1 + number / 24;
        let hour = number % 24;
        let branch = ["001", "002"][number % 2];
        let came_back = (number / 2 % 10 < 8) == (branch == "001");
        writeln!(
            visits,
            "{number:05},2024-01-{day:02}T{hour:02}:00:00Z,{branch},{},{came_back}",
            5 + number % 50
        )
        .unwrap();
    }
    let visits = terminal.file("visits.csv", visits.as_bytes());
    assert_eq!(terminal.push("visits", &visits).0, 300);
    terminal.apply(&definitions("training"));
    terminal
        .eventually("predict comes-back --row branch=001 minutes=20", |_| true)
        .await;
    (nodes, terminal)
}

/// Reads a column from a Parquet file.
fn column(file: &str, name: &str) -> Vec<Cell> {
    let mut table = TableFile::open(
        Path::new(file),
        ColumnSelection::with_undeclared(ColumnTypes::new()),
        10_000,
    )
    .unwrap();
    let mut values = Vec::new();
    while let Some(batch) = table.next_batch().unwrap() {
        values.extend_from_slice(batch.column(name).unwrap());
    }
    values
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_predictions_match_online_ones_and_a_repeated_command_reuses_its_job() {
    let (_nodes, terminal) = with_model().await;
    let rows = "branch,minutes,id\n001,20,1\n002,n/a,2\n002,20,3\n";
    let rows = terminal.file("ask.csv", rows.as_bytes());
    let to = terminal.file("scores.parquet", b"");
    let predict = [
        "predict",
        "comes-back",
        "--file",
        &rows,
        "--to",
        &to,
        "--id",
        "night",
    ];
    let done = terminal.json(&predict);
    assert_eq!(
        (&done["state"], &done["rows"], &done["without_prediction"]),
        (&"succeeded".into(), &3.into(), &1.into()),
        "{done}"
    );
    let online = terminal.json(&["predict", "comes-back", "--file", &rows]);
    let online: Vec<Cell> = online.as_array().unwrap().iter().map(score).collect();
    assert_eq!(column(&to, "prediction"), online);
    assert_eq!(column(&to, "branch")[0], Cell::String("001".to_owned()));
    let reason = column(&to, "reason")[1].to_string();
    assert!(
        reason.contains("`minutes`") && reason.contains("`n/a`"),
        "{reason}"
    );

    std::fs::remove_file(&to).unwrap();
    let (again, stderr) = terminal.json_and_stderr(&predict);
    assert!(stderr.contains("job night was submitted before"), "{stderr}");
    assert_eq!(again["submitted"], done["submitted"]);
    assert_eq!(column(&to, "prediction"), online);
    let jobs = terminal.json(&["job", "list"]);
    let listed = jobs.as_array().unwrap().iter().find(|job| job["job"] == "night");
    assert_eq!(listed.unwrap()["algorithm"], "predict comes-back");

    // A marker file next to the output names an interrupted job.
    let other = terminal.file("other.parquet", b"");
    let marker = terminal.file("other.parquet.job", b"night");
    let (_, stderr) = terminal.json_and_stderr(&["predict", "comes-back", "--file", &rows, "--to", &other]);
    assert!(stderr.contains("job night was submitted before"), "{stderr}");
    assert!(
        !Path::new(&marker).exists(),
        "the marker is removed when the output is complete"
    );
    let (_, stderr) = terminal.json_and_stderr(&["predict", "comes-back", "--file", &rows, "--to", &other]);
    assert!(
        !stderr.contains("submitted before"),
        "rerunning a finished command starts a new job: {stderr}"
    );
    let error = terminal.fails(&[
        "predict",
        "comes-back",
        "--file",
        &to,
        "--to",
        &other,
        "--id",
        "night",
    ]);
    assert!(error.contains("another job `night`"), "{error}");
}

const SCORES: &str = "kind: Entity\nname: branch\njoin_keys: [{name: branch, type: string}]\n---\n\
                      kind: FeatureView\nname: scores\nentity: branch\ncolumns: [{name: prediction, type: float64}]\n---\n\
                      kind: FeatureService\nname: scores\nviews: [{view: scores}]\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn predictions_are_written_to_a_view_once_with_their_row_timestamps() {
    let (_nodes, terminal) = with_model().await;
    terminal.apply(SCORES);
    let rows =
        "branch,minutes,asked,event_time\n001,20,2024-02-01,2020-01-01\n001,50,2024-03-01,2020-01-01\n";
    let rows = terminal.file("ask.csv", rows.as_bytes());
    let online = ["predict", "comes-back", "--file", &rows, "--as-of", "asked"];
    let into = |view| [&online[..], &["--to-view", view, "--id", "night"]].concat();
    let error = terminal.fails(&into("visits"));
    assert!(error.contains("`visits` has no column `prediction`"), "{error}");
    let (_, stderr) = terminal.json_and_stderr(&into("scores"));
    assert!(
        stderr.contains("2 rows accepted, 0 present") && !stderr.contains("submitted before"),
        "{stderr}"
    );
    let (_, stderr) = terminal.json_and_stderr(&into("scores"));
    assert!(stderr.contains("0 rows accepted, 2 present"), "{stderr}");

    let online = terminal.json(&online);
    assert_ne!(online[0]["prediction"], online[1]["prediction"]);
    let stored = |at| {
        let get = [
            "feature",
            "get",
            "scores",
            "--entity",
            "branch=001",
            "--as-of",
            at,
        ];
        terminal.json(&get)[0]["value"].clone()
    };
    assert_eq!(stored("2024-01-31"), Value::Null);
    assert_eq!(stored("2024-02-02"), online[0]["prediction"]);
    assert_eq!(stored("2024-03-02"), online[1]["prediction"]);

    let later = terminal.file("later.csv", b"branch,minutes,asked\n001,20,2024-04-01\n");
    let yaml = "kind: BatchPrediction\nid: later\ndeployment: comes-back\nfile: later.csv\nas_of: asked\nto_view: scores\n";
    terminal.json(&["apply", "-f", &terminal.file("later.yaml", yaml.as_bytes())]);
    let later = terminal.json(&["predict", "comes-back", "--file", &later, "--as-of", "asked"]);
    assert_ne!(later[0]["prediction"], online[1]["prediction"]);
    assert_eq!(stored("2024-04-02"), later[0]["prediction"]);
}

fn score(row: &Value) -> Cell {
    row["prediction"].as_f64().map_or(Cell::Null, Cell::Float64)
}

/// A LightGBM model that predicts 1 for up to 20 minutes, and 2 otherwise.
const TREE: &str = "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nlabel_index=0\nmax_feature_idx=0\n\
    objective=regression\nfeature_names=minutes\nfeature_infos=[0:100]\ntree_sizes=300\n\n\
    Tree=0\nnum_leaves=2\nnum_cat=0\nsplit_feature=0\nthreshold=20\ndecision_type=2\nleft_child=-1\nright_child=-2\n\
    leaf_value=1 2\nis_linear=0\nshrinkage=1\n\n\nend of trees\n\n\
    parameters:\n[boosting: gbdt]\nend of parameters\n\npandas_categorical:null\n";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_model_in_yaml_is_registered_once_and_its_alias_follows_the_file() {
    let (_nodes, terminal) = Terminal::start(&definitions("definitions")).await;
    terminal.file("model.txt", TREE.as_bytes());
    let rows = terminal.file("rows.csv", b"branch,minutes\n001,20\n001,21\n");
    let model = "kind: Model\nname: stay\nfile: model.txt\nservice: comes_back\nalias: champion\n---\n\
                 kind: Deployment\nname: stay\nmodel: stay\nalias: champion\n---\n\
                 kind: BatchPrediction\nid: stay-1\ndeployment: stay\nfile: rows.csv\nto: scores.parquet\n";
    let yaml = terminal.file("stay.yaml", model.as_bytes());
    let changes = |extra_args: &[&str]| -> Vec<(String, String)> {
        let listed = terminal.json(&[&["apply", "-f", &yaml], extra_args].concat());
        let text = |value: &Value| value.as_str().unwrap().to_owned();
        let rows = listed.as_array().unwrap().iter();
        rows.map(|row| (text(&row["kind"]), text(&row["change"])))
            .collect()
    };
    let all = |change: &str| -> Vec<(String, String)> {
        let kinds = ["Model", "Deployment", "BatchPrediction"];
        kinds.map(|kind| (kind.to_owned(), change.to_owned())).into()
    };
    assert_eq!(changes(&["--dry-run"]), all("create"));
    assert_eq!(changes(&[]), all("create"));
    let scores = Path::new(&rows).with_file_name("scores.parquet");
    let predictions = column(scores.to_str().unwrap(), "prediction");
    assert_eq!(predictions, [Cell::Float64(1.0), Cell::Float64(2.0)]);
    assert_eq!(changes(&[]), all("unchanged"));
    let versions = |terminal: &Terminal| {
        let listed = terminal.json(&["model", "versions", "stay"]);
        listed.as_array().unwrap().len()
    };
    assert_eq!(versions(&terminal), 1);

    terminal.file(
        "model.txt",
        TREE.replace("leaf_value=1 2", "leaf_value=1 3").as_bytes(),
    );
    assert_eq!(changes(&["--dry-run"])[0].1, "update");
    changes(&[]);
    terminal.file("model.txt", TREE.as_bytes());
    assert_eq!(
        changes(&["--dry-run"])[0].1,
        "update",
        "only the alias points elsewhere"
    );
    changes(&[]);
    assert_eq!(versions(&terminal), 2, "the first version was reused");
    let history = terminal.json(&["model", "alias", "history", "stay", "champion"]);
    let targets: Vec<u64> = history
        .as_array()
        .unwrap()
        .iter()
        .map(|entry| entry["version"].as_u64().unwrap())
        .collect();
    assert_eq!(targets, [1, 2, 1]);
}
