//! Required permissions for MLflow REST API routes.

use covey_state::access::Action::{Alter, Describe, Read, Write};
use covey_state::access::ObjectKind::{Experiment, Model};

use super::{RequiredPermission, Row, authenticated, by_service, public, row, some};

/// A path may belong to a run, a logged model or a registered version, and needs the permission on its owner only.
const READ_PATH: &[RequiredPermission] = &[by_service(Read, Experiment), by_service(Read, Model)];

/// Object names are in query strings or bodies, or are run IDs, so the service authorizes the first action of a row on the
/// object that it finds. A method prefix restricts a row to that HTTP method. Formatted by hand.
#[rustfmt::skip]
pub(super) const ROWS: &[Row] = &[
    row("api/2.0/mlflow/experiments/create", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/experiments/get", &[some(Describe, Experiment, "")]),
    row("api/2.0/mlflow/experiments/get-by-name", &[some(Describe, Experiment, "")]),
    row("api/2.0/mlflow/experiments/search", &[some(Describe, Experiment, "")]),
    row("api/2.0/mlflow/experiments/update", &[some(Alter, Experiment, "")]),
    row("api/2.0/mlflow/experiments/delete", &[some(Alter, Experiment, "")]),
    row("api/2.0/mlflow/experiments/restore", &[some(Alter, Experiment, "")]),
    row("api/2.0/mlflow/experiments/set-experiment-tag", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/experiments/delete-experiment-tag", &[some(Write, Experiment, "")]),

    row("api/2.0/mlflow/runs/create", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/get", &[some(Read, Experiment, "")]),
    row("api/2.0/mlflow/runs/update", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/delete", &[some(Alter, Experiment, "")]),
    row("api/2.0/mlflow/runs/restore", &[some(Alter, Experiment, "")]),
    row("api/2.0/mlflow/runs/search", &[some(Read, Experiment, "")]),
    row("api/2.0/mlflow/runs/log-metric", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/log-parameter", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/log-batch", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/set-tag", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/delete-tag", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/log-inputs", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/outputs", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/runs/log-model", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/metrics/get-history", &[some(Read, Experiment, "")]),
    row("api/2.0/mlflow/artifacts/list", &[some(Read, Experiment, "")]),

    row("api/2.0/mlflow/logged-models", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/logged-models/search", &[some(Read, Experiment, "")]),
    row("GET api/2.0/mlflow/logged-models/{model_id}", &[some(Read, Experiment, "")]),
    row("PATCH api/2.0/mlflow/logged-models/{model_id}", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/logged-models/{model_id}", &[some(Alter, Experiment, "")]),
    row("api/2.0/mlflow/logged-models/{model_id}/tags", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/logged-models/{model_id}/tags/{tag_key}", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/logged-models/{model_id}/params", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow/logged-models/{model_id}/artifacts/directories", &[some(Read, Experiment, "")]),

    row("api/2.0/mlflow-artifacts/artifacts", READ_PATH),
    row("GET api/2.0/mlflow-artifacts/artifacts/{*path}", READ_PATH),
    row("PUT api/2.0/mlflow-artifacts/artifacts/{*path}", &[some(Write, Experiment, "")]),
    row("api/2.0/mlflow-artifacts/artifacts/{*path}", &[some(Alter, Experiment, "")]),
    row("GET dbfs/{*path}", READ_PATH),
    row("dbfs/{*path}", &[some(Write, Experiment, "")]),
    row("api/2.0/dbfs/list", READ_PATH),
    row("api/2.0/dbfs/get-status", READ_PATH),
    row("get-artifact", &[some(Read, Experiment, "")]),
    row("model-versions/get-artifact", &[some(Read, Model, "")]),

    row("api/2.0/mlflow/registered-models/create", &[some(Write, Model, "")]),
    row("api/2.0/mlflow/registered-models/get", &[some(Describe, Model, "")]),
    row("api/2.0/mlflow/registered-models/search", &[some(Describe, Model, "")]),
    row("api/2.0/mlflow/registered-models/update", &[some(Write, Model, "")]),
    row("api/2.0/mlflow/registered-models/rename", &[some(Alter, Model, "")]),
    row("api/2.0/mlflow/registered-models/delete", &[some(Alter, Model, "")]),
    row("api/2.0/mlflow/registered-models/set-tag", &[some(Write, Model, "")]),
    row("api/2.0/mlflow/registered-models/delete-tag", &[some(Write, Model, "")]),
    row("api/2.0/mlflow/registered-models/get-latest-versions", &[some(Describe, Model, "")]),
    row("GET api/2.0/mlflow/registered-models/alias", &[some(Describe, Model, "")]),
    row("api/2.0/mlflow/registered-models/alias", &[some(Alter, Model, "")]),

    // The service also requires `read` on the source.
    row("api/2.0/mlflow/model-versions/create", &[some(Write, Model, "")]),
    row("api/2.0/mlflow/model-versions/get", &[some(Describe, Model, "")]),
    row("api/2.0/mlflow/model-versions/search", &[some(Describe, Model, "")]),
    row("api/2.0/mlflow/model-versions/update", &[some(Write, Model, "")]),
    row("api/2.0/mlflow/model-versions/delete", &[some(Alter, Model, "")]),
    row("api/2.0/mlflow/model-versions/transition-stage", &[some(Alter, Model, "")]),
    row("api/2.0/mlflow/model-versions/get-download-uri", &[some(Describe, Model, "")]),
    row("api/2.0/mlflow/model-versions/set-tag", &[some(Write, Model, "")]),
    row("api/2.0/mlflow/model-versions/delete-tag", &[some(Write, Model, "")]),

    public("version"),
    authenticated("api/{*path}"),
];
