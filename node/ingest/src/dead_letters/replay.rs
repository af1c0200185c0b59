//! Replays dead letters: decodes them again, pushes their rows, and then deletes those whose rows are settled.
//!
//! Invariant: a dead letter is deleted only after all its rows are stored or superseded. Groups keep receipts for these rows, so a
//! replay that is interrupted or repeated stores none twice.

use std::collections::{BTreeMap, BTreeSet};

use covey_features::push::{
    self, CREATED_TIME, EVENT_TIME, NamedColumns, Push, PushSummary, ReplayedLetters,
};
use covey_files::Batch;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::Value;
use covey_state::machine::validation::TEXT_BYTES_MAX;
use covey_state::partial::ColumnSet;
use covey_state::record::DeadLetter;
use covey_state::row::DELETED;
use covey_state::rows::dead_letter::{LetterDetail, RawContent, RawMessage, ReplayedRow};
use covey_state::rows::event_rules::Writer;
use covey_state::rows::source::{SourceRecord, TableMode};
use uuid::Uuid;

use super::paging::{Page, Selection};
use crate::sources;

const NO_ROW: &str = "the source's current settings yield no row for it";

/// The positions of dead letters in a page, and their contents.
type Positioned<T> = (Vec<usize>, Vec<T>);

/// The dead letters of a page by their form, each with its position in the page.
#[derive(Default)]
struct Inputs<'a> {
    /// Kafka messages, by source and partition.
    messages: BTreeMap<(&'a str, i32), Positioned<RawMessage>>,
    /// The raw rows of files, by source.
    file_rows: BTreeMap<&'a str, Positioned<&'a str>>,
    /// Those that are replayed from their stored row.
    rows: Vec<usize>,
}

/// Decoded rows.
struct Decoded {
    columns: NamedColumns,
    /// For each row the position of its dead letter in the page.
    letters: Vec<usize>,
    /// The errors of invalid cells, by row.
    cell_errors: BTreeMap<usize, String>,
}

/// The replay of one page.
struct Replay<'a> {
    ctx: &'a Context,
    caller: &'a Caller,
    page: &'a Page,
    /// For each dead letter that was tried, why it is still rejected; `None` if it is not.
    outcomes: BTreeMap<usize, Option<String>>,
    superseded: u64,
}

/// Replays a page of dead letters.
pub async fn replay(
    ctx: &Context,
    caller: &Caller,
    selection: &Selection,
) -> Result<v1::ReplayDeadLettersReply, Failure> {
    let page = Page::read(ctx, caller, selection).await?;
    let declared = current_sources(ctx, caller, &page).await?;
    let inputs = Inputs::of(&page, &declared);
    let mut replay = Replay {
        ctx,
        caller,
        page: &page,
        outcomes: BTreeMap::new(),
        superseded: 0,
    };
    for (&(source, partition), (letters, messages)) in &inputs.messages {
        let record = &declared[source];
        let batch = sources::decode_messages(ctx, &record.source, &page.view, partition, messages).await?;
        let decoded = replay.accept(batch, letters);
        replay.push(decoded, Some(record)).await?;
    }
    for (&source, (letters, rows)) in &inputs.file_rows {
        let record = &declared[source];
        let batch = sources::decode_rows(ctx, &record.source, &page.view, rows)?;
        let mut decoded = replay.accept(batch, letters);
        decoded.restore_reader_columns(&page);
        replay.push(decoded, Some(record)).await?;
    }
    // All rows of a push write the same columns.
    let is_alike = |one: &usize, next: &usize| written(&page, *one) == written(&page, *next);
    for letters in inputs.rows.chunk_by(is_alike) {
        replay
            .push(Decoded::from_rows(&page, letters.to_vec()), None)
            .await?;
    }
    let tried = replay.outcomes.len() as u64;
    let superseded = replay.superseded;
    let resolved = replay.outcomes.values().filter(|reason| reason.is_none()).count() as u64;
    let mut reasons = BTreeMap::new();
    for (letter, reason) in replay.outcomes {
        let entry = &page.letters[letter];
        let reason = reason.map(|text| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned());
        if reason.as_ref() != Some(&entry.letter.reason) {
            reasons.insert(entry.place, reason);
        }
    }
    page.update(ctx, caller, reasons).await?;
    Ok(v1::ReplayDeadLettersReply {
        resolved,
        superseded,
        rejected: tried - resolved,
        skipped: page.letters.len() as u64 - tried,
        next_page_token: page.next_token.clone(),
    })
}

/// The sources that the page's dead letters name, if they exist and still feed the view.
async fn current_sources(
    ctx: &Context,
    caller: &Caller,
    page: &Page,
) -> Result<BTreeMap<String, SourceRecord>, Failure> {
    let mut names = BTreeSet::new();
    for entry in &page.letters {
        names.extend(entry.letter.origin().map(|origin| origin.unit.source.clone()));
    }
    let mut declared = BTreeMap::new();
    for name in names {
        let record = sources::find(ctx, caller, &name).await?;
        if let Some(record) = record.filter(|it| page.view.definition.is_fed_by(&it.source.view)) {
            declared.insert(name, record);
        }
    }
    Ok(declared)
}

impl<'a> Inputs<'a> {
    /// Prefers the raw content. A dead letter with neither that nor a complete row is left out. So are those of a source that
    /// follows a table: it writes fixed rows itself, and the table may have deleted them since.
    fn of(page: &'a Page, declared: &BTreeMap<String, SourceRecord>) -> Self {
        let mut inputs = Self::default();
        for (position, entry) in page.letters.iter().enumerate() {
            let record = entry
                .letter
                .origin()
                .and_then(|origin| declared.get(&origin.unit.source));
            if record.is_some_and(|it| it.source.options.mode == Some(TableMode::Follow)) {
                continue;
            }
            let is_complete = entry
                .letter
                .detail
                .as_ref()
                .is_some_and(|detail| !detail.is_partial);
            if inputs.add_raw(position, &entry.letter, declared).is_none() && is_complete {
                inputs.rows.push(position);
            }
        }
        inputs
    }

    /// Adds a dead letter whose source can decode its raw content; returns `None` for any other.
    fn add_raw(
        &mut self,
        position: usize,
        letter: &'a DeadLetter,
        declared: &BTreeMap<String, SourceRecord>,
    ) -> Option<()> {
        let origin = letter.origin()?;
        let raw = origin.raw.as_ref().filter(|raw| !raw.is_truncated)?;
        let source = origin.unit.source.as_str();
        match (&raw.content, declared.get(source)?.source.is_topic()) {
            (RawContent::Message(message), true) => {
                let partition: i32 = origin.unit.name.parse().ok()?;
                let (letters, messages) = self.messages.entry((source, partition)).or_default();
                letters.push(position);
                messages.push(message.clone());
            }
            (RawContent::Row(text), false) => {
                let (letters, rows) = self.file_rows.entry(source).or_default();
                letters.push(position);
                rows.push(text);
            }
            (RawContent::Message(_), false) | (RawContent::Row(_), true) => return None,
        }
        Some(())
    }
}

impl Decoded {
    /// The stored rows of dead letters, under the view's current column names.
    fn from_rows(page: &Page, letters: Vec<usize>) -> Self {
        let mut columns = NamedColumns {
            names: Vec::new(),
            columns: Vec::new(),
            rows: letters.len(),
        };
        for (number, letter) in letters.iter().enumerate() {
            let row = &page.letters[*letter].letter.row;
            for (key, value) in page.view.join_keys.iter().zip(&row.key) {
                columns.column(&key.name)[number] = value.clone();
            }
            for (position, column) in page.view.columns() {
                let is_written = written(page, *letter).is_none_or(|it| it.contains(position));
                if is_written && let Some(value) = row.values.get(position) {
                    columns.column(&column.name)[number] = value.clone();
                }
            }
            columns.column(EVENT_TIME)[number] = Value::Timestamp(row.event_time);
        }
        let mut decoded = Self {
            columns,
            letters,
            cell_errors: BTreeMap::new(),
        };
        decoded.restore_reader_columns(page);
        decoded
    }

    /// Sets the deletion flags and created times that the rows had. A table reader adds them, so raw content may lack them.
    fn restore_reader_columns(&mut self, page: &Page) {
        for (number, letter) in self.letters.iter().enumerate() {
            let letter = &page.letters[*letter].letter;
            if letter.detail.as_ref().is_some_and(|detail| detail.is_deletion) {
                self.columns.column(DELETED)[number] = Value::Bool(true);
            }
            let created = letter.row.created_time;
            // The epoch stands for a time that could not be read.
            if created != letter.row.event_time && created.micros() != 0 {
                let cell = &mut self.columns.column(CREATED_TIME)[number];
                if cell.is_null() {
                    *cell = Value::Timestamp(created);
                }
            }
        }
    }

    /// Removes the rows at these positions.
    fn remove(&mut self, rows: &BTreeSet<usize>) {
        for column in &mut self.columns.columns {
            remove_positions(column, rows);
        }
        remove_positions(&mut self.letters, rows);
        self.columns.rows = self.letters.len();
    }
}

impl Replay<'_> {
    /// Takes the rows of a batch, and records the outcome of the `letters` that have none.
    fn accept(&mut self, batch: Batch, letters: &[usize]) -> Decoded {
        let rows: Vec<usize> = batch
            .locations
            .iter()
            .map(|it| letters[it.row as usize])
            .collect();
        let decoded: BTreeSet<usize> = rows.iter().copied().collect();
        for letter in letters.iter().filter(|letter| !decoded.contains(*letter)) {
            self.outcomes.insert(*letter, Some(NO_ROW.to_owned()));
        }
        for row in &batch.bad_rows {
            self.outcomes
                .insert(letters[row.location.row as usize], Some(row.reason.clone()));
        }
        Decoded {
            cell_errors: push::cell_errors(&batch),
            columns: NamedColumns {
                rows: rows.len(),
                names: batch.names,
                columns: batch.columns,
            },
            letters: rows,
        }
    }

    /// Pushes the rows that no group has accepted yet, and records the outcomes of their dead letters.
    ///
    /// `source` is the one that has decoded the rows again, if any.
    async fn push(&mut self, mut decoded: Decoded, source: Option<&SourceRecord>) -> Result<(), Failure> {
        if decoded.letters.is_empty() {
            return Ok(());
        }
        let page = self.page;
        let mut replayed = self.describe(&decoded.letters);
        let partial = written(page, decoded.letters[0]).is_some();
        for letter in &decoded.letters {
            self.outcomes.entry(*letter).or_insert(None);
        }
        // After a change of settings, a row may belong to another group than the one that has its receipt.
        let ids: Vec<_> = replayed.iter().map(ReplayedRow::receipt_id).collect();
        let receipts = super::receipts(self.ctx, self.caller, &page.view, &ids).await?;
        let settled: BTreeSet<usize> = receipts.into_iter().map(|(row, _)| row).collect();
        let mut numbers: Vec<usize> = (0..decoded.letters.len()).collect();
        remove_positions(&mut numbers, &settled);
        remove_positions(&mut replayed, &settled);
        decoded.remove(&settled);
        if !partial {
            decoded.columns.add_required(&page.view);
        }
        let copy = |letter: &usize| detail(page, *letter).map_or(0, |detail| detail.copy);
        let letters = ReplayedLetters {
            id: Uuid::new_v4().as_u128(),
            view: page.view.definition.name.clone(),
            copies: decoded.letters.iter().map(copy).collect(),
            rows: decoded.columns.into_table()?,
            letters: replayed,
            partial,
            writer: if source.is_some() { Writer::Source } else { Writer::Push },
            masked: source.map_or_else(BTreeSet::new, |it| {
                sources::masked_columns(self.ctx, it, &page.view)
            }),
        };
        let prepared = push::prepare(self.ctx, self.caller, Push::Replay(letters)).await?;
        let summary = PushSummary::total(push::commit(self.ctx, self.caller, prepared).await?);
        self.superseded += summary.superseded();
        for (row, reason) in summary.rejected {
            let reason = decoded
                .cell_errors
                .remove(&numbers[row as usize])
                .unwrap_or(reason);
            self.outcomes.insert(decoded.letters[row as usize], Some(reason));
        }
        Ok(())
    }

    /// Identifies each row, given the position of its dead letter in the page.
    fn describe(&self, letters: &[usize]) -> Vec<ReplayedRow> {
        let page = self.page;
        let mut counts = BTreeMap::<usize, u32>::new();
        let describe = |letter: &usize| {
            let entry = &page.letters[*letter];
            let count = counts.entry(*letter).or_default();
            let stored_at = (page.group, entry.place);
            *count += 1;
            ReplayedRow {
                letter: entry.letter.id(page.view.id, stored_at),
                number: *count - 1,
                stored_at,
                producer: detail(page, *letter).and_then(|detail| detail.producer),
            }
        };
        letters.iter().map(describe).collect()
    }
}

fn detail(page: &Page, letter: usize) -> Option<&LetterDetail> {
    page.letters[letter].letter.detail.as_deref()
}

/// The columns that a dead letter writes, if it is a partial update.
fn written(page: &Page, letter: usize) -> Option<&ColumnSet> {
    detail(page, letter)?.written.as_ref()
}

fn remove_positions<T>(items: &mut Vec<T>, positions: &BTreeSet<usize>) {
    let mut position = 0;
    items.retain(|_| {
        position += 1;
        !positions.contains(&(position - 1))
    });
}
