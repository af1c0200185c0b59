//! A secured cluster with a model that was trained on card payments. The feature view and the spine view both have PII columns.

use covey_client::{Client, v1};
use covey_testkit::http::{self, HttpResponse};
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::terminal::Terminal;

use crate::access::fixture::{client, start_secured, valid_token};

const DEFINITIONS: &str = "\
kind: Entity
name: card
join_keys: [{name: card_id, type: string}]
---
kind: Entity
name: payment
join_keys: [{name: payment_id, type: int64}]
---
kind: FeatureView
name: cards
entity: card
columns: [{name: email, type: string, pii: true}, {name: amount, type: float64}]
---
kind: FeatureView
name: outcomes
entity: payment
columns: [{name: card_id, type: string}, {name: payee, type: string, pii: true}, {name: fraud, type: bool}]
---
kind: FeatureService
name: plain
views: [{view: cards, features: [amount]}]
---
kind: FeatureService
name: with_email
views: [{view: cards}]
---
kind: FeatureService
name: with_payee
views: [{view: cards, features: [amount]}]
request: [{name: payee, type: string}]
---
kind: Role
name: ads
grants:
  - {actions: [read, write, alter, predict], kinds: [service, dataset, model, deployment, job, experiment], names: ['ads*']}
  - {actions: [read, write], kinds: [artifact]}
  - {actions: [describe], kinds: [cluster, entity, view, service, dataset, model, deployment, job]}
---
kind: Role
name: curator
grants:
  - {actions: [write, alter], kinds: [model]}
  - {actions: [read], kinds: [experiment]}
  - {actions: [read], kinds: [model], names: ['ads*']}
---
kind: Role
name: backup
grants:
  - {actions: [alter], kinds: [cluster, access]}
  - {actions: [read], kinds: [view, artifact, audit]}
";

/// A token, used through the CLI, gRPC and HTTP.
pub(crate) struct Account {
    pub(crate) token: String,
    pub(crate) client: Client,
    user: Terminal,
}

impl Account {
    pub(crate) async fn new(nodes: &Nodes, admin: &Client, name: &str, role: &str) -> Self {
        let token = valid_token(admin, name, role).await;
        Self {
            client: client(nodes, 0, &token),
            user: Terminal::new(nodes.node(0)),
            token,
        }
    }

    /// Runs a command that must succeed, and returns its output. `~` is the account's directory.
    pub(crate) fn succeeds(&self, line: &str) -> String {
        self.user.succeeds(&self.complete(line))
    }

    /// Runs a command that must fail, and returns its error.
    pub(crate) fn fails(&self, line: &str) -> String {
        self.user.fails(&self.complete(line))
    }

    pub(crate) fn write(&self, name: &str, text: &str) {
        self.user.file(name, text);
    }

    /// Sends an HTTP request such as `GET /version`.
    pub(crate) async fn http(&self, request: &str, json: &str) -> HttpResponse {
        let headers = format!(
            "Authorization: Bearer {}\nContent-Type: application/json",
            self.token
        );
        let address = self.user.endpoint().trim_start_matches("http://");
        http::send(address, request, &headers, json.as_bytes()).await
    }

    /// Builds a training set and trains a model, both with this name.
    pub(crate) fn train(&self, name: &str, service: &str, label: &str) {
        self.succeeds(&format!("dataset build {name} --service {service} --spine-view outcomes --label {label} --from 2026-01-01 --until 2026-02-01"));
        self.succeeds(&format!(
            "train --dataset {name} --algorithm gradient_boosting --set n_estimators=3 --model {name} --wait"
        ));
    }

    /// Deploys the model `risk` as `live`, and waits until it serves.
    pub(crate) async fn deploy(&self) {
        let spec = v1::DeploymentSpec {
            name: "live".to_owned(),
            model: "risk".to_owned(),
            target: Some(v1::deployment_spec::Target::Version(1)),
            ..v1::DeploymentSpec::default()
        };
        let request = v1::ApplyDeploymentRequest { spec: Some(spec) };
        self.client.serving().apply_deployment(request).await.unwrap();
        until("the deployment serves", || async {
            (self.http("GET /v2/models/live", "").await.status == 200).then_some(())
        })
        .await;
    }

    /// The first version of the model `risk`.
    pub(crate) async fn version(&self) -> v1::VersionSpec {
        let request = v1::ListVersionsRequest {
            model: "risk".to_owned(),
        };
        let reply = self.client.registry().list_versions(request).await.unwrap();
        reply.into_inner().versions.remove(0).spec.unwrap()
    }

    /// Waits until the audit log has a read of an object.
    pub(crate) async fn until_audited(&self, by: &str, object: &str, outcome: &str) {
        until(
            &format!("the audit log has: {by} read {object}, {outcome}"),
            || async {
                let request = v1::ListAuditRequest {
                    by: by.to_owned(),
                    object: object.to_owned(),
                    ..v1::ListAuditRequest::default()
                };
                let mut pages = self.client.audit().list_audit(request).await.ok()?.into_inner();
                loop {
                    let records = pages.message().await.ok()??.records;
                    if records
                        .iter()
                        .any(|record| record.action == "read" && record.outcome == outcome)
                    {
                        return Some(());
                    }
                }
            },
        )
        .await;
    }

    fn complete(&self, line: &str) -> String {
        let line = line.replace('~', self.user.directory().to_str().unwrap());
        format!("{line} --token {}", self.token)
    }
}

/// A cluster with the definitions, and its administrator `boss`.
pub(crate) async fn start_with_definitions(count: usize) -> (Nodes, Account) {
    let (nodes, root) = start_secured(count).await;
    let admin = Account::new(&nodes, &root, "boss", "admin").await;
    admin.write("all.yaml", DEFINITIONS);
    admin.succeeds("apply -f ~/all.yaml");
    (nodes, admin)
}

/// One node with the training set and the model `risk`, and its administrator.
pub(crate) async fn start_with_model(service: &str, label: &str) -> (Nodes, Account) {
    let (nodes, admin) = start_with_definitions(1).await;
    let cards: Vec<_> = (0..5)
        .map(|i| format!("c{i},2026-01-01,holder{i}@example.org,{i}"))
        .collect();
    let outcome = |i| {
        let card = i % 4;
        let payee = i % 5;
        format!(
            "{i},2026-01-02,c{card},payee{payee}@example.org,{}",
            i % 11 < card + payee
        )
    };
    let outcomes: Vec<_> = (1..=800).map(outcome).collect();
    for (view, header, rows) in [
        ("cards", "card_id,event_time,email,amount", cards),
        ("outcomes", "payment_id,event_time,card_id,payee,fraud", outcomes),
    ] {
        admin.write("rows.csv", &format!("{header}\n{}\n", rows.join("\n")));
        admin.succeeds(&format!("feature push {view} --file ~/rows.csv"));
    }
    admin.train("risk", service, label);
    (nodes, admin)
}
