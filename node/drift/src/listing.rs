//! Reads stored drift reports and alerts, by time range and segment.

use std::ops::ControlFlow;

use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::group_client::same_named;
use covey_state::monitoring::monitor::DriftReport;
use covey_state::registry::VersionId;
use covey_state::time_span::format_timestamp;
use covey_state::{Key, Record, Timestamp};

use super::window_micros_of;

/// The size of the first page of a scan. Windows can be large, and most scans need only a few.
const PAGE_MIN: usize = 4;
/// The size up to which later pages grow.
const PAGE_MAX: usize = 64;
/// The factor by which the search for the newest records widens.
const WIDENING: i64 = 8;

/// A record with the deployment, window start and version of its key.
type Entry = (String, Timestamp, VersionId, Record);

/// Which records to list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Reports,
    Alerts,
}

/// The selected reports of a deployment's windows, or of one segment, oldest first.
pub async fn reports(
    context: &Context,
    caller: &Caller,
    request: &v1::ListDriftRequest,
) -> Result<Vec<v1::DriftReport>, Failure> {
    listed_reports(context, caller, request, &|_| true).await
}

/// Like [`reports`], only of the deployments that are listed.
pub async fn listed_reports(
    context: &Context,
    caller: &Caller,
    request: &v1::ListDriftRequest,
    is_listed: &(dyn Fn(&str) -> bool + Sync),
) -> Result<Vec<v1::DriftReport>, Failure> {
    let found = select(context, caller, request, Kind::Reports).await?.into_iter();
    let report = |(deployment, start, version, record): Entry| match record {
        Record::DriftReport(report) if is_listed(&deployment) => Some(v1::DriftReport {
            segment: request.segment.clone(),
            ..v1::DriftReport::from((version, start, report))
        }),
        _ => None,
    };
    Ok(found.filter_map(report).collect())
}

/// The selected alerts of a deployment, oldest window first.
pub async fn alerts(
    context: &Context,
    caller: &Caller,
    request: &v1::ListDriftRequest,
) -> Result<Vec<v1::Alert>, Failure> {
    let found = select(context, caller, request, Kind::Alerts).await?.into_iter();
    let alert = |(deployment, _, _, record): Entry| match record {
        Record::Alert(alert) => Some(v1::Alert {
            deployment,
            ..v1::Alert::from(alert)
        }),
        _ => None,
    };
    Ok(found.filter_map(alert).collect())
}

/// Like [`reports`], as they are stored.
pub(super) async fn stored_reports(
    context: &Context,
    caller: &Caller,
    request: &v1::ListDriftRequest,
) -> Result<Vec<(VersionId, Timestamp, DriftReport)>, Failure> {
    let found = select(context, caller, request, Kind::Reports).await?.into_iter();
    let report = |(_, start, version, record): Entry| match record {
        Record::DriftReport(report) => Some((version, start, report)),
        _ => None,
    };
    Ok(found.filter_map(report).collect())
}

/// Visits the records of one kind and deployment from a key on, until `each` breaks.
pub(super) async fn visit(
    context: &Context,
    caller: &Caller,
    mut from: Key,
    consistency: Consistency,
    mut each: impl FnMut(Key, Record) -> ControlFlow<()> + Send,
) -> Result<(), Failure> {
    let groups = &context.groups;
    let group = groups.group_of_name(from.name().map_or("", String::as_str));
    let mut size = PAGE_MIN;
    let mut repeated = None;
    loop {
        let page = groups
            .scan(caller, group, from, same_named, size, consistency)
            .await?;
        let last = if page.len() == size { page.last().map(|(key, _)| key.clone()) } else { None };
        for (key, record) in page {
            if repeated.as_ref() != Some(&key) && each(key, record).is_break() {
                return Ok(());
            }
        }
        let Some(last) = last else { return Ok(()) };
        repeated = Some(last.clone());
        from = last;
        size = PAGE_MAX.min(2 * size);
    }
}

/// The records that a request selects. Keys cannot be read backwards, so a limit is met by reading ever longer ranges.
async fn select(
    context: &Context,
    caller: &Caller,
    request: &v1::ListDriftRequest,
    kind: Kind,
) -> Result<Vec<Entry>, Failure> {
    check_request(request)?;
    let name = &request.deployment;
    let limit = request.limit as usize;
    let oldest = request.from_micros.map_or(Timestamp::MIN, Timestamp::from_micros);
    if limit == 0 {
        return read(context, caller, request, kind, oldest).await;
    }
    let group = context.groups.group_of_name(name);
    let key = Key::DriftSummary(name.clone());
    let book = context
        .groups
        .get(caller, group, key, Consistency::Linearizable)
        .await?;
    let Some(Record::DriftSummary(book)) = book else {
        return Ok(Vec::new());
    };
    let newest = book.newest.min(
        request
            .until_micros
            .map_or(Timestamp::MAX, Timestamp::from_micros),
    );
    let window_micros = window_micros_of(&context.control.current(), name);
    let mut span = window_micros.checked_mul(i64::from(request.limit));
    loop {
        let from = span.map_or(oldest, |span| newest.plus_micros(-span).max(oldest));
        let mut found = read(context, caller, request, kind, from).await?;
        if found.len() >= limit || from == oldest {
            return Ok(found.split_off(found.len().saturating_sub(limit)));
        }
        span = span.and_then(|span| span.checked_mul(WIDENING));
    }
}

/// The records that match a request, without its limit, from the window at `from` on.
async fn read(
    context: &Context,
    caller: &Caller,
    request: &v1::ListDriftRequest,
    kind: Kind,
    from: Timestamp,
) -> Result<Vec<Entry>, Failure> {
    let name = request.deployment.clone();
    let segment = &request.segment;
    let first = match kind {
        Kind::Reports if segment.is_empty() => Key::DriftReport(name, from, VersionId::default()),
        Kind::Reports => Key::DriftSegment(name, segment.clone(), from, VersionId::default()),
        Kind::Alerts => Key::Alert(name, from, VersionId::default()),
    };
    let until = request.until_micros.map(Timestamp::from_micros);
    let mut found = Vec::new();
    let mut add = |key: Key, record: Record| {
        let (name, start, version) = match key {
            Key::DriftReport(name, start, version) | Key::Alert(name, start, version) => {
                (name, start, version)
            }
            Key::DriftSegment(name, stored, start, version) if stored == *segment => (name, start, version),
            _ => return ControlFlow::Break(()),
        };
        if until.is_some_and(|until| start >= until) {
            return ControlFlow::Break(());
        }
        let is_selected = match &record {
            Record::Alert(alert) => segment.is_empty() || alert.segments.iter().any(|(it, _)| it == segment),
            _ => true,
        };
        if is_selected {
            found.push((name, start, version, record));
        }
        ControlFlow::Continue(())
    };
    if request.deployment.is_empty() {
        for (key, record) in context.groups.list(caller, first).await? {
            // Such a request has no filters, so nothing ends the list.
            let _ = add(key, record);
        }
    } else {
        visit(context, caller, first, Consistency::Linearizable, add).await?;
    }
    Ok(found)
}

fn check_request(request: &v1::ListDriftRequest) -> Result<(), Failure> {
    let has_range = request.from_micros.is_some() || request.until_micros.is_some();
    if request.deployment.is_empty() && (has_range || request.limit > 0 || !request.segment.is_empty()) {
        return Err(Failure::invalid(
            "deployment",
            "a time range, limit or segment needs a deployment",
        ));
    }
    if let (Some(from), Some(until)) = (request.from_micros, request.until_micros)
        && from >= until
    {
        return Err(Failure::invalid(
            "until",
            format!(
                "{} is not after the start, {}",
                format_timestamp(until),
                format_timestamp(from)
            ),
        ));
    }
    let segment = &request.segment;
    if !segment.is_empty() && !segment.contains('=') {
        let reason = format!("`{segment}` is not of the form COLUMN=VALUE, such as `country=DE`");
        return Err(Failure::invalid("segment", reason));
    }
    Ok(())
}
