//! Two-person approval for deployments that serve a protected alias. Requires cluster version 3.
//!
//! A model's group decides which of its aliases are protected. The control group holds a copy of that flag, so that it can check
//! the protection and consume an approval in the entry that changes the deployment.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::Removable;
use crate::command::Command;
use crate::id::Digest;
use crate::serving::deployment::{Deployment, DeploymentRecord};
use crate::serving::rollout::ManualAction;

/// A command for the control group.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum ApprovalCommand {
    /// Updates the copy of an alias's protection.
    #[n(0)]
    Publish {
        /// The model's name.
        #[n(0)]
        model: String,
        #[n(1)]
        alias: String,
        #[n(2)]
        is_protected: bool,
    },
    /// Approves one change of the deployment with this name, replacing any earlier approval.
    #[n(1)]
    Approve(#[n(0)] String, #[n(1)] DeploymentChange),
    /// Like [`Self::Approve`], with the job of the replay that the approver has reviewed. Since cluster version 5.
    #[n(2)]
    ApproveReplayed(#[n(0)] String, #[n(1)] DeploymentChange, #[n(2)] String),
}

/// A user's change to a deployment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum DeploymentChange {
    /// Replaces the declaration.
    #[n(0)]
    Apply(#[n(0)] Box<Deployment>),
    #[n(1)]
    Remove,
    /// Rolls back to this version.
    #[n(2)]
    RollBack(#[n(0)] u64),
    /// Applies a manual action to the rollout.
    #[n(3)]
    Steer(#[n(0)] ManualAction),
}

/// An approval for one change of a deployment.
#[derive(Debug, Clone, PartialEq, Encode, Decode)]
pub struct ChangeApproval {
    /// The approved change.
    #[n(0)]
    pub change: DeploymentChange,
    /// The approver.
    #[n(1)]
    pub by: String,
    /// See [`crate::governance::audit::Origin::creators`].
    #[n(2)]
    pub creators: Vec<String>,
    /// The digest of the state that the change starts from. The approval is void in any other state.
    #[n(3)]
    pub basis: Digest,
    /// The service revision that an approved declaration pins.
    #[n(4)]
    pub service_revision: Option<u64>,
    /// The job of the replay that the approver has reviewed.
    #[n(5)]
    pub replay: Option<String>,
}

impl Deployment {
    /// The declaration without its operational settings, which do not determine its responses.
    #[must_use]
    pub fn served(&self) -> Self {
        Self {
            replicas: 1,
            queue_limit: 1,
            scaling: None,
            log_predictions: false,
            log_retention_micros: None,
            log_sample: None,
            labels: None,
            max_staleness_micros: None,
            max_input_lag_micros: None,
            ..self.clone()
        }
    }
}

impl DeploymentChange {
    /// Whether it needs an approval if the deployment is protected. Stopping a rollout never does.
    pub fn needs_approval(&self, record: &DeploymentRecord) -> bool {
        match self {
            Self::Apply(spec) => spec.served() != record.spec.served(),
            Self::Remove => true,
            Self::RollBack(version) => record.progress.as_ref().is_none_or(|it| it.stable != *version),
            Self::Steer(action) => !matches!(action, ManualAction::Pause | ManualAction::Abort),
        }
    }

    /// Whether both differ at most in operational settings.
    pub fn is_same_as(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Apply(one), Self::Apply(other)) => one.served() == other.served(),
            (one, other) => one == other,
        }
    }

    /// A short description, such as `roll back to version 3`.
    pub fn summary(&self) -> String {
        match self {
            Self::Apply(spec) => format!("deploy {}", spec.primary()),
            Self::Remove => "remove".to_owned(),
            Self::RollBack(version) => format!("roll back to version {version}"),
            Self::Steer(action) => format!("rollout {}", action.name()),
        }
    }
}

impl DeploymentRecord {
    /// The approval that another user can still act on.
    pub fn pending_approval(&self) -> Option<&ChangeApproval> {
        let approval = self.approval.as_deref();
        approval.filter(|it| it.basis == self.approval_basis(&it.change))
    }

    /// See [`ChangeApproval::basis`].
    pub fn approval_basis(&self, change: &DeploymentChange) -> Digest {
        let progress = self.progress.as_ref();
        let rollout = progress.map(|it| (it.number, it.stable, it.rolled_back));
        // Only the effect of a promotion by one step depends on the current step.
        let step = match change {
            DeploymentChange::Steer(ManualAction::Promote) => {
                progress.and_then(|it| it.current.as_ref()?.step)
            }
            _ => None,
        };
        let state = (self.spec.served(), self.service_revision, rollout, step);
        Digest::of(&minicbor::to_vec(state).expect("writing to a Vec cannot fail"))
    }
}

impl Command {
    /// Whether the command may give or consume an approval, so that its sender must be distinguished from the approver.
    pub const fn involves_approval(&self) -> bool {
        matches!(
            self,
            Self::Approval(_)
                | Self::Protect(_)
                | Self::SetAlias { .. }
                | Self::PutDeployment(_)
                | Self::Rollout(..)
                | Self::Remove(Removable::Deployment, _)
        )
    }
}
