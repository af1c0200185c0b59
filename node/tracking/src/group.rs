//! Runs tracking queries against a group: on the local replica, or else page by page on another member.

use std::ops::ControlFlow;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::{Fault, GroupId, Key, Record, StateReader};
use tokio::runtime::Handle;

/// The page size for remote reads: small at first, because most scans are short.
const SCAN_RECORDS_MIN: usize = 100;
const SCAN_RECORDS_MAX: usize = 1_000;

/// How much a query reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum QuerySize {
    /// A few records, so a thread handoff would take longer.
    Small,
    /// Possibly many records.
    Large,
}

/// Runs a query with linearizable consistency.
pub(super) async fn read<T, Q>(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    query: Q,
) -> Result<T, Failure>
where
    T: Send + 'static,
    Q: Fn(&dyn StateReader) -> Result<T, Fault> + Clone + Send + 'static,
{
    let fresh = Consistency::Linearizable;
    execute(context, caller, group, fresh, QuerySize::Large, query).await
}

/// Runs a query that reads only a few records.
pub(super) async fn read_inline<T, Q>(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    consistency: Consistency,
    query: Q,
) -> Result<T, Failure>
where
    T: Send + 'static,
    Q: Fn(&dyn StateReader) -> Result<T, Fault> + Clone + Send + 'static,
{
    execute(context, caller, group, consistency, QuerySize::Small, query).await
}

async fn execute<T, Q>(
    context: &Context,
    caller: &Caller,
    group: GroupId,
    consistency: Consistency,
    size: QuerySize,
    query: Q,
) -> Result<T, Failure>
where
    T: Send + 'static,
    Q: Fn(&dyn StateReader) -> Result<T, Fault> + Clone + Send + 'static,
{
    let consistency = context
        .groups
        .choose_consistency(caller, group, consistency)
        .await?;
    if context.groups.serves(group, consistency) {
        let local_query = query.clone();
        let read = async {
            let (view, _) = context.groups.view(group, consistency, caller.deadline).await?;
            let result = match size {
                QuerySize::Small => local_query(&view.session()),
                QuerySize::Large => {
                    context
                        .compute
                        .run_now(move || local_query(&view.session()))
                        .await
                }
            };
            result.map_err(Failure::from)
        };
        match read.await {
            Err(Failure::Storage(error)) => context.groups.on_local_read_error(caller, group, &error),
            result => return result,
        }
    }
    let remote = RemoteReader {
        context: context.clone(),
        caller: caller.clone(),
        group,
        consistency,
        runtime: Handle::current(),
    };
    let result = context.compute.run_now(move || query(&remote)).await;
    result.map_err(Failure::from)
}

/// Reads a group from other nodes. It blocks on their responses, so it must run in the compute pool.
struct RemoteReader {
    context: Context,
    caller: Caller,
    group: GroupId,
    consistency: Consistency,
    runtime: Handle,
}

impl StateReader for RemoteReader {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        let found = self.get_many(std::slice::from_ref(key))?;
        Ok(found.into_iter().next().flatten())
    }

    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        let groups = &self.context.groups;
        let request = groups.get_many(&self.caller, self.group, keys.to_vec(), self.consistency);
        Ok(self.runtime.block_on(request)?)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        let groups = &self.context.groups;
        let mut next = Some(from.clone());
        let mut records = SCAN_RECORDS_MIN;
        while let Some(start) = next {
            let page = groups.scan(
                &self.caller,
                self.group,
                start.clone(),
                same_named,
                records,
                self.consistency,
            );
            let page = self.runtime.block_on(page)?;
            next = if page.len() == records {
                page.last().map(|(last, _)| last.clone())
            } else {
                None
            };
            for (key, record) in page {
                // A page begins with the last record of the one before it.
                let is_duplicate = records > SCAN_RECORDS_MIN && key == start;
                if !is_duplicate && visit(key, record).is_break() {
                    return Ok(());
                }
            }
            records = SCAN_RECORDS_MAX;
        }
        Ok(())
    }
}
