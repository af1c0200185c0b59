//! Runs a search on the records that the value index lists, instead of all. Needs cluster version 5.
//!
//! Invariant: the terms of a search select at least the records that it would find in a scan.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use covey_runtime::metrics::{Maintenance, MaintenanceMetrics};
use covey_state::catalog::computed::Origin;
use covey_state::governance::erasure::index::{IndexedField, Term};
use covey_state::time_span::MINUTE;
use covey_state::{Fault, Key, Record, StateReader};
use covey_storage::{GroupState, GroupView, IndexProgress};

use super::{MissingValues, Search, TraceMatches, ValueScan, find};

/// How long one request builds the index before it returns.
const BUILD_TIME: Duration = Duration::from_millis(50);

/// The terms to look up in each field.
type Terms = Vec<(IndexedField, BTreeSet<Term>)>;

/// A view that counts the records that it scans.
struct Reader<'a> {
    view: &'a GroupView,
    /// If set, a scan visits only the records with these terms.
    terms: Option<Terms>,
    scanned: &'a Cell<u64>,
}

/// Searches a view of `state`, and counts the work.
pub(in crate::group) fn search(
    state: &GroupState,
    view: &GroupView,
    search: &Search,
    metrics: &MaintenanceMetrics,
) -> Result<TraceMatches, Fault> {
    let scanned = &Cell::new(0);
    let reader = |terms| Reader { view, terms, scanned };
    let (search, mut terms) = match search {
        Search::Indexed(search) => (&**search, terms_of(search)),
        other => (other, None),
    };
    let fields: Vec<IndexedField> = terms.iter().flatten().map(|(field, _)| field.clone()).collect();
    if terms.is_some() && !view.has_index(&fields)? {
        if build(state, &fields, metrics)? {
            return Ok(TraceMatches::Indexing);
        }
        terms = None;
    }
    let found = match search {
        Search::MissingValues(scan) if terms.is_some() => missing_values(scan, reader)?,
        _ => find(&reader(terms), search)?,
    };
    metrics.of(Maintenance::Erasure).add_scanned(scanned.get());
    Ok(found)
}

/// Builds the index for a while. Returns false if the group cannot have one.
fn build(state: &GroupState, fields: &[IndexedField], metrics: &MaintenanceMetrics) -> Result<bool, Fault> {
    let began = Instant::now();
    loop {
        match state.build_index(fields)? {
            IndexProgress::Advanced(records) => metrics.of(Maintenance::Indexing).add_scanned(records),
            IndexProgress::Complete => return Ok(true),
            IndexProgress::Unavailable => return Ok(false),
        }
        if began.elapsed() >= BUILD_TIME {
            return Ok(true);
        }
    }
}

/// Looks up each value separately, so that a common one ends at its first event.
fn missing_values<'a>(
    scan: &ValueScan,
    reader: impl Fn(Option<Terms>) -> Reader<'a>,
) -> Result<TraceMatches, Fault> {
    let mut single = scan.clone();
    let mut values = Vec::new();
    for (field, texts) in &scan.values {
        let mut missing = BTreeSet::new();
        for text in texts {
            let reader = reader(indexed(scan, field).map(|it| vec![(it, of_texts([text]))]));
            single.values = vec![(field.clone(), [text.clone()].into())];
            let mut next = Some(scan.erased.from.clone());
            while let Some(from) = next {
                single.erased.from = from;
                let page = single.run(&reader)?;
                single.values = page.values;
                next = page.next;
            }
            if !single.values.is_empty() {
                missing.insert(text.clone());
            }
        }
        if !missing.is_empty() {
            values.push((field.clone(), missing));
        }
    }
    Ok(TraceMatches::MissingValues(MissingValues { values, next: None }))
}

/// `None` for a computed value, which the index lacks.
const fn indexed(scan: &ValueScan, origin: &Origin) -> Option<IndexedField> {
    match origin {
        Origin::Field(field) => Some(IndexedField::Event(scan.erased.stream, *field)),
        Origin::Computed(..) | Origin::Joined(..) => None,
    }
}

fn of_texts<'a>(texts: impl IntoIterator<Item = &'a String>) -> BTreeSet<Term> {
    texts.into_iter().map(|text| Term::of_text(text)).collect()
}

fn of_digests<'a>(digests: impl IntoIterator<Item = &'a u64>) -> BTreeSet<Term> {
    digests.into_iter().copied().map(Term::of_digest).collect()
}

/// Returns `None` if the index cannot narrow the search.
fn terms_of(search: &Search) -> Option<Terms> {
    let column = |name: &String| IndexedField::LoggedColumn(name.clone());
    let terms = match search {
        Search::Events(scan) | Search::HistoryRows(scan) => {
            let field = match scan.from {
                Key::History(..) => IndexedField::EventHistory(scan.stream, *scan.fields.first()?),
                _ => IndexedField::Event(scan.stream, *scan.fields.first()?),
            };
            vec![(field, of_texts(scan.keys.keys().filter_map(|key| key.first())))]
        }
        Search::MissingValues(scan) => {
            let values = scan.values.iter();
            let terms = values.map(|(it, texts)| Some((indexed(scan, it)?, of_texts(texts))));
            terms.collect::<Option<_>>()?
        }
        Search::LoggedValues { features, values, .. } => {
            let fields = features.iter().map(column).chain([IndexedField::LoggedKeys]);
            fields.map(|field| (field, of_texts(values))).collect()
        }
        Search::LoggedEventIds {
            stream, names, ids, ..
        } => {
            let in_column = of_texts(ids.iter().filter_map(|id| id.first()));
            let recorded = of_digests(&super::event_digests(stream, ids));
            let in_keys = &in_column | &recorded;
            vec![
                (IndexedField::LoggedKeys, in_keys),
                (column(names.first()?), in_column),
            ]
        }
        Search::LoggedCopies { copies, .. } => copies
            .iter()
            .map(|(name, texts)| (column(name), of_texts(texts)))
            .collect(),
        Search::Outcomes { ids, .. } => vec![(IndexedField::Outcomes, of_texts(ids))],
        Search::Receipts { digests, .. } | Search::ReceiptCopies { digests, .. } => {
            vec![(IndexedField::Receipts, of_digests(digests))]
        }
        Search::SuppressionChanges { after, until, .. } => {
            let minutes =
                std::iter::successors(Some(after.floor_to(MINUTE)), |it| Some(it.plus_micros(MINUTE)));
            let minutes = minutes.take_while(|it| it <= until);
            vec![(
                IndexedField::SuppressionChanges,
                minutes.map(Term::of_minute).collect(),
            )]
        }
        Search::Count(search) => return terms_of(search),
        // Dead letters are limited in number, and the list's hashes match no term.
        Search::Rows { .. }
        | Search::DeadLetters { .. }
        | Search::RawEvents { .. }
        | Search::UnmatchedLetters { .. }
        | Search::EventLetters { .. }
        | Search::Suppressed(_)
        | Search::Predictions { .. }
        | Search::LoggedEvents { .. }
        | Search::Indexed(_) => return None,
    };
    Some(terms)
}

impl StateReader for Reader<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.view.get(key)
    }

    fn get_many(&self, keys: &[Key]) -> Result<Vec<Option<Record>>, Fault> {
        self.view.get_many(keys)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        let counting = &mut |key, record| {
            let flow = visit(key, record);
            // The record that ends a range is another's.
            self.scanned
                .set(self.scanned.get() + u64::from(flow.is_continue()));
            flow
        };
        match &self.terms {
            Some(terms) => Ok(self.view.scan_indexed(terms, from, counting)?),
            None => self.view.scan(from, counting),
        }
    }
}
