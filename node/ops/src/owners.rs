//! Lists pipelines, backup schedules, sources, unfinished jobs and deployments with their owners, and transfers them.

mod cache;
mod findings;
mod succession;
mod transfer;
mod work;

use std::time::Duration;

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::jobs::pipeline::Pipeline;
use futures::future::{BoxFuture, join_all};
use tokio::time::{Instant, timeout_at};

pub(crate) use self::cache::StatusCache;
pub use self::findings::findings;
pub use self::succession::Succession;
pub use self::transfer::transfer;
pub(crate) use self::work::Work;

/// How long a report waits for a group. Unavailable groups have their own findings and alerts, and must not delay them.
const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// The result of checking an object's owner.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum OwnerStatus {
    Active,
    Ownerless,
    /// The owner has lost access, for this reason.
    Denied(String),
    /// It fails for this reason under any owner.
    Blocked(String),
    /// A group that the check needs is unavailable.
    Unknown,
}

/// The objects that the caller may describe and that match a request, by kind and name.
pub fn list<'a>(
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
    request: v1::ListOwnersRequest,
) -> BoxFuture<'a, Result<Vec<v1::OwnedObject>, Failure>> {
    Box::pin(async move {
        let filter = OwnerFilter::new("owner", &request.owner, request.ownerless)?;
        let mut all = Work::all(context, caller).await?;
        all.retain(|work| {
            filter.matches(work)
                && work.is_visible(visibility)
                && (request.all_projects || work.is_in_scope(visibility))
        });
        Ok(describe_all(context, caller, visibility, &all).await)
    })
}

/// The owners of these pipelines, in the same order.
pub fn of_pipelines<'a>(
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
    pipelines: &'a [Pipeline],
) -> BoxFuture<'a, Vec<v1::OwnedObject>> {
    let all: Vec<Work> = pipelines
        .iter()
        .cloned()
        .map(Box::new)
        .map(Work::Pipeline)
        .collect();
    Box::pin(async move { describe_all(context, caller, visibility, &all).await })
}

/// Adds the objects without an owner to an upgrade status.
pub fn add_ownerless<'a>(
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
    status: &'a mut v1::Upgrade,
) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let (mut all, is_complete) = survey(context, caller, Consistency::Linearizable).await;
        all.retain(|work| work.owner().is_none() && work.is_visible(visibility));
        status.ownerless = all
            .iter()
            .map(|work| work.describe(&OwnerStatus::Ownerless))
            .collect();
        status.ownerless_incomplete = !is_complete;
    })
}

/// The objects of the groups that respond in time, and whether all do.
pub(crate) async fn survey(
    context: &Context,
    caller: &Caller,
    consistency: Consistency,
) -> (Vec<Work>, bool) {
    let caller = caller.clone().with_deadline(Instant::now() + REPORT_TIMEOUT);
    let (all, failure) = Work::read(context, &caller, consistency).await;
    (all, failure.is_none())
}

/// The status of each object, in the same order.
async fn statuses(context: &Context, caller: &Caller, all: &[Work]) -> Vec<OwnerStatus> {
    let mut checks = Vec::with_capacity(all.len());
    for work in all {
        checks.push(status(context, caller, work));
    }
    join_all(checks).await
}

/// Selects objects by their owner.
#[derive(Clone, Copy, PartialEq, Eq)]
enum OwnerFilter<'a> {
    Any,
    Ownerless,
    Named(&'a str),
}

/// An owner as a request names it.
enum OwnerName<'a> {
    Token(&'a str),
    User(&'a str),
}

impl<'a> OwnerFilter<'a> {
    fn new(field: &str, owner: &'a str, is_ownerless: bool) -> Result<Self, Failure> {
        match (owner, is_ownerless) {
            ("", false) => Ok(Self::Any),
            ("", true) => Ok(Self::Ownerless),
            (_, false) => OwnerName::parse(field, owner).map(|_| Self::Named(owner)),
            (_, true) => Err(Failure::invalid(field, "it cannot be combined with `ownerless`")),
        }
    }

    fn matches(self, work: &Work) -> bool {
        match self {
            Self::Any => true,
            Self::Ownerless => work.owner().is_none(),
            Self::Named(name) => work.owner_name() == name,
        }
    }
}

impl<'a> OwnerName<'a> {
    fn parse(field: &str, text: &'a str) -> Result<Self, Failure> {
        match text.split_once(':').filter(|(_, name)| !name.is_empty()) {
            Some(("token", name)) => Ok(Self::Token(name)),
            Some(("user", name)) => Ok(Self::User(name)),
            _ => {
                let text = covey_state::machine::validation::abbreviate(text);
                Err(Failure::invalid(
                    field,
                    format!("`{text}` must be `token:NAME` or `user:NAME`"),
                ))
            }
        }
    }
}

async fn status(context: &Context, caller: &Caller, work: &Work) -> OwnerStatus {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    if work.owner().is_some() {
        match timeout_at(deadline, work.check(context, caller)).await {
            Ok(Ok(())) => {}
            Ok(Err(Failure::Denied { reason })) => return OwnerStatus::Denied(reason),
            Ok(Err(_)) | Err(_) => return OwnerStatus::Unknown,
        }
    }
    match timeout_at(deadline, work.check_serving(context, caller)).await {
        Ok(Err(Failure::Denied { reason })) => OwnerStatus::Blocked(reason),
        Ok(Ok(())) if work.owner().is_none() => OwnerStatus::Ownerless,
        Ok(Ok(())) => OwnerStatus::Active,
        Ok(Err(_)) | Err(_) => OwnerStatus::Unknown,
    }
}

async fn describe_all(
    context: &Context,
    caller: &Caller,
    visibility: &Visibility,
    all: &[Work],
) -> Vec<v1::OwnedObject> {
    let found = statuses(context, caller, all).await;
    let described = all.iter().zip(&found).map(|(work, status)| {
        let mut object = work.describe(status);
        object.reason = visibility.conceal(&object.reason);
        object
    });
    described.collect()
}
