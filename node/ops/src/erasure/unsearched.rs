//! Reports the places that may hold the entities' data without a join key, so that no search can find it.

use std::collections::{BTreeMap, BTreeSet};

use covey_cluster::Consistency;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_kind;
use covey_state::access::ObjectKind;
use covey_state::access::project::{DEFAULT_PROJECT, project_of};
use covey_state::registry::tracking::{Experiment, RunPart};
use covey_state::{GroupId, Key, Record};

use super::concurrency::concurrently;
use super::{Report, Run};

/// Adds them to the report.
pub(super) async fn report(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    report_deployments(run, report).await?;
    report_experiments(run, report).await?;
    report_restored_projects(run, report);
    let until = if run.ctx.config.artifact_grace.is_zero() {
        "which are never deleted, because `--artifact-grace` is 0s"
    } else {
        "until garbage collection deletes them after `--artifact-grace`, which skips those that `covey upgrade uploads` lists"
    };
    for line in [
        format!("unreferenced uploads, and the files of deleted datasets, models, jobs and runs, {until}"),
        "earlier backups, downloads, and the exports of deleted datasets and jobs".to_owned(),
    ] {
        report.unsearched.add_general(line);
    }
    Ok(())
}

/// Reports the projects that restores have given the same rows as those of the entities.
fn report_restored_projects(run: &Run<'_>, report: &mut Report) {
    // An import covers every project that its entries name.
    let Some(visibility) = run.visibility else {
        return;
    };
    let erased: BTreeSet<&str> = run
        .target
        .entities
        .iter()
        .map(|(it, _)| project_of(&it.name))
        .collect();
    // The floor distinguishes the projects that have had the same name.
    let mut ancestors = BTreeMap::from([(DEFAULT_PROJECT, (DEFAULT_PROJECT, None))]);
    for project in run.catalog.access.rules.projects() {
        let own = (project.name.as_str(), project.suppression_floor);
        let first = project.origins.last();
        ancestors.insert(
            &project.name,
            first.map_or(own, |it| (it.project.as_str(), it.floor)),
        );
    }
    let shared: BTreeSet<_> = erased.iter().filter_map(|name| ancestors.get(name)).collect();
    for (name, ancestor) in &ancestors {
        if shared.contains(ancestor) && !erased.contains(name) && !run.target.covers_all_projects {
            let is_known = visibility.knows(ObjectKind::Project, name);
            let project = if is_known {
                format!("project `{name}`")
            } else {
                "another project".to_owned()
            };
            let line = format!(
                "{project}, which has the same rows since a restore: the entities must be erased there too"
            );
            report.unsearched.add_general(line);
        }
    }
}

/// Reports the current and removed deployments that have served predictions, possibly for the entities.
async fn report_deployments(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    let mut deployments = BTreeSet::new();
    for (key, _) in run
        .ctx
        .groups
        .list(run.caller, Key::DriftSummary(String::new()))
        .await?
    {
        deployments.extend(key.name().cloned());
    }
    for name in deployments {
        let may_serve = match run.catalog.deployments.get(&name) {
            None => run.lineage.reaches(project_of(&name)),
            Some(record) => {
                let mut versions = run.lineage.versions.iter();
                let is_raw =
                    versions.any(|(id, spec)| id.model == record.spec.model && spec.service.is_none());
                run.lineage.feeds_deployment(&name) || is_raw && run.target.has_project(project_of(&name))
            }
        };
        if may_serve {
            report.unsearched.add(run, (ObjectKind::Deployment, &name), |name| {
                format!(
                    "drift distributions, reports and alerts of deployment `{name}`, which can name their categories, and its \
                     predictions, labels and score pairs that have no join key in the log"
                )
            });
        }
    }
    Ok(())
}

/// Reports the experiments whose runs have artifacts, in the projects that could read the entities.
async fn report_experiments(run: &Run<'_>, report: &mut Report) -> Result<(), Failure> {
    let groups = &run.ctx.groups;
    let fresh = Consistency::Linearizable;
    let mut experiments =
        BTreeMap::from([(Experiment::DEFAULT, (Experiment::DEFAULT_NAME.to_owned(), None))]);
    for (_, record) in groups
        .scan_all(run.caller, GroupId::CONTROL, Key::Experiment(0), same_kind, fresh)
        .await?
    {
        if let Record::Experiment(experiment) = record {
            experiments.insert(experiment.id, (experiment.name, experiment.files_at));
        }
    }
    let with_files = experiments_with_files(run).await?;
    for (id, (name, location)) in experiments {
        if (location.is_some() || with_files.contains(&id))
            && run.lineage.reaches(run.project_of(ObjectKind::Experiment, &name))
        {
            let place = location
                .map(|location| format!(", in `{location}`"))
                .unwrap_or_default();
            report
                .unsearched
                .add(run, (ObjectKind::Experiment, &name), |name| {
                    format!("run artifacts of experiment `{name}`{place}")
                });
        }
    }
    Ok(())
}

/// The ids of the experiments that have a run with a file in the cluster.
async fn experiments_with_files(run: &Run<'_>) -> Result<BTreeSet<u64>, Failure> {
    let mut parts = Vec::new();
    for group in run.ctx.groups.data_groups() {
        if !run.caller.skips(group) {
            parts.push(experiments_with_files_in(run, group));
        }
    }
    Ok(concurrently(parts).await?.into_iter().flatten().collect())
}

async fn experiments_with_files_in(run: &Run<'_>, group: GroupId) -> Result<BTreeSet<u64>, Failure> {
    let groups = &run.ctx.groups;
    let fresh = Consistency::Linearizable;
    let mut found = BTreeSet::new();
    let first = Key::RunFile(String::new(), String::new());
    let mut pages = groups.pages(run.caller, group, first, same_kind, fresh);
    while let Some(page) = pages.next().await? {
        let mut heads = Vec::new();
        for (key, _) in page {
            heads.extend(key.name().map(|id| Key::Run(id.clone(), RunPart::Head)));
        }
        heads.dedup();
        if heads.is_empty() {
            continue;
        }
        for head in groups.get_many(run.caller, group, heads, fresh).await? {
            if let Some(Record::Run(head)) = head {
                found.insert(head.experiment);
            }
        }
    }
    Ok(found)
}
