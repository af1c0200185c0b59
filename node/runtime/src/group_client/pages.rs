//! Paginated reads of any number of records from one group.

use covey_cluster::Consistency;
use covey_state::{GroupId, Key, Record};

use super::GroupClient;
use super::read::RangePredicate;
use crate::caller::Caller;
use crate::error::Failure;

/// The number of records in a page.
const PAGE_RECORDS: usize = 1_000;

/// Records of one group in key order. Each page is read on demand, with at least the given consistency.
pub struct Pages<'a> {
    pub(super) groups: &'a GroupClient,
    pub(super) caller: &'a Caller,
    pub(super) group: GroupId,
    pub(super) in_range: RangePredicate,
    pub(super) consistency: Consistency,
    /// Where the next page begins; `None` after the last one.
    pub(super) from: Option<Key>,
    /// Whether the next page begins with the last record of the one before it.
    pub(super) has_started: bool,
}

impl Pages<'_> {
    /// The next page; `None` if there are no more records.
    pub async fn next(&mut self) -> Result<Option<Vec<(Key, Record)>>, Failure> {
        self.next_as(self.caller).await
    }

    /// The next page, read with the deadline of `caller`.
    pub async fn next_as(&mut self, caller: &Caller) -> Result<Option<Vec<(Key, Record)>>, Failure> {
        let Some(from) = self.from.take() else {
            return Ok(None);
        };
        let scan = self.groups.scan(
            caller,
            self.group,
            from.clone(),
            self.in_range,
            PAGE_RECORDS,
            self.consistency,
        );
        let mut page = scan.await?;
        if page.len() == PAGE_RECORDS {
            self.from = page.last().map(|(last, _)| last.clone());
        }
        // That record may have been deleted meanwhile.
        if self.has_started && page.first().is_some_and(|(first, _)| *first == from) {
            page.remove(0);
        }
        self.has_started = true;
        Ok(Some(page))
    }
}
