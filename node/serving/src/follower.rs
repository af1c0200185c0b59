//! An actor that follows the target version of a deployment: when the target changes, it loads the new version next to the old
//! one, and switches when it is ready.
//!
//! Invariants: while a version is loading, or if it fails to load, the previous one keeps serving, even after a restart. A
//! version that cannot serve is retried with backoff. If the alias is deleted, its last version keeps serving. The follower never
//! reverts to an earlier move of an alias, even if a lagging replica reports one.

use std::sync::Arc;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::deployment::{Deployment, Target};
use covey_state::ensemble::Member;
use covey_state::registry::VersionId;
use covey_state::{Key, Record, Timestamp};
use ractor::{Actor, ActorProcessingErr, ActorRef, cast};
use tokio::time::Instant;

use super::loaded;
use super::replica_table::ServedDeployment;

/// How often the log of the model's group is checked for new entries; without any, a check costs only one comparison.
const LOOK_EVERY: Duration = Duration::from_millis(50);
/// The target is resolved again after this time, even if this node has seen no new log entries.
const RESOLVE_WITHIN: Duration = Duration::from_millis(500);
/// The initial backoff after a version fails to load.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// The maximum backoff for a faulty version.
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(60);
/// Time limit for resolving the target.
const RESOLVE_LIMIT: Duration = Duration::from_secs(5);

/// The actor type.
pub(super) struct Follower;

/// The message that triggers a check of the target.
pub(super) struct Look;

/// The arguments of the actor.
pub(super) struct Start {
    pub(super) context: Context,
    pub(super) local: Arc<ServedDeployment>,
}

/// The state of the actor.
pub(super) struct Known {
    start: Start,
    /// The specification, the applied index and the time of the last successful check.
    settled: Option<(Deployment, Option<u64>, Instant)>,
    followed: Followed,
    not_before: Instant,
    /// The version that could not serve.
    refused: Option<Refused>,
    /// The previous version, which could not serve either.
    refused_before: Option<Refused>,
}

/// The alias that a deployment follows, with the time of its latest known move.
#[derive(Debug, Default)]
struct Followed(Option<(Member, Timestamp)>);

/// A faulty version, whose failure is unlikely to be transient.
struct Refused {
    id: VersionId,
    reason: String,
    pause: Duration,
    not_before: Instant,
}

impl Actor for Follower {
    type Msg = Look;
    type State = Known;
    type Arguments = Start;

    async fn pre_start(&self, myself: ActorRef<Look>, start: Start) -> Result<Known, ActorProcessingErr> {
        cast!(myself, Look)?;
        Ok(Known {
            start,
            settled: None,
            followed: Followed::default(),
            not_before: Instant::now(),
            refused: None,
            refused_before: None,
        })
    }

    async fn handle(
        &self,
        myself: ActorRef<Look>,
        _look: Look,
        known: &mut Known,
    ) -> Result<(), ActorProcessingErr> {
        known.look().await;
        // Schedules the next check only after this one, because checks that take longer than the interval would pile up.
        myself.send_after(LOOK_EVERY, || Look);
        Ok(())
    }
}

impl Followed {
    /// Whether this is the latest known move of the alias. A lagging replica reports earlier ones.
    fn is_latest(&mut self, alias: Member, moved_at: Timestamp) -> bool {
        let is_known = |(known, at): &(Member, Timestamp)| *known == alias && moved_at < *at;
        if self.0.as_ref().is_some_and(is_known) {
            return false;
        }
        self.0 = Some((alias, moved_at));
        true
    }
}

impl Refused {
    /// The failure reason, if `id` is this version and it is still in backoff.
    fn reason(&self, id: &VersionId) -> Option<String> {
        (self.id == *id && Instant::now() < self.not_before).then(|| self.reason.clone())
    }

    /// Records a failure, doubling the backoff if the same version failed last time.
    fn again(before: Option<Self>, id: VersionId, reason: String) -> Self {
        let same = before.filter(|before| before.id == id);
        let pause = same.map_or(RETRY_PAUSE, |before| RETRY_PAUSE_MAX.min(before.pause * 2));
        Self {
            id,
            reason,
            pause,
            not_before: Instant::now() + pause,
        }
    }
}

impl Known {
    async fn look(&mut self) {
        let now = Instant::now();
        let spec = self.start.local.spec();
        let groups = &self.start.context.groups;
        let applied = groups
            .applied(groups.group_of_name(&spec.model))
            .map(|applied| *applied.borrow());
        let settled = self.settled.as_ref().is_some_and(|(last, index, at)| {
            *last == spec && *index == applied && now < *at + RESOLVE_WITHIN
        });
        if settled || now < self.not_before {
            return;
        }
        match self.follow(&spec).await {
            Ok(()) => self.settled = Some((spec, applied, now)),
            Err(error) => {
                tracing::warn!(
                    deployment = spec.name,
                    error = chain(&error),
                    "version not loaded"
                );
                self.start.local.set_error(chain(&error));
                self.not_before = Instant::now() + RETRY_PAUSE;
            }
        }
    }

    async fn follow(&mut self, spec: &Deployment) -> Result<(), Failure> {
        let caller = Caller::internal("serving").by_deadline(Instant::now() + RESOLVE_LIMIT);
        let Some(wanted) = self.wanted(&caller, spec).await? else {
            return Ok(());
        };
        let local = Arc::clone(&self.start.local);
        let serving = local
            .loaded()
            .map(|loaded| (loaded.version.model.clone(), loaded.version.number));
        if serving == Some((spec.model.clone(), wanted.number)) {
            local.set_error(wanted.note);
            return Ok(());
        }
        let id = VersionId {
            model: spec.model.clone(),
            number: wanted.number,
        };
        if let Some(reason) = self.refused.as_ref().and_then(|refused| refused.reason(&id)) {
            if let (None, Some(before)) = (&serving, wanted.before) {
                self.fall_back(&caller, spec, before).await;
            }
            local.set_error(reason);
            return Ok(());
        }
        let loaded = self.load(&caller, spec, wanted.number).await;
        if let Err(failure @ (Failure::Internal { .. } | Failure::Invalid { .. } | Failure::Rejected(_))) =
            &loaded
        {
            self.refused = Some(Refused::again(self.refused.take(), id, chain(failure)));
        }
        match (loaded, wanted.before) {
            // The failure is permanent, and after a restart no other version is loaded, so load the previous one.
            (Err(failure), Some(before)) if serving.is_none() && !failure.may_pass() => {
                self.fall_back(&caller, spec, before).await;
                return Err(failure);
            }
            (loaded, _) => loaded?,
        }
        local.set_error(wanted.note);
        Ok(())
    }

    /// Loads the previous version as a fallback. If that fails too, the target version's error is still the one reported.
    async fn fall_back(&mut self, caller: &Caller, spec: &Deployment, number: u64) {
        let model = spec.model.clone();
        let id = VersionId { model, number };
        let refused = self.refused_before.take();
        if refused.as_ref().and_then(|refused| refused.reason(&id)).is_some() {
            self.refused_before = refused;
        } else if let Err(failure) = self.load(caller, spec, number).await {
            let error = chain(&failure);
            tracing::warn!(
                deployment = spec.name,
                error,
                "cannot load the previous version either"
            );
            let before = refused.filter(|_| !failure.may_pass());
            self.refused_before = Some(Refused::again(before, id, error));
        }
    }

    /// The version that a deployment should serve; `None` if the alias read was stale.
    async fn wanted(&mut self, caller: &Caller, spec: &Deployment) -> Result<Option<Wanted>, Failure> {
        let alias = match &spec.target {
            Target::Alias(alias) => alias,
            Target::Version(number) => {
                return Ok(Some(Wanted {
                    number: *number,
                    before: None,
                    note: String::new(),
                }));
            }
        };
        let (wanted, moved_at) = pointed_to(&self.start.context, caller, &spec.model, alias).await?;
        Ok(self.followed.is_latest(spec.own(), moved_at).then_some(wanted))
    }

    /// Whether the target reverted to the serving version while another one was loading.
    async fn has_gone_back(&mut self) -> bool {
        let (spec, serving) = (self.start.local.spec(), self.start.local.loaded());
        let caller = Caller::internal("serving").by_deadline(Instant::now() + RESOLVE_LIMIT);
        let wanted = self.wanted(&caller, &spec).await.ok().flatten();
        serving.zip(wanted).is_some_and(|(serving, wanted)| {
            let VersionId { model, number } = &serving.id;
            *model == spec.model && *number == wanted.number
        })
    }

    async fn load(&mut self, caller: &Caller, spec: &Deployment, number: u64) -> Result<(), Failure> {
        let version = registry::version(&self.start.context, caller, &spec.model, number).await?;
        let loaded = loaded::load(&self.start.context, version).await?;
        // Loading can be slow, and a version that was rolled back meanwhile must not be served.
        if self.has_gone_back().await {
            return Ok(());
        }
        let context = &self.start.context;
        tracing::info!(
            deployment = spec.name,
            model = spec.model,
            version = number,
            "version is ready"
        );
        let meter = context.metrics.inference.meter(&spec.name, number);
        self.start.local.switch(loaded, meter);
        Ok(())
    }
}

/// The version to which an alias points.
struct Wanted {
    /// The number of the version to serve.
    number: u64,
    /// The previous version of the alias.
    before: Option<u64>,
    /// A note shown in the replica status.
    note: String,
}

/// The version to which an alias points according to the nearest replica of its group, and the time of that move. For a deleted
/// alias, it is the last version.
async fn pointed_to(
    context: &Context,
    caller: &Caller,
    model: &str,
    alias: &str,
) -> Result<(Wanted, Timestamp), Failure> {
    let group = context.groups.group_of_name(model);
    let key = Key::Alias(model.to_owned(), alias.to_owned());
    if let Some(Record::AliasMove(last)) = context.groups.get(caller, group, key, Consistency::Local).await?
        && let Some(number) = last.version
    {
        let wanted = Wanted {
            number,
            before: last.previous,
            note: String::new(),
        };
        return Ok((wanted, last.at));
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
    let wanted = Wanted {
        number,
        before: None,
        note,
    };
    Ok((wanted, last.at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_earlier_move_of_an_alias_is_never_followed_even_if_the_deployment_has_changed_otherwise() {
        let alias = |name: &str| Member {
            model: "delay".to_owned(),
            target: Target::Alias(name.to_owned()),
        };
        let at = Timestamp::from_micros;
        let mut followed = Followed::default();
        assert!(followed.is_latest(alias("champion"), at(5)));
        assert!(!followed.is_latest(alias("champion"), at(4)));
        assert!(followed.is_latest(alias("champion"), at(5)));
        assert!(
            followed.is_latest(alias("challenger"), at(1)),
            "a different alias is tracked separately"
        );
    }
}
