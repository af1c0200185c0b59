//! Reports the training jobs and custom jobs, whose checkpoints or results are in no model yet.

use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::jobs::job::Job;
use covey_state::{Key, Record};

use super::datasets::DatasetFindings;
use super::{Finding, Report, Run};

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
                format!("training job `{id}`, which is still running on a training set that may hold them: cancel it, or its files stay until it ends")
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

pub(super) async fn list(run: &Run<'_>) -> Result<Vec<Job>, Failure> {
    let records = run.ctx.groups.list(run.caller, Key::Job(String::new())).await?;
    let job = |(_, record): (Key, Record)| Job::try_from(record).ok();
    Ok(records.into_iter().filter_map(job).collect())
}
