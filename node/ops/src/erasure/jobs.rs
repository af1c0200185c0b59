//! Reports the jobs other than batch predictions whose files, checkpoints or results are in no training set or model yet.

use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::jobs::dataset::Spine;
use covey_state::jobs::job::{DatasetBuild, Job};
use covey_state::{Key, Record};

use super::columns::{KeyFile, RowFilter};
use super::datasets::DatasetFindings;
use super::lineage::KeyColumns;
use super::{Finding, Report, Run};

/// Reports the unfinished builds that may hold the entities.
pub(super) async fn report_builds(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    for job in list(run).await? {
        if !job.state.is_final()
            && let Some(build) = &job.spec.build
            && may_hold(run, build).await.unwrap_or(true)
        {
            report.left.add(run, (ObjectKind::Job, &job.id), |id| {
                format!("files of dataset build `{id}`, which is still running: repeat the erasure when it has ended")
            });
        }
    }
    Ok(())
}

/// Reports the unfinished training jobs over affected training sets, and the custom jobs that could read the entities.
pub(super) async fn report_others(
    run: &Run<'_>,
    sets: &DatasetFindings,
    report: &mut Report,
) -> Result<(), Failure> {
    for job in list(run).await? {
        let subject = (ObjectKind::Job, job.id.as_str());
        let set = sets.get(&(job.spec.dataset.clone(), job.spec.dataset_version));
        if job.spec.is_training() && !job.state.is_final() && set.is_some_and(|set| *set != Finding::Absent) {
            report.left.add(run, subject, |id| {
                format!("training job `{id}`, which is still running on a training set that may hold them: cancel it")
            });
        }
        if job.spec.run.is_some() && run.lineage.reaches(run.project_of(ObjectKind::Job, &job.id)) {
            let what = if job.state.is_final() {
                "the log"
            } else {
                "the log and the working directory"
            };
            report
                .unsearched
                .add(run, subject, |id| format!("{what} of custom job `{id}`"));
        }
    }
    Ok(())
}

async fn list(run: &Run<'_>) -> Result<Vec<Job>, Failure> {
    let records = run.ctx.groups.list(run.caller, Key::Job(String::new())).await?;
    let job = |(_, record): (Key, Record)| Job::try_from(record).ok();
    Ok(records.into_iter().filter_map(job).collect())
}

/// Whether a build reads a view of the entities, or a spine that may have them.
async fn may_hold(run: &Run<'_>, build: &DatasetBuild) -> Result<bool, Failure> {
    if build.pinned.view_ids.keys().any(|view| run.target.has_view(view)) {
        return Ok(true);
    }
    if !run.target.has_project(project_of(&build.spec.name)) {
        return Ok(false);
    }
    match &build.spec.spine {
        Spine::File { artifact, .. } => {
            let file = KeyFile::open(run, &build.spec.name, std::slice::from_ref(artifact)).await?;
            let filters = RowFilter::entities(run.target, &KeyColumns::default(), &run.target.names);
            file.has_row(run, &filters).await
        }
        Spine::Served { .. } => Ok(true),
        Spine::View { .. } | Spine::Grid(_) => Ok(false),
    }
}
