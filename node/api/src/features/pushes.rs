//! Wire conversions for push requests and responses.

use std::collections::BTreeSet;

use covey_features::push::{
    ClientPush, Conversion, Copies, PushId, PushSummary, WriteMode, timed_rows, warning_code,
    with_created_times,
};
use covey_http::admission::{ErrorFilter, Guard};
use covey_http::arrow_table::Unpacked;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, format_timestamps};
use covey_runtime::rows::TableRows;
use covey_state::access::project::{DEFAULT_PROJECT, project_of};
use covey_state::producer::{PROJECT_PREFIX, SOURCE_PREFIX, is_upload};
use covey_state::rows::marks::{Deferral, Upload};
use covey_state::{ClusterFeature, ViewId};
use tonic::{Code, Extensions, Status};

/// The error for a push stream that is interrupted or runs out of memory. Earlier batches have been applied, so the caller must
/// retry the rest, unless access was denied or the batch can never fit.
pub(crate) fn broken_stream(status: Status) -> Failure {
    let reason = status.message().to_owned();
    match status.code() {
        Code::PermissionDenied => return Failure::Denied { reason },
        Code::Unauthenticated => return Failure::Unauthenticated { reason },
        // The gRPC decoder's message size limit.
        Code::OutOfRange => {
            let what = "send smaller batches: this batch's size in bytes".to_owned();
            let limit = super::REQUEST_BYTES_MAX as u64;
            return Failure::Rejected(covey_state::Rejection::Limit { what, limit });
        }
        // The batch exceeds the caller's memory share, or cannot be decompressed within the limit.
        Code::InvalidArgument => return Failure::invalid("rows", format!("{reason}; send smaller batches")),
        _ => {}
    }
    Failure::Unavailable {
        what: "the rest of the stream".to_owned(),
        source: Some(status.into()),
    }
}

/// Converts a push request, whose rows are `converted` if they were Arrow. `fallback` is the id to use if it has none.
pub(crate) fn parse_push(
    request: v1::PushRequest,
    converted: Option<Unpacked>,
    caller: &Caller,
    fallback: u128,
) -> Result<ClientPush, Failure> {
    let v1::PushRequest {
        view,
        rows,
        producer,
        sequence,
        request_id,
        copies,
        load,
        view_copies,
        bulk,
        partial,
        explicit_created_times,
        upload_id,
        restores_events,
        deferred_token,
        merge,
        restores_deleted,
    } = request;
    let may_have_nulls = explicit_created_times || converted.is_some();
    let (rows, conversion) = match converted {
        Some(it) => {
            let conversion = Conversion {
                bad_cells: it.bad_cells,
                notes: it.notes,
            };
            (it.rows, conversion)
        }
        None => (
            TableRows::from_wire_lenient("rows", rows.unwrap_or_default())?,
            Conversion::default(),
        ),
    };
    let timed = timed_rows(|name| if explicit_created_times { rows.column(name) } else { None });
    let rows = if may_have_nulls { with_created_times(rows)? } else { rows };
    let id = match (producer.is_empty(), request_id.is_empty()) {
        (false, _) if producer.starts_with(SOURCE_PREFIX) || producer.starts_with(PROJECT_PREFIX) => {
            let reason =
                format!("names that begin with `{SOURCE_PREFIX}` or `{PROJECT_PREFIX}` are reserved");
            return Err(Failure::invalid("producer", reason));
        }
        (false, _) if load > 0 && !is_upload(&producer) => {
            let reason = format!(
                "`{producer}` cannot be combined with a load, whose rows might be deduplicated against an earlier load"
            );
            return Err(Failure::invalid("producer", reason));
        }
        (false, _) => match project_of(&view) {
            DEFAULT_PROJECT => PushId::Producer(producer, sequence),
            project => PushId::Producer(format!("{PROJECT_PREFIX}{project}:{producer}"), sequence),
        },
        (true, true) => PushId::Unique(fallback),
        (true, false) => {
            let bytes: [u8; 16] = request_id.as_ref().try_into().map_err(|_| {
                Failure::invalid(
                    "request_id",
                    format!("{} bytes; it must have 16 or none", request_id.len()),
                )
            })?;
            PushId::Unique(caller.isolated_id(u128::from_be_bytes(bytes)))
        }
    };
    Ok(ClientPush {
        id,
        destination: view,
        rows,
        mode: with_merge(write_mode(load, partial)?, merge, restores_deleted)?,
        masked: BTreeSet::new(),
        copies: copy_numbers(copies, view_copies),
        bulk,
        timed,
        upload: upload(upload_id, restores_events, deferred_token)?,
        conversion,
    })
}

fn write_mode(load: u32, partial: bool) -> Result<WriteMode, Failure> {
    match (load, partial) {
        (0, false) => Ok(WriteMode::Complete),
        (0, true) => Ok(WriteMode::Partial),
        (load, false) => Ok(WriteMode::Load(ViewId::new(load))),
        (_, true) => {
            let reason =
                "a replacement has no earlier values to keep; replace first, then push the partial rows";
            Err(Failure::invalid("partial", reason))
        }
    }
}

fn with_merge(mode: WriteMode, merge: bool, restores_deleted: bool) -> Result<WriteMode, Failure> {
    match (mode, merge, restores_deleted) {
        (_, false, false) => Ok(mode),
        (_, false, true) => Err(Failure::invalid("restores_deleted", "it needs `merge`")),
        (WriteMode::Complete, true, false) => Ok(WriteMode::Merge),
        (WriteMode::Complete, true, true) => Ok(WriteMode::MergeRestoring),
        (_, true, _) => Err(Failure::invalid(
            "merge",
            "it cannot be combined with `load` or `partial`",
        )),
    }
}

/// Lists the columns of a merge that are masked for the caller.
pub(crate) fn with_masked(mut push: ClientPush, extensions: &Extensions) -> ClientPush {
    if push.mode.writer().merges() {
        let pii_policy = Guard::pii_policy(extensions);
        let names = push.rows.names().iter();
        let masked = names.filter(|name| pii_policy.would_hide_in_view(&push.destination, name));
        push.masked = masked.cloned().collect();
    }
    push
}

/// A client may send both kinds of numbers to a stream, which uses only those of its views.
fn copy_numbers(copies: Vec<u32>, view_copies: Vec<v1::ViewCopies>) -> Copies {
    if !view_copies.is_empty() {
        Copies::ByView(view_copies.into_iter().map(|it| (it.view, it.copies)).collect())
    } else if !copies.is_empty() {
        Copies::Rows(copies)
    } else {
        Copies::Unnumbered
    }
}

fn upload(id: u64, is_restore: bool, token: u64) -> Result<Option<Upload>, Failure> {
    let deferral = (token > 0).then_some(Deferral::Conclude(token));
    if id == 0 && deferral.is_some() {
        return Err(Failure::invalid(
            "deferred_token",
            "it needs the `upload_id` of its upload",
        ));
    }
    Ok((id > 0).then_some(Upload {
        id,
        is_restore,
        deferral,
    }))
}

pub(crate) fn push_reply(ctx: &Context, mut outcome: PushSummary, extensions: &Extensions) -> v1::PushReply {
    ErrorFilter::apply_to_all(extensions, outcome.rejected.iter_mut().map(|(_, reason)| reason));
    let suppressed = outcome.suppressed();
    let corrected = outcome.corrected();
    let version = ctx.control.current().version();
    let rejected = outcome.rejected.into_iter().map(|(row, reason)| v1::RefusedRow {
        row,
        reason: format_timestamps(&reason),
    });
    let warnings = outcome
        .warnings
        .into_iter()
        .map(|(message, rows)| v1::RowWarning {
            code: warning_code(&message).to_owned(),
            message,
            rows: rows.count,
            first_row: rows.first,
        });
    let positions = outcome.positions.into_iter();
    let views = outcome.views.into_iter().map(|(view, counts)| v1::PushedView {
        view,
        accepted: counts.accepted,
        present: counts.present,
        refused: counts.rejected,
        skipped: counts.skipped,
    });
    v1::PushReply {
        accepted: outcome.accepted,
        present: outcome.present,
        suppressed,
        compared: outcome.compared,
        corrected,
        supports_merge: version.supports(ClusterFeature::EventRules),
        supports_bulk: outcome.supports_bulk,
        supports_partial: outcome.supports_partial,
        supports_created_times: outcome.supports_created_times,
        deferred: outcome.conclusions.pop().map(|conclusion| v1::DeferredDeletions {
            token: conclusion.token,
            rows: Some(conclusion.push.rows.into_wire()),
        }),
        refused: rejected.collect(),
        warnings: warnings.collect(),
        views: views.collect(),
        positions: positions
            .map(|(group, index)| v1::LogPosition {
                cluster: ctx.groups.cluster_tag(),
                group: group.get(),
                index,
            })
            .collect(),
    }
}
