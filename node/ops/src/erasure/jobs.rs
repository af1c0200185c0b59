//! Reports the jobs other than batch predictions whose files, checkpoints or results are in no training set or model yet.

use std::collections::BTreeSet;

use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::governance::erasure::Erasure;
use covey_state::jobs::dataset::Spine;
use covey_state::jobs::job::{DatasetBuild, Job};
use covey_state::{ClusterFeature, Command, GroupId, Key, Record};

use super::columns::{KeyFile, RowFilter};
use super::datasets::DatasetFindings;
use super::lineage::KeyColumns;
use super::suppression::{all_projects, created, internal};
use super::{Finding, Report, Run};

/// Makes the running builds of the reached projects withdraw their results. Other projects' builds continue.
pub(super) async fn notify_builds(run: &Run<'_>) -> Result<(), Failure> {
    let catalog = run.ctx.groups.fresh_catalog(run.caller).await?;
    if run.options.dry_run || catalog.version().lacks(ClusterFeature::StoredStreams) {
        return Ok(());
    }
    let projects: BTreeSet<String> = all_projects(&catalog)
        .filter(|it| run.lineage.reaches(it))
        .map(str::to_owned)
        .collect();
    let mut roots: BTreeSet<GroupId> = catalog
        .views
        .values()
        .flat_map(|view| view.span.roots())
        .collect();
    roots.extend(run.ctx.groups.data_groups());
    roots.retain(|group| !run.caller.skips(*group));
    let caller = internal(run.caller);
    for group in created(&catalog, roots) {
        let notice = Command::Erase(Erasure::Notice {
            projects: projects.clone(),
        });
        run.ctx.groups.propose_unique(&caller, group, notice).await?;
    }
    Ok(())
}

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
