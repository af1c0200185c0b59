//! Outputs in the API: the one that `Registry.ExportOutput` names, and their chunk lists in `Features.ListDatasets`.

use covey_auth::FileAccess;
use covey_datasets::dataset;
use covey_features::export::Export;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::registry::output_files::OutputId;

/// Opens an output under the rules for downloading it, which include its PII columns.
pub(crate) async fn open(
    ctx: &Context,
    caller: &Caller,
    files: &FileAccess,
    request: &v1::ExportOutputRequest,
) -> Result<Export, Failure> {
    if request.dataset.is_empty() == request.job.is_empty() {
        return Err(Failure::invalid(
            "dataset",
            "exactly one of `dataset` and `job` is required",
        ));
    }
    let (id, created_at, artifact, parts) = if request.job.is_empty() {
        let version = Some(request.version).filter(|version| *version > 0);
        let manifest = dataset::manifest(ctx, caller, &request.dataset, version).await?;
        let parts = manifest.files.parts_of(&manifest.artifact, manifest.rows);
        (
            OutputId::Dataset(manifest.spec.name, manifest.version),
            manifest.created_at,
            manifest.artifact,
            parts,
        )
    } else {
        let job = covey_training::job(ctx, caller, &request.job).await?;
        let (Some(_), [artifact]) = (&job.spec.batch, job.output.as_slice()) else {
            let reason = if job.output.len() > 1 {
                format!("the result of `{}` predates exports; download it instead", job.id)
            } else {
                format!("`{}` is not a batch prediction that has succeeded", job.id)
            };
            return Err(Failure::invalid("job", reason));
        };
        let parts = job.files.parts_of(artifact, job.result_rows());
        (
            OutputId::Job(job.id.clone()),
            job.submitted_at,
            artifact.clone(),
            parts,
        )
    };
    let content = files.download_from(&id.key(), artifact.clone()).await?;
    Ok(Export {
        id,
        created_at,
        artifact,
        parts,
        content,
    })
}

/// Clears the chunk and part lists of all but version `chunks_of` of `name`, if it is set. 0 is the newest version.
pub(crate) fn omit_chunks(datasets: &mut [DatasetManifest], name: &str, chunks_of: Option<u64>) {
    let Some(wanted) = chunks_of else { return };
    let named = datasets.iter().filter(|it| it.spec.name == name);
    let kept = named
        .map(|it| it.version)
        .filter(|version| wanted == 0 || *version == wanted)
        .max();
    for manifest in datasets {
        if manifest.spec.name != name || Some(manifest.version) != kept {
            manifest.artifact.chunks.clear();
            manifest.files.parts.clear();
        }
    }
}
