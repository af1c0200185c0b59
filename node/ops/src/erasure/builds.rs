//! Keeps the entities out of the training sets that are being built.
//!
//! Invariant: a build that has read them either gets a filter before it registers its result, or is found as a training set afterwards.

use std::collections::BTreeSet;

use covey_datasets::dataset::row_search::KeyFile;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::access::project::project_of;
use covey_state::governance::erasure::Erasure;
use covey_state::jobs::build_filter::{BuildFilter, HASHES_MAX};
use covey_state::jobs::dataset::Spine;
use covey_state::jobs::job::{DatasetBuild, Job};
use covey_state::{ClusterFeature, Command, GroupId};
use futures::future::try_join_all;

use super::contents::Contents;
use super::lineage::KeyColumns;
use super::suppression::{all_projects, created, internal};
use super::{Report, Run, contents, jobs};

/// The running builds that an erasure has handled, by job ID.
#[derive(Default)]
pub(super) struct Builds(BTreeSet<String>);

impl Builds {
    /// Filters and reports the builds that have begun since the last call. Search the training sets afterwards.
    pub(super) async fn filter(&mut self, run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
        notify(run).await?;
        for job in jobs::list(run).await? {
            let Some(build) = &job.spec.build else { continue };
            if job.state.is_final() || !self.0.insert(job.id.clone()) {
                continue;
            }
            if run.is_targeted() && !run.options.dry_run {
                add_filters(run, &job, build, report).await?;
            }
            if may_hold(run, build).await.unwrap_or(true) {
                report.left.add(run, (ObjectKind::Job, &job.id), |id| {
                    format!("files of dataset build `{id}`, which is still running: repeat the erasure when it has ended")
                });
            }
        }
        Ok(())
    }
}

async fn add_filters(
    run: &Run<'_>,
    job: &Job,
    build: &DatasetBuild,
    report: &mut Report,
) -> Result<(), Failure> {
    let filters = match contents::of_build(run, build).await {
        Ok(contents) => filters_of(&contents, job, build),
        Err(failure) if failure.is_transient() => return Err(failure),
        // Its examples cannot be searched, as when its spine was deleted.
        Err(_) => vec![BuildFilter::Everything],
    };
    if filters.is_empty() {
        return Ok(());
    }
    let id = job.id.clone();
    let group = run.ctx.groups.group_of_name(&id);
    let subject = (ObjectKind::Job, job.id.as_str());
    let erasure = Erasure::Build { id, filters };
    report.propose(run, group, subject, erasure).await.map(drop)
}

fn filters_of(contents: &Contents, job: &Job, build: &DatasetBuild) -> Vec<BuildFilter> {
    let mut filters = Vec::new();
    for filter in &contents.examples.filters {
        filters.push(BuildFilter::Examples(filter.to_hashes(&job.id)));
    }
    if matches!(build.spec.spine, Spine::File { .. }) {
        for filter in &contents.spine.filters {
            filters.push(BuildFilter::Spine(filter.to_hashes(&job.id)));
        }
    }
    if contents.is_inseparable || filters.iter().map(BuildFilter::hashes).sum::<usize>() > HASHES_MAX {
        return vec![BuildFilter::Everything];
    }
    filters
}

/// Records the erasure in the reached projects. If it may miss a build, those of these projects withdraw their results.
async fn notify(run: &Run<'_>) -> Result<(), Failure> {
    let catalog = run.ctx.groups.fresh_catalog(run.caller).await?;
    if run.options.dry_run || catalog.version().lacks(ClusterFeature::StoredStreams) {
        return Ok(());
    }
    let projects: BTreeSet<String> = all_projects(&catalog)
        .filter(|it| run.lineage.reaches(it))
        .map(str::to_owned)
        .collect();
    let finds_all = run.is_targeted() && !run.is_repetition && run.caller.skipped().is_empty();
    let notice = if finds_all {
        Erasure::FilteredNotice { projects }
    } else {
        Erasure::Notice { projects }
    };
    let mut roots: BTreeSet<GroupId> = catalog
        .views
        .values()
        .flat_map(|view| view.span.roots())
        .collect();
    roots.extend(run.ctx.groups.data_groups());
    roots.retain(|group| !run.caller.skips(*group));
    let caller = internal(run.caller);
    let mut proposals = Vec::new();
    for group in created(&catalog, roots) {
        let command = Command::Erase(notice.clone());
        proposals.push(run.ctx.groups.propose_unique(&caller, group, command));
    }
    try_join_all(proposals).await.map(drop)
}

/// Whether a build reads a view of the entities, their events or values, or a spine that may have them.
async fn may_hold(run: &Run<'_>, build: &DatasetBuild) -> Result<bool, Failure> {
    if build.pinned.view_ids.keys().any(|view| run.target.has_view(view)) {
        return Ok(true);
    }
    let has_events = run
        .events
        .iter()
        .any(|it| build.spec.spine.view() == Some(it.stream.as_str()));
    if has_events || run.copies.reach(&build.spec.service) {
        return Ok(true);
    }
    if !run.target.has_project(project_of(&build.spec.name)) {
        return Ok(false);
    }
    match &build.spec.spine {
        Spine::File { artifact, .. } => {
            let file = KeyFile::open(run.ctx, &build.spec.name, std::slice::from_ref(artifact)).await?;
            let filters = KeyColumns::default().filters(run.target, &run.target.names);
            file.has_row(run.ctx, &filters).await
        }
        Spine::Served { .. } => Ok(true),
        Spine::View { .. } | Spine::Grid(_) => Ok(false),
    }
}
