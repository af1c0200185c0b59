//! Checks the current permissions of the owner of a pipeline, backup schedule, source, job or deployment.
//!
//! No pause is stored: work is paused for as long as its check fails with [`Failure::Denied`].

use std::borrow::Cow;

use covey_state::access::{Action, Object, ObjectKind, Principal, TokenEndReason, WorkOwner};
use covey_state::catalog::stream;
use covey_state::jobs::pipeline::{Pipeline, Predict};
use covey_state::{ClusterFeature, Timestamp};

use crate::caller::Caller;
use crate::context::Context;
use crate::control::{AccessState, ControlState};
use crate::error::Failure;

/// The end of every denial of an owner.
pub const TRANSFER_HINT: &str = "; restore its access, or run `covey owner transfer`";
/// Part of every denial of an owner whose token has ended.
pub const OWNER_ENDED: &str = "is no longer valid";

impl Context {
    /// Whether owners are checked. Until the catalog has caught up, it may be from before authentication was enabled.
    pub fn checks_owners(&self) -> bool {
        !self.config.without_authentication
            && (self.control.current().access.settings.authentication || !self.control.is_caught_up())
    }

    /// The principal whose permissions apply; `None` without an owner or without authentication. Fails if the owner is a token
    /// that is no longer valid.
    pub fn owner_principal(&self, owner: Option<&WorkOwner>) -> Result<Option<Principal>, Failure> {
        let Some(owner) = owner else {
            return Ok(None);
        };
        if !self.checks_owners() {
            return Ok(None);
        }
        match token_end(&self.control.current().access, owner, self.clock.now()) {
            None => Ok(Some(owner.principal())),
            Some(end) => {
                let problem = format!("{OWNER_ENDED} (token `{}` is {end})", owner.name());
                Err(self.deny_owner(owner, &problem))
            }
        }
    }

    /// Checks that an owner is still valid and has all these permissions. A denial is not audited.
    pub fn check_owner(
        &self,
        owner: Option<&WorkOwner>,
        permissions: &[(Action, Object)],
    ) -> Result<(), Failure> {
        let Some((owner, principal)) = owner.zip(self.owner_principal(owner)?) else {
            return Ok(());
        };
        let control = self.control.current();
        for (action, object) in expand_streams(&control, permissions).iter() {
            if !control.access.rules.allows(&principal, *action, object) {
                return Err(self.deny_owner(owner, &format!("may not {action} {object}")));
            }
        }
        Ok(())
    }

    /// Sets the owner that a pipeline has once `caller` has applied it. A retraining pipeline keeps its owner. One with `predict`
    /// passes to the caller if that setting changes or it has no valid owner.
    pub fn assign_pipeline_owner(&self, caller: &Caller, control: &ControlState, pipeline: &mut Pipeline) {
        let stored = control.pipelines.get(&pipeline.name);
        let stored_predict = stored.and_then(|stored| stored.predict.as_deref());
        let Some(predict) = pipeline.predict.as_deref_mut() else {
            pipeline.owner = match stored {
                Some(stored) if stored_predict.is_none() => stored.owner.clone(),
                _ if control.version().supports(ClusterFeature::Owners) => caller.work_owner(control),
                _ => None,
            };
            return;
        };
        let kept = Predict {
            declared_by: stored_predict.and_then(|stored| stored.declared_by.clone()),
            ..predict.clone()
        };
        let is_unchanged = stored_predict == Some(&kept);
        predict.declared_by = kept
            .declared_by
            .filter(|owner| is_unchanged && token_end(&control.access, owner, self.clock.now()).is_none())
            .or_else(|| caller.work_owner(control));
    }

    /// The denial of an owner that has this problem, such as `may not read view/cards`.
    pub fn deny_owner(&self, owner: &WorkOwner, problem: &str) -> Failure {
        if self.control.is_caught_up() {
            Failure::Denied {
                reason: format!("owner `{owner}` {problem}{TRANSFER_HINT}"),
            }
        } else {
            // It may have been granted access while this node was down.
            Failure::unavailable("the list of roles and tokens")
        }
    }
}

/// Why an object is paused, given the result of checking its owner.
pub fn paused_reason(checked: Result<(), Failure>) -> Option<String> {
    match checked {
        Err(Failure::Denied { reason }) => Some(reason),
        Ok(()) | Err(_) => None,
    }
}

/// Replaces each permission to write to or alter a stream with that on all its views.
pub fn expand_streams<'a>(
    control: &ControlState,
    permissions: &'a [(Action, Object)],
) -> Cow<'a, [(Action, Object)]> {
    let views = |(action, object): &(Action, Object)| -> Vec<(Action, Object)> {
        let applies = object.kind == ObjectKind::View && matches!(action, Action::Write | Action::Alter);
        let name = object.name.as_deref();
        let Some(name) = name.filter(|name| applies && !control.views.contains_key(*name)) else {
            return Vec::new();
        };
        stream::members(control.views_fed_by(name), name)
            .map(|view| {
                (
                    *action,
                    Object::named(ObjectKind::View, view.definition.name.clone()),
                )
            })
            .collect()
    };
    if permissions.iter().all(|permission| views(permission).is_empty()) {
        return Cow::Borrowed(permissions);
    }
    let mut expanded = Vec::new();
    for permission in permissions {
        match views(permission) {
            none if none.is_empty() => expanded.push(permission.clone()),
            views => expanded.extend(views),
        }
    }
    Cow::Owned(expanded)
}

/// Why an owner's token is no longer valid, if that is so.
fn token_end(access: &AccessState, owner: &WorkOwner, now: Timestamp) -> Option<&'static str> {
    if !owner.is_token() {
        return None;
    }
    let Some(token) = access.token_of(owner) else {
        return Some("deleted");
    };
    match token.ended(now)?.1 {
        // The work is the single use.
        TokenEndReason::Spent if now < token.spec.expires_at => None,
        end => Some(end.name()),
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Digest;
    use covey_state::access::{ApiToken, TokenSpec};

    use super::*;

    fn token(secret: &str) -> ApiToken {
        ApiToken {
            spec: TokenSpec {
                name: "ci".to_owned(),
                role: "engineer".to_owned(),
                secret: Digest::of(secret.as_bytes()),
                expires_at: Timestamp::from_micros(10),
                once: false,
                parcel: None,
                job: None,
                project: None,
            },
            created_at: Timestamp::MIN,
            created_by: "root".to_owned(),
            revoked_at: None,
            used_at: None,
            owner: None,
        }
    }

    #[test]
    fn owner_ends_with_its_token_and_a_namesake_does_not_revive_it() {
        let end = |stored: ApiToken, micros| {
            let access = AccessState {
                tokens: [(stored.spec.secret, stored)].into(),
                ..AccessState::default()
            };
            token_end(
                &access,
                &WorkOwner::of_token(&token("first")),
                Timestamp::from_micros(micros),
            )
        };
        assert_eq!(end(token("first"), 9), None);
        assert_eq!(end(token("first"), 10), Some("expired"));
        assert_eq!(end(token("second"), 9), Some("deleted"));
    }
}
