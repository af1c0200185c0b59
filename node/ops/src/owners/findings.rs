//! The findings of `covey doctor` about objects whose owner is missing, has lost access or is about to expire.

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_files::format_timestamp;
use covey_proto::v1::{Finding, Severity};
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::control::SHARE_REVOKED;
use covey_runtime::owners::TRANSFER_HINT;
use covey_state::time_span::DAY;
use covey_state::{ClusterFeature, Timestamp};
use futures::future::BoxFuture;

use super::{OwnerStatus, Work, statuses, survey};

/// How long before an owner's token expires that is reported, in microseconds.
const EXPIRY_NOTICE_MICROS: i64 = 14 * DAY;

/// The findings about the objects that the request lists. There are none without authentication.
pub fn findings<'a>(
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
) -> BoxFuture<'a, Vec<Finding>> {
    Box::pin(async move {
        if !context.control.current().access.settings.authentication {
            return Vec::new();
        }
        let (mut all, _) = survey(context, caller, Consistency::Linearizable).await;
        all.retain(|work| work.is_visible(visibility) && work.is_in_scope(visibility));
        let found = statuses(context, caller, &all).await;
        let checked = all.iter().zip(found);
        checked
            .filter_map(|(work, status)| finding(context, visibility, work, status))
            .collect()
    })
}

fn finding(context: &Context, visibility: &Visibility, work: &Work, status: OwnerStatus) -> Option<Finding> {
    let owner = work.owner_name();
    let transfer = |selection: &str| {
        let is_finalized = context
            .control
            .current()
            .version()
            .supports(ClusterFeature::Owners);
        let first = if is_finalized { "" } else { "`covey upgrade finalize`, then " };
        format!("run {first}`covey owner transfer {selection} --to token:NAME`")
    };
    let (severity, what, next) = match status {
        OwnerStatus::Unknown => return None,
        // Serving has its own finding.
        OwnerStatus::Blocked(_) if matches!(work, Work::Deployment(_)) => return None,
        OwnerStatus::Blocked(reason) => (
            Severity::Warning,
            format!("it is blocked: {}", visibility.conceal(&reason)),
            "restore the share or grant that its deployment needs".to_owned(),
        ),
        OwnerStatus::Denied(reason) if reason.contains(SHARE_REVOKED) => (
            Severity::Warning,
            format!("it is {}: {}", work.denied_state(), visibility.conceal(&reason)),
            "have the view shared again, or remove the dependency".to_owned(),
        ),
        OwnerStatus::Ownerless => (
            Severity::Notice,
            "it has no owner, so it runs without permission checks".to_owned(),
            transfer("--ownerless"),
        ),
        OwnerStatus::Denied(reason) => (
            Severity::Warning,
            format!(
                "it is {}: {}",
                work.denied_state(),
                visibility.conceal(reason.trim_end_matches(TRANSFER_HINT))
            ),
            format!(
                "restore the owner's access, or {}",
                transfer(&format!("--from {owner}"))
            ),
        ),
        OwnerStatus::Active => (
            Severity::Notice,
            format!(
                "its owner `{owner}` expires at {}",
                format_timestamp(imminent_expiry(context, work)?.micros())
            ),
            transfer(&format!("--from {owner}")),
        ),
    };
    Some(Finding {
        severity: severity.into(),
        topic: "owners".to_owned(),
        subject: work.subject(),
        what,
        next,
    })
}

/// When the token that owns a long-lived object expires, if that is soon.
fn imminent_expiry(context: &Context, work: &Work) -> Option<Timestamp> {
    let catalog = context.control.current();
    let now = context.clock.now();
    let token = catalog.access.token_of(work.owner()?)?;
    let at = token.spec.expires_at;
    let is_soon = token.revoked_at.is_none() && now < at && at < now.plus_micros(EXPIRY_NOTICE_MICROS);
    (is_soon && !matches!(work, Work::Job(_))).then_some(at)
}
