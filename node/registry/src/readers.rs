//! Models as readers of PII columns.
//!
//! Invariants: a deployment's model receives a PII column only if the column lists the model's project in `model_readers`, or the
//! deployment's owner may read it, or the deployment has no owner. A denial is an error; no value is replaced with null.

mod changes;
mod reads;
mod services;
mod shares;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::owners::OWNER_ENDED;
use covey_state::access::project::{local_name, project_of};
use covey_state::access::{Action, Principal, WorkOwner};
use covey_state::serving::deployment::DeploymentRecord;
use futures::future::BoxFuture;

pub(crate) use changes::{check_alias_move, check_registration};
pub use changes::{
    check_declaration, check_import, check_serving, check_stand_in, check_target, check_version, exclusively,
};
pub use reads::{ColumnRead, Reader, Reads, ensemble_reads, selector_reads};
pub use shares::{check_searches, check_shares};

/// Checks that a deployment may use the columns that it reads now. Nothing is audited.
pub async fn check_deployment(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
) -> Result<(), Failure> {
    if record.owner.is_none() {
        return Ok(());
    }
    let catalog = context.control.current();
    let reads = ungranted_reads(context, caller, &catalog, record).await?;
    let deployment = (record.spec.name.as_str(), record.owner.as_ref());
    reads
        .iter()
        .try_for_each(|read| check_owner(context, deployment, read))
}

/// The reads of a deployment that no grant in `catalog` covers, so that they depend on its owner. None without authentication.
pub fn ungranted_reads<'a>(
    context: &'a Context,
    caller: &'a Caller,
    catalog: &'a ControlState,
    record: &'a DeploymentRecord,
) -> BoxFuture<'a, Result<Reads, Failure>> {
    Box::pin(async move {
        if !is_enforced(context, catalog) {
            return Ok(Reads::new());
        }
        let mut reads = changes::served_reads(context, caller, catalog, record).await?;
        reads.retain(|read| !read.is_granted(catalog, &record.spec.name));
        Ok(reads)
    })
}

/// Checks that the owner of a deployment, if it has one, may read a column. The denial names the missing grant.
pub fn check_owner(
    context: &Context,
    (deployment, owner): (&str, Option<&WorkOwner>),
    read: &ColumnRead,
) -> Result<(), Failure> {
    let Some(owner) = owner else {
        return Ok(());
    };
    let problem = match context.owner_principal(Some(owner)) {
        Ok(Some(principal)) if !may_read(context, &principal, read) => "may not read it",
        Ok(_) => return Ok(()),
        Err(Failure::Denied { .. }) => OWNER_ENDED,
        Err(failure) => return Err(failure),
    };
    let cause = format!("the deployment's owner `{owner}` {problem}");
    Err(deny(context, deployment, read, &cause))
}

/// The denial of a read that has no grant. `cause` says why no user's permission covers it either.
pub fn deny(context: &Context, deployment: &str, read: &ColumnRead, cause: &str) -> Failure {
    if !context.control.is_caught_up() {
        // It may have been granted while this node was down.
        return Failure::unavailable("the list of grants");
    }
    let view = &read.column.object;
    let project = read.project(deployment);
    let reason = format!(
        "{} may not use {}, which has personal data: {cause}, and its `model_readers` do not include project `{project}`; \
         a user who may read the column can run `covey feature grant {} {} --to {project} --project {}`",
        read.reader(deployment),
        read.object(),
        local_name(view),
        read.column.column,
        project_of(view),
    );
    Failure::Denied { reason }
}

fn may_read(context: &Context, principal: &Principal, read: &ColumnRead) -> bool {
    let control = context.control.current();
    control
        .access
        .rules
        .allows(principal, Action::Read, &read.object())
}

fn is_enforced(context: &Context, catalog: &ControlState) -> bool {
    context.checks_owners() && catalog.has_pii()
}
