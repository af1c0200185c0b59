//! Finds the writes that move a view to a snapshot. Rows are sorted by key on disk, so memory does not depend on their number.

use covey_files::FileReadError;
use covey_runtime::memory::{Lease, LeaseOwner, Purpose};
use covey_sources::{DataFile, Snapshot};

use super::decide::{Decider, Scope, Summary, Write};
use super::entry::{Entry, Place, RowShape, Side};
use super::history::Rereading;
use super::stored;
use crate::sources::files::rows::FileRows;
use crate::sources::files::run_file::RunDirectory;
use crate::sources::files::sorter::{SORTER_BYTES, Sorted, Sorter};
use crate::sources::files::{NetChange, reserve_files};
use crate::sources::session::IngestSession;
use crate::sources::{IngestError, READER};

/// The maximum number of events that are looked up in the view at a time, and the maximum size of their rows.
const LOOKUP_EVENTS_MAX: usize = 1_000;
pub(in crate::sources) const LOOKUP_BYTES_MAX: usize = 2 << 20;
/// The maximum number of entries between two heartbeats.
const STEP_ENTRIES_MAX: usize = 100_000;
pub(in crate::sources) const COMPARING: Purpose = Purpose {
    what: "comparing this table with its view",
    hint: "run fewer sources, or give the nodes more memory",
};

/// The differences between a view and a snapshot.
pub(in crate::sources) struct Comparison {
    /// The files that the writes refer to.
    pub(in crate::sources) files: Vec<DataFile>,
    pub(in crate::sources) writes: Sorted<Write>,
    /// Rows that the table has updated or deleted.
    pub(in crate::sources) lost: Vec<Place>,
    pub(in crate::sources) summary: Summary,
    pub(in crate::sources) shape: RowShape,
    _memory: Lease,
}

/// Compares the rows in a scope; `None` if it is not conclusive. For a resumed pass, that was settled before its first write.
pub(super) async fn compare(
    session: &IngestSession,
    snapshot: &dyn Snapshot,
    change: &NetChange,
    scope: Scope,
    is_resumed: bool,
) -> Result<Option<Comparison>, IngestError> {
    let shape = RowShape::new(session, session.context.clock.now());
    let mut files = Vec::<DataFile>::new();
    let mut sides = Vec::<Side>::new();
    let (current, current_side) = match scope {
        Scope::Changes => (Vec::new(), Side::Current),
        Scope::ChangedKeys => (snapshot.files().await?, Side::Current),
        Scope::Everything => (snapshot.files().await?, Side::Added),
    };
    for (list, side) in [
        (change.removed.clone(), Side::Removed),
        (change.added.clone(), Side::Added),
        (current, current_side),
    ] {
        sides.extend(std::iter::repeat_n(side, list.len()));
        files.extend(list);
    }
    let memory = reserve_files(session, &files)?;
    let budget = &session.context.memory.requests;
    memory.grow(COMPARING, SORTER_BYTES)?;
    let _sorting = budget.reserve(
        LeaseOwner::unique(READER),
        COMPARING,
        SORTER_BYTES + LOOKUP_BYTES_MAX as u64,
    )?;
    let mut entries = Sorter::new(RunDirectory::of(&session.context));
    for (index, file) in files.iter().enumerate() {
        add_file(session, snapshot, &shape, file, sides[index], index, &mut entries).await?;
    }
    if scope == Scope::Everything {
        stored::add_all_rows(session, &shape, &mut entries).await?;
    }
    let mut decider = Decider::new(scope);
    let writes = decide(session, &shape, entries.finish().await?, &mut decider, is_resumed).await?;
    Ok(writes.map(|writes| Comparison {
        files,
        writes,
        lost: decider.lost,
        summary: decider.summary,
        shape,
        _memory: memory,
    }))
}

/// Gives all rows of a snapshot to a reread.
pub(super) async fn add_rows(
    session: &IngestSession,
    snapshot: &dyn Snapshot,
    rereading: &mut Rereading<'_>,
) -> Result<(), IngestError> {
    let shape = RowShape::new(session, session.context.clock.now());
    let files = snapshot.files().await?;
    let _memory = reserve_files(session, &files)?;
    for (index, file) in files.iter().enumerate() {
        add_file(
            session,
            snapshot,
            &shape,
            file,
            Side::Added,
            index,
            &mut rereading.entries,
        )
        .await?;
    }
    Ok(())
}

async fn add_file(
    session: &IngestSession,
    snapshot: &dyn Snapshot,
    shape: &RowShape,
    file: &DataFile,
    side: Side,
    index: usize,
    entries: &mut Sorter<Entry>,
) -> Result<(), IngestError> {
    let mut rows = FileRows::open(session, file, file.fetch_columns(session.columns()).await?).await?;
    while let Some(batch) = rows.next().await? {
        // Otherwise every row would be rejected, and deleted from the view.
        if let Some(column) = shape.missing_column(&batch) {
            let view = &session.record.source.view;
            let columns = snapshot.columns().join("`, `");
            let message = format!("view `{view}` requires column `{column}`, but the table has `{columns}`");
            return Err(FileReadError::new(message, "map a column to it with the source's `rename`").into());
        }
        let shape = shape.clone();
        let reduced = session
            .context
            .compute
            .run(move || shape.entries(&batch, side, index));
        entries.extend(reduced.await).await?;
        session.heartbeat().await?;
    }
    Ok(())
}

/// Turns sorted entries into writes; `None` if the scope is not conclusive.
pub(in crate::sources) async fn decide(
    session: &IngestSession,
    shape: &RowShape,
    mut entries: Sorted<Entry>,
    decider: &mut Decider,
    is_resumed: bool,
) -> Result<Option<Sorted<Write>>, IngestError> {
    let mut writes = Sorter::new(RunDirectory::of(&session.context));
    let mut is_done = false;
    while !is_done {
        let mut bytes = 0;
        for _ in 0..STEP_ENTRIES_MAX {
            let known = decider.intents.len();
            if is_done || known + decider.writes.len() >= LOOKUP_EVENTS_MAX || bytes >= LOOKUP_BYTES_MAX {
                break;
            }
            match entries.next_if(|_| true).await? {
                Some(entry) => decider.add(entry),
                None => {
                    decider.finish_key();
                    is_done = true;
                }
            }
            bytes += decider.intents.get(known).map_or(0, |intent| intent.row_bytes);
        }
        let intents = std::mem::take(&mut decider.intents);
        let versions = stored::versions(session, shape, &intents).await?;
        for (intent, version) in intents.into_iter().zip(versions) {
            if !is_resumed && decider.is_inconclusive(&intent, version) {
                return Ok(None);
            }
            decider.resolve(intent, version);
        }
        writes.extend(std::mem::take(&mut decider.writes)).await?;
        session.heartbeat().await?;
    }
    Ok(Some(writes.finish().await?))
}
