//! The most recent audit records across all groups.

use std::cmp::Reverse;

use covey_proto::convert::access::audit_record;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::{Key, Record};

use super::{AuditAccess, PAGE_SIZE, REPLY_CHANGES_BYTES, changes_bytes, groups, read_head, read_page};

/// The default and maximum number of records returned.
const LIMIT_DEFAULT: u32 = 100;
const LIMIT_MAX: u32 = 1_000;
/// How many of each group's latest records are searched for a caller that may read only some.
const SEARCHED_MAX: u64 = 10_000;

/// The latest records, newest first. Requests that are still being aggregated have no record yet.
pub async fn newest(
    context: &Context,
    caller: &Caller,
    access: &AuditAccess,
    limit: u32,
) -> Result<Vec<v1::AuditRecord>, Failure> {
    if limit > LIMIT_MAX {
        return Err(Failure::invalid(
            "limit",
            format!("{limit} is more than {LIMIT_MAX}; use `covey audit list` for all records"),
        ));
    }
    let limit = if limit == 0 { LIMIT_DEFAULT } else { limit };
    let mut newest = Vec::new();
    for group in groups(context) {
        let Some(book) = read_head(context, caller, group).await? else {
            continue;
        };
        let depth = if access.is_unlimited() { limit.into() } else { SEARCHED_MAX };
        let first = book.next.saturating_sub(depth).max(book.first);
        for from in (first..book.next).step_by(PAGE_SIZE) {
            for (key, record) in read_page(context, caller, group, Key::Audit(from)).await? {
                if let (Key::Audit(number), Record::Audit(sealed)) = (key, record)
                    && number < from + PAGE_SIZE as u64
                    && access.allows(&sealed.record)
                {
                    newest.push((group, number, *sealed));
                }
            }
            newest.sort_by_key(|(_, number, sealed)| Reverse((sealed.record.at, *number)));
            newest.truncate(limit as usize);
        }
    }
    let mut records = Vec::new();
    let mut bytes = 0;
    for (group, number, mut sealed) in newest {
        let is_omitted = bytes >= REPLY_CHANGES_BYTES && sealed.record.change.take().is_some();
        let mut record = audit_record(group, sealed.record, Some((number, sealed.seal)));
        record.changes_truncated |= is_omitted;
        bytes += changes_bytes(&record);
        records.push(record);
    }
    Ok(records)
}
