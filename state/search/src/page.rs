//! Search pagination: run sort keys, and merging results from several groups.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use covey_state::id::{GroupId, Timestamp};
use covey_state::registry::tracking::MetricValue;

/// A run's sort value for one column. All values in a column are the same variant, or [`Rank::Last`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Rank {
    /// A number's bits, inverted for descending order.
    Number(u64),
    /// A string.
    Text(String),
    /// A string, in descending order.
    TextDown(Reverse<String>),
    /// No value, or NaN.
    Last,
}

impl Rank {
    pub(super) const fn of_number(value: MetricValue, descending: bool) -> Self {
        match (value, descending) {
            (MetricValue::NAN, _) => Self::Last,
            (value, false) => Self::Number(value.bits()),
            (value, true) => Self::Number(!value.bits()),
        }
    }

    /// The number with this rank; `None` for strings and missing values.
    pub(super) const fn number(&self, descending: bool) -> Option<MetricValue> {
        match self {
            Self::Number(bits) if descending => Some(MetricValue::from_bits(!*bits)),
            Self::Number(bits) => Some(MetricValue::from_bits(*bits)),
            Self::Text(_) | Self::TextDown(_) | Self::Last => None,
        }
    }
}

/// A run's complete sort key, which also serves as a pagination cursor.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RunSortKey {
    /// First by the requested columns.
    pub ranks: Vec<Rank>,
    /// Then the newest first.
    pub started: Reverse<Timestamp>,
    /// Then by id.
    pub run: String,
}

/// Merges one page from several groups. Each returns its first keys, and is queried again only if it may have more for this page.
#[derive(Debug)]
pub struct PageMerger {
    limit: usize,
    found: BTreeSet<RunSortKey>,
    /// The groups that may have more, each with its cursor.
    open: BTreeMap<GroupId, Option<RunSortKey>>,
}

impl PageMerger {
    /// Starts a page of `limit` runs after the cursor `after`.
    pub fn new(groups: impl IntoIterator<Item = GroupId>, after: Option<&RunSortKey>, limit: usize) -> Self {
        Self {
            limit,
            found: BTreeSet::new(),
            open: groups.into_iter().map(|group| (group, after.cloned())).collect(),
        }
    }

    /// The groups to query next, each with its cursor. Empty once the page is complete.
    pub fn pending_queries(&self) -> Vec<(GroupId, Option<RunSortKey>)> {
        let last = self
            .limit
            .checked_sub(1)
            .and_then(|last| self.found.iter().nth(last));
        let may_have = |after: &Option<RunSortKey>| {
            last.is_none_or(|last| after.as_ref().is_none_or(|after| after < last))
        };
        let open = self
            .open
            .iter()
            .filter(|(_, after)| self.limit > 0 && may_have(after));
        open.map(|(group, after)| (*group, after.clone())).collect()
    }

    /// Adds a group's response to a request for `requested` keys.
    pub fn add_response(&mut self, group: GroupId, keys: Vec<RunSortKey>, requested: usize) {
        match keys.last() {
            Some(last) if keys.len() >= requested => drop(self.open.insert(group, Some(last.clone()))),
            Some(_) | None => drop(self.open.remove(&group)),
        }
        self.found.extend(keys);
    }

    /// The page, and whether there may be more after it.
    pub fn finish(self) -> (Vec<RunSortKey>, bool) {
        let has_more = self.found.len() > self.limit || !self.open.is_empty();
        (self.found.into_iter().take(self.limit).collect(), has_more)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sort_key(number: usize) -> RunSortKey {
        RunSortKey {
            ranks: vec![Rank::Number(number as u64)],
            started: Reverse(Timestamp::from_micros(0)),
            run: format!("r{number}"),
        }
    }

    /// Merges a page of the numbers below `count`, sharded by `group_of`. Also returns how many keys were fetched.
    fn merge_page(count: usize, limit: usize, group_of: impl Fn(usize) -> u64) -> (Vec<RunSortKey>, usize) {
        let share = limit / 4 + 1;
        let mut merger = PageMerger::new((1..=4).map(GroupId::new), None, limit);
        let mut fetched = 0;
        loop {
            let pending = merger.pending_queries();
            if pending.is_empty() {
                return (merger.finish().0, fetched);
            }
            for (group, after) in pending {
                let own = (0..count).filter(|number| group_of(*number) == group.get());
                let own = own
                    .map(sort_key)
                    .filter(|place| after.as_ref().is_none_or(|after| place > after));
                let keys: Vec<RunSortKey> = own.take(share).collect();
                fetched += keys.len();
                merger.add_response(group, keys, share);
            }
        }
    }

    #[test]
    fn page_has_the_first_keys_for_any_sharding() {
        let first: Vec<RunSortKey> = (0..40).map(sort_key).collect();
        for group_of in [
            |number| 1 + number as u64 % 4,
            |number| 1 + u64::from(number > 30),
            |_| 3,
        ] {
            assert_eq!(merge_page(100, 40, group_of).0, first);
        }
    }

    #[test]
    fn evenly_sharded_groups_fetch_little_more_than_one_page() {
        let (_, fetched) = merge_page(10_000, 400, |number| 1 + number as u64 % 4);
        assert!(fetched <= 404, "{fetched} keys for a page of 400");
    }

    #[test]
    fn last_page_reports_no_more_results() {
        let mut merger = PageMerger::new([GroupId::new(1)], None, 2);
        merger.add_response(GroupId::new(1), vec![sort_key(1), sort_key(2)], 3);
        assert_eq!(merger.finish(), (vec![sort_key(1), sort_key(2)], false));
    }
}
