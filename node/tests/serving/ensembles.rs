//! Ensembles: several models behind one deployment, switched by a feature value, averaged, or chained.

use std::collections::BTreeMap;

use covey_proto::inference::grpc_inference_service_client::GrpcInferenceServiceClient;
use covey_proto::inference::model_infer_request::InferInputTensor;
use covey_proto::inference::{InferTensorContents, ModelInferRequest};
use covey_proto::v1;
use covey_proto::v1::ensemble::member::Target;
use covey_proto::v1::ensemble::{
    Average, Case, Choice, Fallback, Member, Step, Switch, Weighted, fallback::Answer,
};
use covey_proto::v1::value::Kind;
use covey_testkit::nodes::{Nodes, until};
use tonic::Code;

use crate::serving::world::{self, Trip, keys, trips};
use crate::serving::{request, start_with_model};

/// Trains a second model whose predictions differ from those of `delay`.
pub(crate) async fn train_other(cluster: &Nodes) {
    let version = world::train_model(cluster, "other", "other", 0.000_1, "champion").await;
    assert_eq!(version, 1);
}

fn member(model: &str) -> Option<Member> {
    Some(Member {
        model: model.to_owned(),
        target: Some(Target::Alias("champion".to_owned())),
    })
}

pub(crate) fn spec(name: &str, ensemble: v1::Ensemble) -> v1::DeploymentSpec {
    v1::DeploymentSpec {
        name: name.to_owned(),
        model: "delay".to_owned(),
        target: Some(v1::deployment_spec::Target::Alias("champion".to_owned())),
        replicas: 2,
        log_predictions: true,
        ensemble: Some(ensemble),
        ..v1::DeploymentSpec::default()
    }
}

pub(crate) async fn declare(
    cluster: &Nodes,
    spec: v1::DeploymentSpec,
) -> Result<v1::Deployment, tonic::Status> {
    let request = v1::ApplyDeploymentRequest { spec: Some(spec) };
    let declared = cluster.serving(0).apply_deployment(request).await;
    declared.map(tonic::Response::into_inner)
}

/// Declares a deployment and waits until every replica has its models.
pub(crate) async fn deploy(cluster: &Nodes, spec: v1::DeploymentSpec) {
    let name = spec.name.clone();
    let revision = declare(cluster, spec).await.unwrap().revision;
    until("the replicas to have their models", async || {
        let request = v1::ListDeploymentsRequest { name: name.clone() };
        let listed = cluster.serving(0).list_deployments(request).await;
        let found = listed.ok()?.into_inner().deployments.pop()?;
        let is_ready = |replica: &&v1::Replica| replica.state == "ready" && replica.revision >= revision;
        let desired = found.spec.as_ref()?.replicas as usize;
        (found.replicas.iter().filter(is_ready).count() == desired).then_some(())
    })
    .await;
}

/// Requests a deployment's predictions for these trips by join key.
async fn predict_by_key(cluster: &Nodes, node: usize, deployment: &str, trips: &[Trip]) -> v1::PredictReply {
    let predict_request = v1::PredictRequest {
        deployment: deployment.to_owned(),
        return_features: true,
        ..request(keys(trips), false)
    };
    cluster
        .serving(node)
        .predict(predict_request)
        .await
        .unwrap()
        .into_inner()
}

fn switch(value: &str) -> v1::Ensemble {
    let value = Some(Kind::StringValue(value.to_owned()));
    v1::Ensemble {
        choice: Some(Choice::Switch(Switch {
            feature: "trips__origin".to_owned(),
            cases: vec![Case {
                value: Some(v1::Value { kind: value }),
                member: member("other"),
            }],
        })),
        ..v1::Ensemble::default()
    }
}

pub(crate) fn average(weight: f64) -> v1::Ensemble {
    v1::Ensemble {
        choice: Some(Choice::Average(Average {
            weight: 1.0,
            others: vec![Weighted {
                member: member("other"),
                weight,
            }],
        })),
        ..v1::Ensemble::default()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn models_are_switched_between_and_averaged_over_one_read() {
    let cluster = start_with_model(2, 2).await;
    train_other(&cluster).await;
    world::deploy_model(&cluster, "reference", "other", 2, 1).await;
    deploy(&cluster, spec("by-origin", switch("JFK"))).await;
    deploy(&cluster, spec("mean", average(3.0))).await;
    let sample = &trips(1..2, 0.0)[..30];
    for node in [0, 1] {
        let one = predict_by_key(&cluster, node, "live", sample).await;
        let two = predict_by_key(&cluster, node, "reference", sample).await;
        assert_ne!(one.predictions, two.predictions);

        let switched = predict_by_key(&cluster, node, "by-origin", sample).await;
        let by: Vec<&str> = switched.answered_by.iter().map(|by| by.model.as_str()).collect();
        assert_eq!(by, ["delay", "other"]);
        for (row, trip) in sample.iter().enumerate() {
            let (model, expected) = match trip.origin {
                "JFK" => (1, &two),
                _ => (0, &one),
            };
            assert_eq!(switched.answered[row], model, "{trip:?}");
            assert_eq!(switched.predictions[row], expected.predictions[row], "{trip:?}");
        }
        assert_eq!(
            switched.features, one.features,
            "all models see the same features"
        );

        let mean = predict_by_key(&cluster, node, "mean", sample).await;
        assert_eq!((mean.answered_by.len(), mean.answered.len()), (2, 0));
        for row in 0..sample.len() {
            let expected = (one.predictions[row] + 3.0 * two.predictions[row]) / 4.0;
            assert!((mean.predictions[row] - expected).abs() < 1e-12, "row {row}");
        }
    }
    let from_jfk: Vec<Trip> = sample
        .iter()
        .filter(|trip| trip.origin == "JFK")
        .cloned()
        .collect();
    let only = predict_by_key(&cluster, 0, "by-origin", &from_jfk).await;
    assert_eq!((only.model.as_str(), only.version), ("other", 1));
    assert!(only.answered_by.is_empty() && only.answered.is_empty());
    an_output_feeds_the_next_model(&cluster, sample).await;
    served_rows_are_counted_by_model(&cluster).await;
    a_client_requests_the_deployments_version(&cluster, &from_jfk[0]).await;
    an_alias_in_use_cannot_be_removed(&cluster).await;
}

/// A LightGBM model that predicts 1 for a risk of up to 0.5, and 2 otherwise.
const VERDICT: &str = "tree\nversion=v4\nnum_class=1\nnum_tree_per_iteration=1\nlabel_index=0\nmax_feature_idx=0\n\
    objective=regression\nfeature_names=risk\nfeature_infos=[0:1]\ntree_sizes=300\n\n\
    Tree=0\nnum_leaves=2\nnum_cat=0\nsplit_feature=0\nthreshold=0.5\ndecision_type=2\nleft_child=-1\nright_child=-2\n\
    leaf_value=1 2\nis_linear=0\nshrinkage=1\n\n\nend of trees\n\n\
    parameters:\n[boosting: gbdt]\nend of parameters\n\npandas_categorical:null\n";

/// One model's output is the input of the next, which reads no features itself.
async fn an_output_feeds_the_next_model(cluster: &Nodes, sample: &[Trip]) {
    let part = v1::UploadArtifactRequest {
        name: "verdict.txt".to_owned(),
        data: VERDICT.into(),
    };
    let parts = tokio_stream::iter([part]);
    let file = cluster.registry(0).upload_artifact(parts).await.unwrap();
    let import = v1::ImportModelRequest {
        model: "verdict".to_owned(),
        file: Some(file.into_inner()),
        alias: "champion".to_owned(),
        ..v1::ImportModelRequest::default()
    };
    cluster.registry(0).import_model(import).await.unwrap();
    let chain = v1::Ensemble {
        service: "delay".to_owned(),
        steps: vec![Step {
            input: "risk".to_owned(),
            member: member("delay"),
        }],
        ..v1::Ensemble::default()
    };
    let verdict = v1::DeploymentSpec {
        model: "verdict".to_owned(),
        ..spec("verdict", chain)
    };
    deploy(cluster, verdict).await;
    let risks = predict_by_key(cluster, 0, "live", sample).await.predictions;
    let reply = predict_by_key(cluster, 1, "verdict", sample).await;
    let expected: Vec<f64> = risks
        .iter()
        .map(|risk| if *risk <= 0.5 { 1.0 } else { 2.0 })
        .collect();
    assert_eq!(reply.predictions, expected);
    assert!(expected.contains(&1.0) && expected.contains(&2.0), "{risks:?}");
    let read = reply.features.unwrap().columns.pop().unwrap();
    let values = risks.into_iter().map(|risk| Some(Kind::Float64Value(risk)));
    assert_eq!(read.name, "risk");
    assert!(read.values.into_iter().map(|value| value.kind).eq(values));
}

/// Drift monitoring and labels attribute each row to the model that served it.
async fn served_rows_are_counted_by_model(cluster: &Nodes) {
    let served = trips(2..3, 0.0);
    let before = rows_by_model(cluster).await;
    let predict = v1::PredictRequest {
        deployment: "by-origin".to_owned(),
        ids: served.iter().map(|trip| trip.id.clone()).collect(),
        ..request(keys(&served), false)
    };
    cluster.serving(0).predict(predict).await.unwrap();
    let after = rows_by_model(cluster).await;
    let jfk = served.iter().filter(|trip| trip.origin == "JFK").count() as u64;
    let delta = |model: &str| after[model] - before.get(model).copied().unwrap_or(0);
    assert_eq!((delta("other"), delta("delay")), (jfk, served.len() as u64 - jfk));
    let label = |trip: &Trip| v1::Label {
        id: trip.id.clone(),
        label: f64::from(u8::from(trip.late)),
        class_name: String::new(),
    };
    let labels = v1::RecordLabelsRequest {
        deployment: "by-origin".to_owned(),
        labels: served.iter().map(label).collect(),
        ..v1::RecordLabelsRequest::default()
    };
    let joined = cluster
        .monitoring(0)
        .record_labels(labels)
        .await
        .unwrap()
        .into_inner();
    assert_eq!((joined.joined, joined.unmatched), (served.len() as u64, 0));
    let request = v1::ListDriftRequest {
        deployment: "by-origin".to_owned(),
        ..Default::default()
    };
    let outcomes = cluster
        .monitoring(0)
        .get_performance(request)
        .await
        .unwrap()
        .into_inner();
    let other_windows = outcomes.windows.iter().filter(|window| window.model == "other");
    assert_eq!(other_windows.map(|window| window.labels).sum::<u64>(), jfk);
}

/// The rows that drift monitoring has counted for the deployment `by-origin`, by model.
async fn rows_by_model(cluster: &Nodes) -> BTreeMap<String, u64> {
    let flush = v1::FlushDriftRequest {
        deployment: "by-origin".to_owned(),
    };
    cluster.monitoring(0).flush_drift(flush).await.unwrap();
    let request = v1::ListDriftRequest {
        deployment: "by-origin".to_owned(),
        ..Default::default()
    };
    let reply = cluster.monitoring(0).list_drift(request).await.unwrap();
    let mut rows = BTreeMap::new();
    for report in reply.into_inner().reports {
        *rows.entry(report.model).or_default() += report.rows;
    }
    rows
}

/// The response may carry a different version than requested, because another model served the row.
async fn a_client_requests_the_deployments_version(cluster: &Nodes, from_jfk: &Trip) {
    let job = ("other", "other-again");
    assert_eq!(
        world::train_model(cluster, job.0, job.1, 0.000_2, "champion").await,
        2
    );
    let one = std::slice::from_ref(from_jfk);
    until("the new version to serve", async || {
        let reply = predict_by_key(cluster, 0, "by-origin", one).await;
        (reply.version == 2).then_some(())
    })
    .await;
    let mut client = GrpcInferenceServiceClient::new(cluster.channel_without_timeout(0));
    let mut versions = Vec::new();
    for version in ["1", "9"] {
        let contents = InferTensorContents {
            bytes_contents: vec![from_jfk.id.clone().into()],
            ..InferTensorContents::default()
        };
        let trip = InferInputTensor {
            name: "trip".to_owned(),
            datatype: "BYTES".to_owned(),
            shape: vec![1],
            contents: Some(contents),
            ..InferInputTensor::default()
        };
        let request = ModelInferRequest {
            model_name: "by-origin".to_owned(),
            model_version: version.to_owned(),
            inputs: vec![trip],
            ..ModelInferRequest::default()
        };
        let response = client.model_infer(request).await;
        versions.push(response.map(|response| response.into_inner().model_version));
    }
    assert_eq!(versions.remove(0).unwrap(), "2");
    assert_eq!(versions.remove(0).unwrap_err().code(), Code::NotFound);
}

async fn an_alias_in_use_cannot_be_removed(cluster: &Nodes) {
    cluster
        .serving(0)
        .remove_deployment(v1::RemoveDeploymentRequest {
            name: "reference".to_owned(),
        })
        .await
        .unwrap();
    let remove_alias = v1::SetAliasRequest {
        model: "other".to_owned(),
        alias: "champion".to_owned(),
        ..v1::SetAliasRequest::default()
    };
    let error = cluster.registry(0).set_alias(remove_alias).await.unwrap_err();
    assert_eq!(error.code(), Code::FailedPrecondition);
    assert!(error.message().contains("`by-origin`"), "{}", error.message());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inconsistent_ensemble_is_rejected_with_the_offending_field() {
    let cluster = start_with_model(1, 1).await;
    train_other(&cluster).await;
    let step = v1::Ensemble {
        steps: vec![Step {
            input: "risk".to_owned(),
            member: member("other"),
        }],
        ..v1::Ensemble::default()
    };
    let mut unknown = average(1.0);
    unknown.fallback = Some(Fallback {
        answer: Some(Answer::Member(member("nobody").unwrap())),
    });
    let mut unknown_feature = switch("JFK");
    if let Some(Choice::Switch(switch)) = &mut unknown_feature.choice {
        switch.feature = "trips__colour".to_owned();
    }
    let out_of_range = v1::Ensemble {
        fallback: Some(Fallback {
            answer: Some(Answer::Value(7.0)),
        }),
        ..v1::Ensemble::default()
    };
    for (ensemble, expected) in [
        (
            step,
            "ensemble.steps[0].input is invalid: no later model reads `risk`",
        ),
        (unknown, "ensemble.fallback.member is invalid: "),
        (
            unknown_feature,
            "ensemble.switch.feature is invalid: neither feature service `delay`",
        ),
        (
            out_of_range,
            "ensemble.fallback.value is invalid: 7 is not a probability",
        ),
    ] {
        let error = declare(&cluster, spec("odd", ensemble)).await.unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument, "{error:?}");
        assert!(error.message().starts_with(expected), "{}", error.message());
    }
}
