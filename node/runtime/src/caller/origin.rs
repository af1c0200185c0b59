//! The audit metadata of a caller's commands.

use std::sync::Arc;

use covey_state::access::{Action, Method, Object, ObjectKind, Principal, WorkOwner};
use covey_state::governance::audit::{Effect, Operation, Origin, recordable};
use covey_state::jobs::job::Job;
use covey_state::{ClusterFeature, Command};

use super::{Caller, Sender};
use crate::control::{AccessState, ControlState};
use crate::error::Failure;

/// How many creators of a token are followed.
const CREATORS_MAX: usize = 8;

/// Background work whose commands are audited.
#[derive(Debug)]
pub(super) struct Work {
    /// The user to whom it is attributed.
    user: String,
    /// Its name, such as `job train-7`.
    name: String,
}

/// A request's rejection by a security rule, which is audited as a denial.
#[derive(Debug)]
pub struct RuleDenial {
    /// The name of the rule.
    pub rule: &'static str,
    /// The rejected command, if the request got as far as one.
    pub origin: Option<Origin>,
}

impl Caller {
    /// Remembers a failure for the audit log, if a security rule has caused it. Returns the failure.
    pub fn note_failure(&self, failure: Failure, origin: Option<&Origin>) -> Failure {
        if let Failure::Rejected(rejection) = &failure
            && let Some(rule) = rejection.security_rule()
        {
            let origin = origin.cloned();
            self.progress
                .rule_denial
                .get_or_init(|| Box::new(RuleDenial { rule, origin }));
        }
        failure
    }

    /// The first failure that [`Self::note_failure`] has remembered.
    pub fn rule_denial(&self) -> Option<&RuleDenial> {
        self.progress.rule_denial.get().map(Box::as_ref)
    }

    /// The same internal caller for a job, pipeline run or schedule with this name. Its commands are audited under `user`.
    #[must_use]
    pub fn on_behalf_of(mut self, user: &str, name: String) -> Self {
        let user = recordable(user);
        self.work = Some(Arc::new(Work { user, name }));
        self
    }

    /// The same internal caller for the work of an object with this owner, who also owns the jobs that it submits.
    #[must_use]
    pub fn owned_by(mut self, owner: Option<&WorkOwner>) -> Self {
        self.owner = owner.cloned();
        self
    }

    /// The same internal caller for the rows of a batch prediction.
    #[must_use]
    pub fn in_batch_job(mut self, job: Option<&Arc<Job>>) -> Self {
        self.batch_job = job.cloned();
        self
    }

    /// The batch prediction whose rows this caller scores.
    pub fn batch_job(&self) -> Option<&Job> {
        self.batch_job.as_deref()
    }

    /// The owner of the objects that this caller creates; `None` if it is not authenticated.
    pub fn work_owner(&self, control: &ControlState) -> Option<WorkOwner> {
        if let Some(owner) = &self.owner {
            return Some(owner.clone());
        }
        let sender = self.sender.as_ref()?;
        match sender.token.and_then(|secret| control.access.tokens.get(&secret)) {
            // A job token ends with its job.
            Some(token) if token.spec.job.is_some() => token.owner.clone(),
            Some(token) if control.version().supports(ClusterFeature::Owners) => {
                Some(WorkOwner::of_token(token))
            }
            token => WorkOwner::of(&Principal {
                name: self.by.to_string(),
                method: sender.method,
                groups: sender.groups.clone(),
                role: token.map(|token| token.spec.role.clone()),
                project: token.and_then(|token| token.spec.project.clone()),
            }),
        }
    }

    /// The same caller for a command that implements this operation, which the command alone does not show.
    #[must_use]
    pub fn for_operation(&self, action: Action, name: &'static str) -> Self {
        Self {
            implements: Some((action, name)),
            ..self.clone()
        }
    }

    /// The sender of a client request, once it is identified.
    pub fn sender(&self) -> Option<&Sender> {
        self.sender.as_deref()
    }

    /// The first permission that the request was granted.
    pub fn permission(&self) -> Option<&(Action, Object)> {
        self.operation.get()
    }

    /// What the audit log records about a command of this caller; `None` if nothing. Rows and labels are high-volume, so they are
    /// counted only for authenticated callers.
    pub fn origin(&self, command: &Command, control: &ControlState) -> Option<Origin> {
        let is_v3 = control.version().supports(ClusterFeature::AuditOperations);
        let owner = if command.records_owner() && control.version().supports(ClusterFeature::Owners) {
            self.work_owner(control)
        } else {
            None
        };
        let (method, source) = match (&self.work, &self.sender) {
            // An older node would count the work as the second person of an approval.
            (Some(_), _) if is_v3 => (Method::Job, ""),
            (None, Some(sender)) => (sender.method, sender.source.as_str()),
            (None, None) if owner.is_some() => (Method::Job, ""),
            (Some(_), _) | (None, None) => return None,
        };
        if method == Method::Claimed && command.is_high_volume() {
            return None;
        }
        let Effect {
            operation,
            action,
            object,
        } = self.effect(command)?;
        let object = object.or_else(|| self.object.clone());
        let object = object.or_else(|| Some(self.permission()?.1.clone()));
        let creators = if is_v3 && method == Method::Token && command.involves_approval() {
            creators(&control.access, &self.by)
        } else {
            Vec::new()
        };
        let user = self.work.as_ref().map(|work| work.user.clone());
        Some(Origin {
            method,
            source: source.to_owned(),
            action,
            object: object.map_or(Object::all(ObjectKind::Cluster), Object::recordable),
            kept_micros: control.access.settings.audit_kept_micros,
            operation: is_v3.then_some(operation),
            on_behalf_of: user.or_else(|| self.owner.as_ref().map(|owner| recordable(owner.name()))),
            creators,
            account: if command.is_high_volume() { self.successor_account(control) } else { None },
            owner,
        })
    }

    /// The quota account of a token in a recreated project, which is not charged for the deleted project's token of its name.
    pub(crate) fn successor_account(&self, control: &ControlState) -> Option<String> {
        let sender = self.sender.as_ref()?;
        let token = control.access.tokens.get(&sender.token?)?;
        let project = control.access.rules.project(token.spec.project.as_deref()?);
        let created_at = project.filter(|it| it.suppression_floor.is_some())?.created_at;
        Some(format!(
            "{}@{}",
            sender.method.account(&self.by)?,
            created_at.micros()
        ))
    }

    /// The command's effect, or else that of the request's permission.
    fn effect(&self, command: &Command) -> Option<Effect> {
        let mut effect = command.effect().or_else(|| {
            let (action, object) = self.permission()?;
            Some(Effect {
                operation: Operation::of_permission(*action, self.object.as_ref().unwrap_or(object)),
                action: *action,
                object: None,
            })
        })?;
        if let Some((action, name)) = self.implements {
            effect.action = action;
            effect.operation.name = name.to_owned();
        }
        if let Some(work) = &self.work {
            let detail = format!("{} (by {})", effect.operation.detail, work.name);
            effect.operation.detail = recordable(detail.trim_start());
        }
        Some(effect)
    }
}

/// The creator of a token, the creator of that one if it is a token too, and so on.
fn creators(access: &AccessState, token: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    while found.len() < CREATORS_MAX
        && let Some(created) = access.token_named(found.last().map_or(token, String::as_str))
        && !found.contains(&created.created_by)
    {
        found.push(created.created_by.clone());
    }
    found
}
