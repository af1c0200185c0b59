//! Approvals of deployment changes.

use covey_state::serving::approval::{ChangeApproval, DeploymentChange};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::rollout::ManualAction;

use crate::convert::InvalidField;
use crate::v1;
use crate::v1::steer_rollout_request::Order;

impl TryFrom<v1::DeploymentChange> for DeploymentChange {
    type Error = InvalidField;

    fn try_from(wire: v1::DeploymentChange) -> Result<Self, InvalidField> {
        let order = wire.order();
        match (wire.spec, wire.remove, wire.roll_back_to, wire.order != 0) {
            (Some(spec), false, None, false) => Ok(Self::Apply(Box::new(Deployment::try_from(spec)?))),
            (None, true, None, false) => Ok(Self::Remove),
            (None, false, Some(version), false) => Ok(Self::RollBack(version)),
            (None, false, None, true) => ManualAction::try_from(order).map(Self::Steer),
            _ => Err(InvalidField::new(
                "change",
                "set exactly one of `spec`, `remove`, `roll_back_to` and `order`",
            )),
        }
    }
}

impl From<DeploymentChange> for v1::DeploymentChange {
    fn from(change: DeploymentChange) -> Self {
        let mut wire = Self::default();
        match change {
            DeploymentChange::Apply(spec) => wire.spec = Some((*spec).into()),
            DeploymentChange::Remove => wire.remove = true,
            DeploymentChange::RollBack(version) => wire.roll_back_to = Some(version),
            DeploymentChange::Steer(action) => wire.set_order(match action {
                ManualAction::Pause => Order::Pause,
                ManualAction::Resume => Order::Resume,
                ManualAction::Promote => Order::Promote,
                ManualAction::PromoteFully => Order::PromoteFully,
                ManualAction::Abort => Order::Abort,
                ManualAction::Retry => Order::Retry,
            }),
        }
        wire
    }
}

impl From<ChangeApproval> for v1::DeploymentApproval {
    fn from(approval: ChangeApproval) -> Self {
        Self {
            by: approval.by,
            change: Some(approval.change.into()),
            replay: approval.replay.unwrap_or_default(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_round_trip_and_must_be_exactly_one() {
        for change in [
            DeploymentChange::Remove,
            DeploymentChange::RollBack(0),
            DeploymentChange::Steer(ManualAction::PromoteFully),
        ] {
            let wire = v1::DeploymentChange::from(change.clone());
            assert_eq!(DeploymentChange::try_from(wire).ok(), Some(change));
        }
        let both = v1::DeploymentChange {
            roll_back_to: Some(1),
            ..DeploymentChange::Remove.into()
        };
        for wire in [both, v1::DeploymentChange::default()] {
            assert!(DeploymentChange::try_from(wire).is_err());
        }
    }
}
