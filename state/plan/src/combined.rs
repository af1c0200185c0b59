//! Decides an entry that combines several requests; see [`covey_state::machine::combined`].

use std::collections::BTreeSet;

use covey_state::machine::combined::{Combined, MEMBERS_MAX};
use covey_state::machine::output::CommandOutput;
use covey_state::machine::request::{Request, RequestId};
use covey_state::machine::validation::{ROWS_MAX, check_limit, ensure};
use covey_state::monitoring::prediction_log::LogBatch;

use crate::draft::{Draft, PlanError, PlanResult};
use crate::monitoring::drift;
use crate::{requests, rows};

/// Applies all members, and returns their responses in order.
pub(crate) fn decide(draft: &mut Draft<'_>, request: &Request, combined: &Combined) -> PlanResult {
    let ids = combined.ids();
    check_limit(ids.len(), MEMBERS_MAX, "requests of one entry")?;
    check_limit(combined.rows(), ROWS_MAX, "rows of one entry")?;
    let mut seen = BTreeSet::from([&request.id]);
    for id in ids {
        let is_new = seen.insert(id) && requests::is_new(draft.view(), id, request.at)?;
        ensure(is_new, "members", || format!("request {id} is not new"))?;
    }
    let outputs = match combined {
        Combined::Pushes(pushes) => rows::merged::store(draft, pushes)?,
        Combined::Appends(batches) => append_all(draft, batches)?,
    };
    Ok(CommandOutput::Combined(outputs))
}

/// A draft does not see its own changes, so each deployment may occur once.
fn append_all(
    draft: &mut Draft<'_>,
    batches: &[(RequestId, LogBatch)],
) -> Result<Vec<CommandOutput>, PlanError> {
    let mut deployments = BTreeSet::new();
    let mut outputs = Vec::with_capacity(batches.len());
    for (_, batch) in batches {
        let name = &batch.deployment;
        ensure(deployments.insert(name), "members", || {
            format!("deployment `{name}` is listed twice")
        })?;
        outputs.push(drift::append_to_log(draft, batch)?);
    }
    Ok(outputs)
}
