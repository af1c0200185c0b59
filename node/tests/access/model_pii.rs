//! PII that a model was trained on stays hidden in its files and reports, and an erasure names the model.

use covey_client::{TableBuilder, v1};
use covey_testkit::http::HttpResponse;
use covey_testkit::nodes::until;
use serde_json::Value as Json;

use crate::access::files::{assert_denied, download};
use crate::access::payments::{Account, start_with_model};

/// Every PII value ends with this.
const PII: &str = "@example.org";

fn status_and_pii(response: &HttpResponse) -> (u16, bool) {
    (
        response.status,
        String::from_utf8_lossy(&response.body).contains(PII),
    )
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_route_gives_a_scientist_the_files_of_a_model_trained_on_pii() {
    let (nodes, admin) = start_with_model("with_email", "fraud").await;
    let scientist = Account::new(&nodes, &admin.client, "sam", "scientist").await;
    for route in [
        "/api/2.0/mlflow-artifacts/artifacts/registry/risk/1/",
        "//api/2.0//mlflow-artifacts///artifacts/registry/risk/1/",
        "/dbfs/registry/risk/1/",
        "/import/dbfs/registry/risk/1/",
        "/model-versions/get-artifact?name=risk&version=1&path=",
        "//model-versions/get-artifact?name=risk&version=1&path=",
    ] {
        let request = format!("GET {route}profile.json");
        assert_eq!(
            status_and_pii(&admin.http(&request, "").await),
            (200, true),
            "{route}"
        );
        assert_eq!(
            status_and_pii(&scientist.http(&request, "").await),
            (403, false),
            "{route}"
        );
    }
    admin.until_audited("sam", "model/risk", "denied").await;
    admin.until_audited("boss", "model/risk", "done").await;
    for file in admin.version().await.artifacts {
        assert_denied(download(&scientist.client, &file).await);
    }

    // The column is empty in the scientist's own training set, so that model holds no PII.
    scientist.train("own", "with_email", "fraud");
    let response = scientist.http("GET /dbfs/registry/own/1/profile.json", "").await;
    assert_eq!(status_and_pii(&response), (200, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pii_column_of_the_spine_is_hidden_in_reports_exports_and_drift() {
    let (nodes, admin) = start_with_model("with_payee", "fraud").await;
    let viewer = Account::new(&nodes, &admin.client, "vic", "viewer").await;
    let scientist = Account::new(&nodes, &admin.client, "sam", "scientist").await;
    assert!(admin.succeeds("model report risk").contains(PII));
    assert!(!viewer.succeeds("model report risk").contains(PII));
    let error = scientist.fails("model export risk@1 --format lightgbm --to ~/model.txt");
    assert!(error.contains("payee"), "{error}");

    admin.deploy().await;
    admin.write(
        "monitor.yaml",
        "kind: Monitor\nname: daily\ndeployment: live\nwindow: 1d\nrows_min: 10\nsegments: [payee]\n",
    );
    admin.succeeds("apply -f ~/monitor.yaml");
    let rows = TableBuilder::default()
        .texts("card_id", ["c1"; 50])
        .texts("payee", ["new"; 50])
        .build();
    let request = v1::PredictRequest {
        deployment: "live".to_owned(),
        rows: Some(rows),
        ..Default::default()
    };
    let report = until("a window is scored", || async {
        admin.client.serving().predict(request.clone()).await.ok()?;
        let deployment = "live".to_owned();
        let flush = v1::FlushDriftRequest {
            deployment: deployment.clone(),
        };
        admin.client.monitoring().flush_drift(flush).await.ok()?;
        let reply = viewer
            .client
            .monitoring()
            .list_drift(v1::ListDriftRequest {
                deployment,
                ..Default::default()
            })
            .await;
        reply.unwrap().into_inner().reports.pop()
    })
    .await;
    let masked = report.scores.iter().filter(|score| score.masked);
    assert_eq!(masked.map(|score| &score.feature).collect::<Vec<_>>(), ["payee"]);
    assert_eq!(report.segments[0].segment, "payee=(masked)");
    assert!(
        viewer
            .fails("drift list live --segment payee=x")
            .contains("personal data")
    );
    assert!(admin.succeeds("drift show live payee").contains(PII));
    assert!(!scientist.succeeds("drift show live payee").contains(PII));

    // The lineage outlives the file of the training set.
    admin.succeeds("feature erase --entity card_id=c1");
    assert!(!viewer.succeeds("model report risk").contains(PII));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_classes_of_a_pii_label_are_hidden_from_a_viewer() {
    let (nodes, admin) = start_with_model("plain", "payee").await;
    let viewer = Account::new(&nodes, &admin.client, "vic", "viewer").await;
    admin.deploy().await;
    for (account, visible) in [(&admin, true), (&viewer, false)] {
        assert_eq!(account.succeeds("model report risk").contains(PII), visible);
        assert_eq!(format!("{:?}", account.version().await).contains(PII), visible);
        assert_eq!(
            status_and_pii(&account.http("GET /v2/models/live", "").await),
            (200, visible)
        );
    }
    assert_eq!(
        status_and_pii(&viewer.http("GET /v2/models/live/config", "").await),
        (200, false)
    );
    let jobs = viewer.http("POST /covey.v1.Training/ListJobs", "{}").await;
    assert_eq!(status_and_pii(&jobs), (200, false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_erasure_names_the_models_that_were_trained_on_the_entity() {
    let (_nodes, admin) = start_with_model("with_email", "fraud").await;
    let left = |card: &str| {
        let output = admin.succeeds(&format!("feature erase --entity card_id={card}"));
        serde_json::from_str::<Json>(&output).unwrap()["left"].to_string()
    };
    assert!(!left("c4").contains("model"), "this card has no payments");
    for finding in ["held these entities", "was erased earlier"] {
        let left = left("c1");
        let expected = format!("model `risk@1`, trained on `risk version 1`, which {finding}");
        assert!(left.contains(&expected), "{left}");
    }
}
