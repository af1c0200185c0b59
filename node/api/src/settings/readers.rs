//! Finds the planned changes after which a deployment may not use a PII column.

use std::collections::BTreeSet;

use covey_registry::readers;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::serving::deployment::Deployment;

use super::{Audit, Checked, DEPLOYMENT, VIEW, ineffective};
use crate::dry_run::DryRun;

impl Audit {
    /// Warns about the deployments that would be rejected, and about the marks and revoked grants that would stop others.
    pub(super) async fn check_readers(&mut self, run: &DryRun) {
        for (name, record) in &run.after.deployments {
            if self.covers(DEPLOYMENT, name) && self.may_describe(ObjectKind::Deployment, name) {
                let found = self
                    .in_time(check_declaration(self, &run.after, &record.spec))
                    .await;
                self.record(DEPLOYMENT, name, found);
            }
        }
        for name in run.before.views.keys() {
            if self.covers(VIEW, name)
                && self.may_describe(ObjectKind::View, name)
                && marks(&run.before, name) != marks(&run.after, name)
            {
                let found = self.in_time(check_view(self, run, name)).await;
                self.record(VIEW, name, found);
            }
        }
    }
}

/// The PII columns of a view, each with its grantees.
fn marks<'a>(catalog: &'a ControlState, view: &str) -> Vec<(&'a String, &'a Vec<String>)> {
    let columns = catalog
        .views
        .get(view)
        .into_iter()
        .flat_map(|it| &it.definition.columns);
    columns
        .filter(|it| it.pii)
        .map(|it| (&it.name, &it.model_readers))
        .collect()
}

async fn check_declaration(audit: &Audit, catalog: &ControlState, spec: &Deployment) -> Checked {
    match readers::check_declaration(&audit.context, &audit.caller, catalog, spec).await {
        Err(Failure::Denied { reason }) => {
            let (problem, fix) = reason
                .rsplit_once("; ")
                .unwrap_or((reason.as_str(), "grant the column"));
            Ok(vec![ineffective(
                "model",
                format!("it will be rejected: {problem}"),
                fix,
            )])
        }
        checked => checked.map(|()| Vec::new()),
    }
}

async fn check_view(audit: &Audit, run: &DryRun, view: &str) -> Checked {
    let catalog = &run.after;
    let context = &audit.context;
    let mut problems = BTreeSet::new();
    for (name, record) in &catalog.deployments {
        let deployment = if audit.may_describe(ObjectKind::Deployment, name) {
            format!("deployment `{name}`")
        } else {
            "a deployment that you may not describe".to_owned()
        };
        for read in readers::ungranted_reads(context, &audit.caller, catalog, record).await? {
            let owned = (name.as_str(), record.owner.as_ref());
            if read.column.object != view {
                continue;
            }
            let column = &read.column.column;
            if readers::check_owner(context, owned, &read).is_err() {
                problems.insert((
                    format!("{deployment} will stop serving, because its owner may not read `{column}`"),
                    "add its project to the column's `model_readers`, or run `covey owner transfer`",
                ));
            } else if record.owner.is_none() && read.is_granted(&run.before, name) {
                problems.insert((
                    format!("{deployment} keeps using `{column}` without a grant, because it has no owner"),
                    "to end that use, remove the deployment or change its model",
                ));
            }
        }
    }
    Ok(problems
        .into_iter()
        .map(|(problem, fix)| ineffective("columns.model_readers", problem, fix))
        .collect())
}
