//! Enforces each project's `running_jobs` quota. Jobs are spread over groups, so concurrent submissions can exceed it.

use covey_cluster::Consistency;
use covey_state::access::project::{Project, project_of, qualify};
use covey_state::{GroupId, Key, Rejection};
use futures::future::BoxFuture;

use super::{GroupClient, same_kind};
use crate::caller::Caller;
use crate::error::Failure;

impl GroupClient {
    /// The number of pending and running jobs of a project other than the default one.
    pub fn running_jobs<'a>(
        &'a self,
        caller: &'a Caller,
        project: &'a str,
    ) -> BoxFuture<'a, Result<u64, Failure>> {
        Box::pin(async move {
            let prefix = qualify(project, "");
            let groups: Vec<GroupId> = self.home(&prefix).roots().collect();
            let from = Key::OpenJob(prefix);
            let fresh = Consistency::Linearizable;
            let open = self
                .scan_groups(caller, &groups, &from, same_project, fresh)
                .await?;
            Ok(open.len() as u64)
        })
    }

    /// Rejects a new job of a project that is at its quota. The retry of a submission is not a new job.
    pub(super) async fn admit_job(
        &self,
        caller: &Caller,
        project: &Project,
        id: &str,
    ) -> Result<(), Failure> {
        let Some(limit) = project.quota.running_jobs else {
            return Ok(());
        };
        let running = self.running_jobs(caller, &project.name).await?;
        if running < limit {
            return Ok(());
        }
        let group = self.group_of_name(id);
        let key = Key::Job(id.to_owned());
        if self
            .get(caller, group, key, Consistency::Linearizable)
            .await?
            .is_some()
        {
            return Ok(());
        }
        Err(Failure::Rejected(Rejection::WrongState {
            kind: "project".to_owned(),
            name: project.name.clone(),
            state: format!("at {running} pending or running jobs, and its quota `running_jobs` is {limit}"),
            hint: "wait for one to end, cancel one, or ask an admin for a higher quota".to_owned(),
        }))
    }
}

fn same_project(from: &Key, key: &Key) -> bool {
    let names = from.name().zip(key.name());
    same_kind(from, key) && names.is_some_and(|(one, other)| project_of(one) == project_of(other))
}
