//! Resolves a deployment's target to a version number.

use std::time::Duration;

use covey_cluster::Consistency;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::registry::AliasMove;
use covey_state::serving::deployment::{Deployment, Target};
use covey_state::serving::ensemble::Member;
use covey_state::{Key, Record, Timestamp};
use tokio::time::Instant;

/// Time limit for resolving the target.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The version to which an alias points.
pub(super) struct TargetVersion {
    /// The number of the version to serve.
    pub(super) number: u64,
    /// The previous version of the alias.
    pub(super) previous: Option<u64>,
    /// A note shown in the replica status.
    pub(super) note: String,
    /// The alias record, if it alone determines the other fields.
    pub(super) alias: Option<AliasMove>,
}

/// The alias that a deployment follows, with the time of its latest known move.
#[derive(Debug, Default)]
pub(super) struct AliasTracker(Option<(Member, Timestamp)>);

impl AliasTracker {
    /// The version that a deployment should serve; `None` if the alias read was stale.
    pub(super) async fn resolve(
        &mut self,
        context: &Context,
        caller: &Caller,
        spec: &Deployment,
    ) -> Result<Option<TargetVersion>, Failure> {
        let alias = match &spec.target {
            Target::Alias(alias) => alias,
            Target::Version(number) => {
                return Ok(Some(TargetVersion {
                    number: *number,
                    previous: None,
                    note: String::new(),
                    alias: None,
                }));
            }
        };
        let (target, moved_at) = resolve_alias(context, caller, &spec.model, alias).await?;
        Ok(self.is_latest(spec.primary(), moved_at).then_some(target))
    }

    /// Whether this is the latest known move of the alias. A lagging replica reports earlier ones.
    fn is_latest(&mut self, alias: Member, moved_at: Timestamp) -> bool {
        let is_stale = |(tracked, at): &(Member, Timestamp)| *tracked == alias && moved_at < *at;
        if self.0.as_ref().is_some_and(is_stale) {
            return false;
        }
        self.0 = Some((alias, moved_at));
        true
    }
}

/// The caller for reading the registry. Without a quorum it reads local state, so that a restarted node serves.
pub(super) fn resolving_caller() -> Caller {
    let caller = Caller::internal("serving").allowing_stale();
    caller.with_deadline(Instant::now() + RESOLVE_TIMEOUT)
}

/// The version to which an alias points according to the nearest replica of its group, and the time of that move. For a deleted
/// alias, it is the last version.
async fn resolve_alias(
    context: &Context,
    caller: &Caller,
    model: &str,
    alias: &str,
) -> Result<(TargetVersion, Timestamp), Failure> {
    let group = context.groups.group_of_name(model);
    let key = Key::Alias(model.to_owned(), alias.to_owned());
    if let Some(Record::AliasMove(last)) = context.groups.get(caller, group, key, Consistency::Local).await?
        && let Some(number) = last.version
    {
        let moved_at = last.at;
        let target = TargetVersion {
            number,
            previous: last.previous,
            note: String::new(),
            alias: Some(last),
        };
        return Ok((target, moved_at));
    }
    let last = registry::alias_history(context, caller, model, alias)
        .await?
        .pop();
    let missing = || Failure::not_found("alias", format!("{model}@{alias}"));
    let last = last.ok_or_else(missing)?;
    let number = last.version.or(last.previous).ok_or_else(missing)?;
    let note = match last.version {
        // The replica that was read first is behind; the alias still exists.
        Some(_) => String::new(),
        None => format!("alias `{model}@{alias}` was deleted; still serving its last version, {number}"),
    };
    let target = TargetVersion {
        number,
        previous: None,
        note,
        alias: None,
    };
    Ok((target, last.at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stale_alias_move_is_never_followed() {
        let alias = |name: &str| Member {
            model: "delay".to_owned(),
            target: Target::Alias(name.to_owned()),
        };
        let at = Timestamp::from_micros;
        let mut tracker = AliasTracker::default();
        assert!(tracker.is_latest(alias("champion"), at(5)));
        assert!(!tracker.is_latest(alias("champion"), at(4)));
        assert!(tracker.is_latest(alias("champion"), at(5)));
        assert!(
            tracker.is_latest(alias("challenger"), at(1)),
            "a different alias is tracked separately"
        );
    }
}
