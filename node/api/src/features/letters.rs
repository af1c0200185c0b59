//! Converts and masks dead letters for `Features.ListDeadLetters`.

use covey_auth::PiiPolicy;
use covey_http::masking;
use covey_ingest::dead_letters::{self, DeadLetterRow};
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, format_timestamps};
use covey_runtime::rows::TableRows;
use covey_state::Value;
use covey_state::catalog::InstalledView;
use covey_state::rows::dead_letter::{LetterOrigin, RawContent};

/// Replaces a reason that may quote any part of the input.
const HIDDEN_REASON: &str = "the row cannot be read; the reason is hidden because it may have personal data";

/// The newest dead letters of a view, and its totals.
pub(super) async fn list(
    ctx: &Context,
    caller: &Caller,
    request: v1::ListDeadLettersRequest,
    pii_policy: &PiiPolicy,
) -> Result<v1::ListDeadLettersReply, Failure> {
    let catalog = ctx.control.current();
    let view = catalog.views.get(&request.view);
    let view = view.ok_or_else(|| ctx.control.missing("view", &request.view))?;
    let found = dead_letters::list(ctx, caller, &request.view, request.limit as usize).await?;
    let counts = dead_letters::counts(ctx, caller, view).await?.unwrap_or_default();
    let letters = found.into_iter().map(|letter| to_wire(letter, view, pii_policy));
    Ok(v1::ListDeadLettersReply {
        letters: letters.collect::<Result<_, _>>()?,
        stored: counts.stored,
        evicted: counts.evicted,
        expired: counts.expired,
    })
}

fn to_wire(
    mut letter: DeadLetterRow,
    view: &InstalledView,
    pii_policy: &PiiPolicy,
) -> Result<v1::DeadLetter, Failure> {
    let name = &view.definition.name;
    if let Some(origin) = &mut letter.origin
        && pii_policy.hides_raw_rows(name)
    {
        origin.raw = None;
        let has_pii = view.stored().columns.iter().any(|column| column.pii);
        if has_pii && letter.values.iter().all(Value::is_null) {
            HIDDEN_REASON.clone_into(&mut letter.reason);
        }
    }
    let values = letter.values.into_iter().map(|value| vec![value]).collect();
    let letter = v1::DeadLetter {
        reason: format_timestamps(&letter.reason),
        at_micros: letter.at.micros(),
        event_time_micros: letter.event_time.micros(),
        row: Some(TableRows::new("row", letter.names, values)?.into_wire()),
        origin: letter.origin.map(origin_to_wire),
    };
    Ok(masking::dead_letter(letter, name, pii_policy))
}

fn origin_to_wire(LetterOrigin { unit, position, raw }: LetterOrigin) -> v1::dead_letter::Origin {
    let raw_truncated = raw.as_ref().is_some_and(|raw| raw.is_truncated);
    let (key, value) = match raw.map(|raw| raw.content) {
        Some(RawContent::Message(message)) => (message.key, message.value),
        Some(RawContent::Row(text)) => (None, Some(text.into_bytes())),
        None => (None, None),
    };
    let origin = v1::dead_letter::Origin {
        source: unit.source,
        raw: value.unwrap_or_default().into(),
        raw_key: key.unwrap_or_default().into(),
        raw_truncated,
        ..Default::default()
    };
    match unit.file_version {
        Some(_) => v1::dead_letter::Origin {
            file: unit.name,
            line: position,
            ..origin
        },
        None => v1::dead_letter::Origin {
            partition: unit.name.parse().unwrap_or_default(),
            offset: position.cast_signed(),
            ..origin
        },
    }
}
