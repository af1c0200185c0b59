//! Deployments with rollouts, and their inputs: good, bad and stale evidence, and manual actions.

use proptest::prelude::*;
use proptest::sample::select;

use covey_state::Command;
use covey_state::serving::deployment::Deployment;
use covey_state::serving::rollout::{Evidence, ManualAction, RolloutChange};
use covey_state::serving::scaling::{Scaling, ScalingChange, ScalingMetric};

use crate::suite::{rollouts, samples};

pub(super) fn rollouts() -> impl Strategy<Value = Command> {
    let scaling = Scaling {
        min: 0,
        max: 3,
        aim: ScalingMetric::Queue(1_000),
        calm_micros: 0,
    };
    let declared = any::<(bool, bool)>().prop_map(move |(is_rolled, is_scaled)| {
        Command::PutDeployment(Deployment {
            rollout: is_rolled.then(rollouts::plan),
            scaling: is_scaled.then_some(scaling),
            ..samples::deployment(2)
        })
    });
    let aim = (1u64..4).prop_map(|version| RolloutChange::Aim {
        model: "fraud".to_owned(),
        version,
    });
    let evidence = (any::<bool>(), 0u64..30, 0u64..2).prop_map(|(is_loaded, asked, failed)| Evidence {
        is_loaded,
        asked,
        failed,
        ..Evidence::default()
    });
    let judge = (1u64..4, prop::option::of(0u32..3), evidence).prop_map(|(number, step, evidence)| {
        RolloutChange::Judge {
            number,
            step,
            evidence,
        }
    });
    let orders = [
        ManualAction::Pause,
        ManualAction::Resume,
        ManualAction::Promote,
        ManualAction::PromoteFully,
        ManualAction::Abort,
        ManualAction::Retry,
    ];
    let steer = select(orders.to_vec()).prop_map(|order| RolloutChange::Steer {
        order,
        reason: "as I say".to_owned(),
        evidence: Evidence::default(),
    });
    let change = prop_oneof![2 => aim, 6 => judge, 1 => steer];
    let scale = (0u32..4, 0u32..5).prop_map(|(from, to)| {
        let reason = "it is loaded".to_owned();
        Command::Scale("fraud-live".to_owned(), ScalingChange { from, to, reason })
    });
    prop_oneof![
        1 => declared,
        1 => scale,
        4 => change.prop_map(|change| Command::Rollout("fraud-live".to_owned(), change)),
    ]
}
