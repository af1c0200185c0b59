//! A copy of each source's declaration in the control group, which shows when a recovery has undone a change (`docs/internals/design/recovery.md`).
//!
//! Invariant: in a cluster that has recovered a group, a source does not read while it differs from its copy.

use covey_cluster::Consistency;
use covey_files::{FileReadError, format_timestamp};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::rows::source::{Source, SourceCommand, SourceOptions, SourceRecord};
use covey_state::{ClusterFeature, Command, GroupId, Key, Rejection};

use super::{IngestError, READER};

/// How long a copy may follow its declaration before that is reported.
const COPY_MICROS_MAX: i64 = 10_000_000;

/// Records a declaration that its group has accepted.
pub(super) async fn declare(context: &Context, caller: &Caller, source: Source) -> Result<(), Failure> {
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::GroupRecovery)
    {
        return Ok(());
    }
    let propose = async |command| {
        let internal = Caller::internal(READER).with_deadline(caller.deadline);
        let proposal = context
            .groups
            .propose_unique(&internal, GroupId::CONTROL, Command::Source(command));
        proposal.await.map(drop)
    };
    let put = || SourceCommand::Put(Box::new(source.clone()));
    match propose(put()).await {
        // The copy is of a removed source, whose fixed fields differ.
        Err(Failure::Rejected(Rejection::Invalid { .. })) => {
            propose(SourceCommand::Remove(source.name.clone())).await?;
            propose(put()).await
        }
        result => result,
    }
}

/// Records a removal, as a copy without an address. A source without a copy was declared before cluster version 4.
pub(super) async fn remove(context: &Context, caller: &Caller, source: Source) -> Result<(), Failure> {
    let removed = Source {
        from: String::new(),
        rename: [].into(),
        skip_lost: false,
        options: SourceOptions::default(),
        ..source
    };
    declare(context, caller, removed).await
}

/// Fails if a recovery has undone a change of the source, because the input that was read since would be stored a second time.
pub(super) async fn check(context: &Context, record: &SourceRecord) -> Result<(), IngestError> {
    let catalog = context.control.current();
    if catalog
        .cluster
        .as_ref()
        .is_none_or(|it| it.recoveries.history.is_none())
    {
        return Ok(());
    }
    let caller = Caller::internal(READER);
    let name = &record.source.name;
    let key = Key::Source(name.clone());
    let copy = context
        .groups
        .get(&caller, GroupId::CONTROL, key, Consistency::Local);
    let copy = copy.await?.and_then(|it| SourceRecord::try_from(it).ok());
    let Some(copy) = copy.filter(|it| it.source != record.source) else {
        return Ok(());
    };
    let recently = context.clock.now().plus_micros(-COPY_MICROS_MAX);
    if record.status.declared_at.is_some_and(|at| at > recently) {
        return Err(Failure::Rejected(Rejection::Conflict {
            kind: "source".to_owned(),
            name: name.clone(),
            expected: "its copy in the control group".to_owned(),
            found: "an earlier one".to_owned(),
        })
        .into());
    }
    let at = format_timestamp(copy.status.declared_at.unwrap_or(recently).micros());
    Err(IngestError::Undone(if copy.source.from.is_empty() {
        FileReadError::new(
            format!("a recovery has undone its removal at {at}"),
            "remove it again",
        )
    } else {
        FileReadError::new(
            format!("it has other settings than those applied at {at}, after a recovery"),
            "apply it again, or remove it first if its view or address has changed; input that it read with other settings since the recovered group's time would be stored twice",
        )
    }))
}
