//! Users' decisions about mass deletions and changed declarations, and how both are shown to them.

use covey_files::format_timestamp;
use covey_proto::v1::{Finding, Severity};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::rows::source::{
    Decision, DeletionStage, MassDeletion, RereadScope, SourceCommand, SourceRecord,
};

use super::files::follow::deletions;

/// Records a decision, which the source's reader then carries out.
pub async fn review(
    context: &Context,
    caller: &Caller,
    name: &str,
    decision: Decision,
) -> Result<(), Failure> {
    if decision == Decision::Reread(RereadScope::Everything)
        && let Some(record) = super::find(context, caller, name).await?
    {
        let catalog = context.control.current();
        let view = catalog.views.get(&record.source.view);
        if view.is_some_and(|view| super::event_roles(&catalog, view).is_some()) {
            let reason = format!(
                "rereading all of `{}` would also move updates and labels into the past; reread only the changed declaration",
                record.source.view
            );
            return Err(Failure::invalid("all", reason));
        }
    }
    super::propose(context, caller, SourceCommand::Decide(name.to_owned(), decision)).await
}

/// The warning for removing a source whose changed declaration has not been reread.
pub(super) fn removal_warning(record: &SourceRecord) -> Option<String> {
    let (what, _) = missing_history(record)?;
    let name = &record.source.name;
    Some(format!(
        "source `{name}` was removed without a reread: {what}; after applying it again, only `covey source reread --all` adds them"
    ))
}

pub(super) fn shown_deletion(context: &Context, record: &SourceRecord) -> Option<MassDeletion> {
    let deletion = record.status.review.deletion;
    deletion.filter(|it| deletions::is_shown(*it, context.clock.now()))
}

/// The warning about a changed declaration whose history has not been reread.
pub(super) fn history_warning(record: &SourceRecord) -> Option<String> {
    let (what, next) = missing_history(record)?;
    Some(format!("{what}; {next}"))
}

/// Only a held deletion is a warning, because `covey doctor` fails on those.
pub(super) fn findings(context: &Context, record: &SourceRecord) -> Vec<Finding> {
    let name = &record.source.name;
    let finding = |severity: Severity, (what, next)| Finding {
        severity: severity.into(),
        topic: "source".to_owned(),
        subject: format!("source/{name}"),
        what,
        next,
    };
    let mut findings = Vec::new();
    if let Some(deletion) = shown_deletion(context, record) {
        let is_held = deletion.stage == DeletionStage::Held;
        let severity = if is_held { Severity::Warning } else { Severity::Notice };
        let next = format!("check the table; if this is intended, run `covey source approve {name}`");
        findings.push(finding(severity, (deletions::describe(deletion), next)));
    }
    findings.extend(missing_history(record).map(|it| finding(Severity::Notice, it)));
    findings
}

/// What is missing, and how to add it.
fn missing_history(record: &SourceRecord) -> Option<(String, String)> {
    let at = record.status.review.redeclared_at.first()?;
    let what = format!(
        "its declaration has changed, and reads and training sets as of before {} lack the rows and values that this changed",
        format_timestamp(at.micros())
    );
    let next = format!(
        "run `covey source reread {}`, or add --keep-history to accept that",
        record.source.name
    );
    Some((what, next))
}
