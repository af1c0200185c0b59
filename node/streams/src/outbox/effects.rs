//! The I/O of the outbox: each [`Effect`], and the complete drain that an erasure needs.

use std::collections::BTreeSet;

use covey_state::machine::clock::GroupClock;
use covey_state::rows::derivation::{LogTime, OutboxEntry, StreamCommand};
use covey_state::{Key, Record, ViewId};

use super::machine::Page;
use super::{Coverage, Effect, Input, OutboxId, PAGE_ENTRIES};
use crate::derive::{Work, derive};
use crate::groups::propose;
use crate::{Error, Groups, Scan};

/// Derives and acknowledges all entries that an outbox has now, including recent and claimed ones. It can run on any node.
pub async fn drain(groups: &dyn Groups, outbox: OutboxId) -> Result<(), Error> {
    let clock = groups.renewed().get(outbox.group, Key::Clock).await?;
    let clock = clock.and_then(|it| GroupClock::try_from(it).ok());
    let until = clock.map(|it| it.now).unwrap_or_default();
    let mut from = 0;
    loop {
        let groups = &*groups.renewed();
        let scan = entries_from(outbox.stream, from, PAGE_ENTRIES);
        let mut page = page_of(groups.scan(outbox.group, scan).await?);
        page.retain(|_, entry| entry.at <= until);
        let entries: BTreeSet<u64> = page.keys().copied().collect();
        let Some(last) = entries.last() else { return Ok(()) };
        from = last + 1;
        let coverage = Coverage {
            catalog: derive_page(groups, outbox.stream, page).await?,
            covers_dropped: true,
        };
        acknowledge(groups, outbox, entries, coverage).await?;
    }
}

/// Performs an effect, and returns its result if it has one.
pub(super) async fn perform(groups: &dyn Groups, effect: Effect) -> Option<Input> {
    match effect {
        Effect::List { outbox, from, limit } => {
            let scan = entries_from(outbox.stream, from, limit);
            let records = groups.scan_local(outbox.group, scan).await;
            Some(Input::Listed(outbox, records.map(page_of)))
        }
        Effect::Derive { outbox, entries } => {
            let result = derive_page(groups, outbox.stream, entries).await;
            Some(Input::Drained(outbox, result))
        }
        Effect::Acknowledge {
            outbox,
            entries,
            coverage,
        } => {
            let result = acknowledge(groups, outbox, entries.clone(), coverage).await;
            Some(Input::Acknowledged {
                outbox,
                entries,
                coverage,
                result,
            })
        }
        Effect::Claim { outbox, entries } => {
            let claim = StreamCommand::Claim(outbox.stream, entries);
            if let Err(error) = propose(groups, outbox.group, claim).await {
                tracing::debug!(group = %outbox.group, %error, "cannot claim outbox entries");
            }
            None
        }
    }
}

/// Returns the catalog whose views have the events of these entries.
async fn derive_page(groups: &dyn Groups, stream: ViewId, page: Page) -> Result<LogTime, Error> {
    let mut ids = BTreeSet::new();
    let mut dropped = Vec::new();
    for mut entry in page.into_values() {
        ids.extend(entry.events.drain(..));
        dropped.extend(entry.into_dropped());
    }
    // The group ignores an acknowledgment from a catalog that lacks a view.
    groups.sync_catalog().await?;
    let work = Work {
        stream,
        ids: &Vec::from_iter(ids),
        dropped: &dropped,
        views: None,
    };
    Ok(derive(groups, &work).await?.catalog)
}

async fn acknowledge(
    groups: &dyn Groups,
    outbox: OutboxId,
    entries: BTreeSet<u64>,
    coverage: Coverage,
) -> Result<(), Error> {
    let command = StreamCommand::Acknowledge {
        stream: outbox.stream,
        entries,
        catalog: coverage.catalog,
        covers_dropped: coverage.covers_dropped,
    };
    propose(groups, outbox.group, command).await.map(drop)
}

fn entries_from(stream: ViewId, from: u64, limit: usize) -> Scan {
    Scan {
        from: Key::Outbox(stream, from),
        in_range: same_stream,
        limit,
    }
}

fn same_stream(from: &Key, key: &Key) -> bool {
    matches!((from, key), (Key::Outbox(one, _), Key::Outbox(other, _)) if one == other)
}

fn page_of(records: Vec<(Key, Record)>) -> Page {
    let mut page = Page::new();
    for (key, record) in records {
        if let (Key::Outbox(_, index), Ok(entry)) = (key, OutboxEntry::try_from(record)) {
            page.insert(index, entry);
        }
    }
    page
}
