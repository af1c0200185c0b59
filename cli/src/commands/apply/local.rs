//! The definitions that a node delegates to the client: those with local files, and jobs, whose progress it shows.

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::warn;
use covey_client::Client;
use covey_definitions::{Kind, Object};
use covey_files::FormatOptions;
use covey_proto::v1;

use crate::commands::dataset::{self, VersionedName};
use crate::commands::model::{External, Import};
use crate::commands::predict::{BatchPrediction, RowSource};
use crate::commands::{job, output_files};

/// Applies a delegated definition, and returns its version.
pub(super) async fn apply(client: &Client, object: &Object) -> Result<u64, CliError> {
    match object {
        Object::Model(model) => apply_model(client, &import(model)).await,
        Object::Dataset(spec) => {
            let current = covey_definitions::current_dataset(client, spec, false).await?;
            current.warnings.iter().for_each(|warning| warn(warning));
            match current.version {
                0 => Ok(dataset::build(client, spec.clone()).await?.version),
                version => Ok(version),
            }
        }
        Object::Training(request) => run_job(client, request).await,
        Object::BatchPrediction(definition) => run_batch(client, definition).await,
        _ => Err(tonic::Status::unimplemented("this version of the CLI cannot apply it").into()),
    }
}

/// The change for a definition with local files.
pub(super) async fn change(client: &Client, object: &Object) -> Result<Option<&'static str>, CliError> {
    let (exists, is_same) = match object {
        Object::Model(model) => {
            let found = import(model).registration(client).await?;
            (
                found.is_registered,
                found.version.is_some() && (model.alias.is_none() || found.alias_version == found.version),
            )
        }
        // A finished prediction whose result file is missing is only downloaded again.
        Object::BatchPrediction(it) => match client
            .training()
            .get_job(v1::GetJobRequest { id: it.id.clone() })
            .await
        {
            Err(status) if status.code() == tonic::Code::NotFound => (false, false),
            job => (true, batch(it).is_same(client, &job?.into_inner()).await?),
        },
        _ => return Ok(None),
    };
    Ok(Some(if is_same {
        "unchanged"
    } else if exists {
        "update"
    } else {
        "create"
    }))
}

fn path(text: &str) -> Option<PathBuf> {
    (!text.is_empty()).then(|| text.into())
}

fn import(model: &v1::ModelDefinition) -> Import {
    let v1::ModelDefinition {
        name,
        file,
        command,
        image,
        files,
        service,
        inputs,
        reference,
        alias,
    } = model.clone();
    Import {
        model: name,
        file: path(&file),
        external: External {
            command,
            image,
            files: files.into_iter().map(PathBuf::from).collect(),
        },
        service,
        service_revision: None,
        inputs,
        masked_inputs: Vec::new(),
        trained_until: None,
        reference: path(&reference),
        alias,
    }
}

fn batch(definition: &v1::BatchDefinition) -> BatchPrediction {
    let v1::BatchDefinition {
        id,
        batch,
        dataset,
        dataset_version,
        file,
        to,
        ..
    } = definition.clone();
    let batch = batch.unwrap_or_default();
    let dataset = VersionedName {
        name: dataset,
        version: dataset_version,
    };
    BatchPrediction {
        id: Some(id),
        deployment: batch.deployment,
        rows: path(&file).map_or(RowSource::Dataset(dataset), |it| {
            RowSource::File(it, FormatOptions::default())
        }),
        raw: batch.raw,
        as_of: batch.as_of.map(Into::into),
        to: path(&to),
        to_view: Some(batch.to_view).filter(|it| !it.is_empty()),
    }
}

/// Registers a model, or reuses the version with the same files. That keeps its reference rows, so other ones cause a warning.
async fn apply_model(client: &Client, import: &Import) -> Result<u64, CliError> {
    if import.reference.is_some()
        && let Some(version) = import.registration(client).await?.version
    {
        let name = import.model.clone();
        match import.upload_reference(client).await {
            Ok(reference) => {
                let reused = v1::AppliedObject {
                    kind: Kind::Model.to_string(),
                    name,
                    version,
                    reference,
                };
                super::print_settings(&covey_definitions::check_settings(client, vec![reused]).await);
            }
            Err(error) => warn(&format!(
                "Model `{name}`: reference: not compared with that of version {version}: {error}"
            )),
        }
    }
    import.apply(client).await
}

/// Runs a batch prediction, and delivers its result. One that is only exported is not downloaded.
async fn run_batch(client: &Client, definition: &v1::BatchDefinition) -> Result<u64, CliError> {
    let prediction = batch(definition);
    let finished = if prediction.to.is_some() || prediction.to_view.is_some() {
        prediction.run(client).await?
    } else {
        prediction.complete(client).await?
    };
    if !definition.export_to.is_empty() {
        let destination = v1::ExportOutputRequest {
            location: definition.export_to.clone(),
            table: definition.export_table.clone(),
            ..Default::default()
        };
        output_files::export_job(client, &definition.id, destination).await?;
    }
    Ok(finished.version)
}

/// Submits a job and waits for it to finish. Resubmitting an existing ID is a no-op.
async fn run_job(client: &Client, request: &v1::SubmitJobRequest) -> Result<u64, CliError> {
    let submitted = client.training().submit_job(request.clone()).await?.into_inner();
    submitted.warnings.iter().for_each(|warning| warn(warning));
    let finished = job::wait_until_finished(client, &request.id).await?;
    let is_custom = request.spec.as_ref().is_some_and(|it| it.run.is_some());
    match finished.state() {
        v1::JobState::Succeeded => Ok(finished.version),
        _ => Err(CliError::rejected(
            format!("the job did not succeed: {}", finished.reason),
            if is_custom { "see `covey job logs`" } else { "see `covey job show`" },
        )),
    }
}
