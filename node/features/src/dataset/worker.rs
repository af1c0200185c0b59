//! The steps of a build job that its workers and its coordinator run: computing a part, and registering the result.

use covey_runtime::artifacts::{BatchCheckpoint, Upload, assemble};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Command;
use covey_state::job::{DatasetBuild, Job, RegisterBuild};
use covey_state::output_files::OutputFiles;
use covey_state::registry::Artifact;

use super::assembly::{self, BuildSummary};
use super::inputs::BuildInputs;
use super::{registration, with_step_deadline};

/// The name of a build's coordinator in the log.
const COORDINATOR: &str = "job coordinator";

/// A build whose pinned definitions are resolved on this node.
pub struct LoadedBuild {
    build: DatasetBuild,
    inputs: BuildInputs,
    /// The user whose memory limit applies.
    submitted_by: String,
}

impl LoadedBuild {
    /// Resolves the definitions of a build.
    pub async fn open(ctx: &Context, build: &DatasetBuild, submitted_by: &str) -> Result<Self, Failure> {
        let caller = Caller::internal(submitted_by);
        let caught_up = ctx
            .control
            .wait_for(|catalog| catalog.index >= build.catalog_index, caller.deadline);
        // A restored cluster may number its entries differently, so its current catalog is tried anyway.
        let lag = caught_up.await.err();
        let caller = &with_step_deadline(&caller);
        let inputs = BuildInputs::resolve(ctx, caller, &build.spec, &build.pinned).await;
        Ok(Self {
            build: build.clone(),
            inputs: inputs.map_err(|failure| lag.unwrap_or(failure))?,
            submitted_by: submitted_by.to_owned(),
        })
    }

    /// Computes a part and stores it on the members of the dataset's group. Every node and attempt gives the same bytes.
    pub async fn part(&self, ctx: &Context, number: u64) -> Result<Artifact, Failure> {
        let DatasetBuild { spec, parts, .. } = &self.build;
        let part = usize::try_from(number).ok().and_then(|number| parts.get(number));
        let part = part.ok_or_else(|| Failure::invalid("piece", format!("there is no part {number}")))?;
        ctx.compute.run(|| fail::fail_point!("build::part")).await;
        let caller = &with_step_deadline(&Caller::internal(&self.submitted_by));
        let (name, group) = (
            format!("{}.parquet", spec.name),
            ctx.groups.group_of_name(&spec.name),
        );
        let mut upload = Upload::for_group(ctx.artifacts.clone(), &name, group);
        assembly::build_part(ctx, caller, (spec, &self.inputs, part), &mut upload, &|_| {}).await?;
        upload.finish().await
    }
}

/// Assembles the finished parts and registers them as a version, which must then be confirmed. The checkpoint keeps only the chunks that
/// the version does not use.
pub async fn register(
    ctx: &Context,
    (job, build): (&Job, &DatasetBuild),
    checkpoint: &mut BatchCheckpoint,
) -> Result<u64, Failure> {
    let (name, pinned) = (build.spec.name.as_str(), &build.pinned);
    let (file_name, group) = (format!("{name}.parquet"), ctx.groups.group_of_name(name));
    let output = assemble(ctx, group, &file_name, checkpoint.files()).await?;
    if output.rows != build.rows {
        return Err(assembly::examples_vanished());
    }
    let (built, leftovers) = (
        summary(ctx, &output.artifact).await?,
        checkpoint.leftovers(&output.artifact),
    );
    let mut manifest = registration::manifest((&build.spec, pinned), output.artifact, built);
    manifest.files = OutputFiles::new(output.parts);
    let command = Command::RegisterBuild(Box::new(RegisterBuild {
        id: job.id.clone(),
        epoch: job.epoch,
        manifest,
        checkpoint: leftovers.to_bytes(),
    }));
    let version = registration::propose(ctx, &coordinator(), (name, pinned), command).await?;
    *checkpoint = leftovers;
    Ok(version)
}

/// Withdraws a build's version and returns an error, if entities were erased or a view was deleted since the build was submitted.
pub async fn confirm(ctx: &Context, build: &DatasetBuild, version: u64) -> Result<(), Failure> {
    registration::confirm(ctx, &coordinator(), (&build.spec.name, version), &build.pinned).await
}

/// The error to report for a failed build: the deletion of one of its views, which makes parts fail in many ways, or else `failure`.
pub async fn root_cause(ctx: &Context, build: &DatasetBuild, failure: Failure) -> Failure {
    match registration::check_views_exist(ctx, &coordinator(), &build.pinned).await {
        Err(gone @ Failure::Rejected(_)) => gone,
        Ok(()) | Err(_) => failure,
    }
}

fn coordinator() -> Caller {
    with_step_deadline(&Caller::internal(COORDINATOR))
}

/// Reads a file's columns and partitions, which are its row groups, from its footer.
async fn summary(ctx: &Context, artifact: &Artifact) -> Result<BuildSummary, Failure> {
    let file = ctx.artifacts.open_lazy(std::slice::from_ref(artifact))?;
    file.fetch_footer().await?;
    let head = ctx
        .compute
        .run(move || covey_files::read_parquet_metadata(&file))
        .await;
    let head = head.map_err(|error| Failure::internal("reading the footer of a dataset", error))?;
    let groups = head.metadata().row_groups().iter();
    let partitions: Vec<u64> = groups.map(|group| group.num_rows().unsigned_abs()).collect();
    Ok(BuildSummary {
        rows: partitions.iter().sum(),
        columns: head
            .schema()
            .fields()
            .iter()
            .map(|field| field.name().clone())
            .collect(),
        partitions,
    })
}
