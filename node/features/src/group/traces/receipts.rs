//! Finds the results that are kept for retries.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use covey_proto::convert::table;
use covey_proto::v1;
use covey_state::governance::erasure::ERASURE_BATCH_MAX;
use covey_state::machine::output::CommandOutput;
use covey_state::serving::receipt::Receipt;
use covey_state::{Fault, Key, Record, RequestId, StateReader, Timestamp};

use super::{TraceMatches, value_texts};

/// The number of cached responses scanned per reply.
const RESPONSES_PER_PAGE: usize = 200_000;

/// A page of the receipts that satisfy a condition.
pub(super) fn find(
    group: &dyn StateReader,
    from: &(Timestamp, RequestId),
    is_match: impl Fn(&Receipt) -> bool,
) -> Result<TraceMatches, Fault> {
    let mut found: BTreeMap<String, BTreeSet<(Timestamp, u128)>> = BTreeMap::new();
    let mut next = None;
    let mut scanned = 0;
    let mut matched = 0;
    group.scan_borrowed(&Key::Response(from.0, from.1.clone()), &mut |key, record| {
        let (Key::Response(bucket, id), Record::CachedResponse(cached)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if scanned == RESPONSES_PER_PAGE || matched == ERASURE_BATCH_MAX {
            next = Some((*bucket, id.clone()));
            return ControlFlow::Break(());
        }
        scanned += 1;
        if let (RequestId::Unique(id, _), Ok(CommandOutput::Receipt(receipt))) = (id, &cached.outcome)
            && is_match(receipt)
        {
            let receipts = found.entry(receipt.deployment.clone()).or_default();
            receipts.insert((*bucket, *id));
            matched += 1;
        }
        ControlFlow::Continue(())
    })?;
    Ok(TraceMatches::Receipts { found, next })
}

/// Whether one of a result's outputs has one of these values. An unreadable result may.
pub(super) fn has_output(receipt: &Receipt, values: &BTreeSet<String>) -> bool {
    let Ok(result) = v1::PredictReply::decode_result(&receipt.result) else {
        return true;
    };
    let outputs = result.output_values.and_then(|it| it.table);
    let (_, columns) = table::from_wire_unchecked(outputs.unwrap_or_default());
    let mut texts = columns.iter().flatten().flat_map(value_texts);
    texts.any(|text| values.contains(&text))
}
