//! Samples of the fields of clustered comparisons, which came with cluster version 4.

use covey_state::jobs::pipeline::{FinishGate, GateResult, Pipeline, Stage};
use covey_state::serving::comparison::{Comparison, Coverage, PairChange, PairCommand, PairSet, ScorePair};
use covey_state::serving::deployment::Deployment;
use covey_state::serving::rollout::{Evidence, RolloutChange};
use covey_state::time_span::DAY;
use covey_state::{Command, Record};

use crate::suite::world::START;
use crate::suite::{rollouts, samples};

#[rustfmt::skip]
pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let mut rollout = rollouts::plan();
    rollout.limits.days_min = Some(7);
    let pairs = |entities: Option<[u32; 4]>, days_min: Option<u32>| {
        let pair = ScorePair { at: START, stable: 0.5, candidate: 0.25, request: 1, entities };
        let change = PairChange::Add { pairs: vec![("q0".to_owned(), pair)], retention_micros: DAY, days_min };
        Command::ScorePairs(PairCommand { deployment: "fraud-live".to_owned(), rollout: START, change })
    };
    let coverage = Coverage { days: Some(2), entities: Some(3), days_needed: Some(5), entities_needed: Some(8) };
    let comparison = Comparison { coverage: Some(Box::new(coverage)), ..Comparison::unavailable("auc", 24, "too few") };
    let evidence = Evidence { comparisons: vec![comparison.clone()], ..Evidence::default() };
    let stage = Stage::Kept { candidate: 2, evidence: (0.5, 0.5) };
    let result = GateResult { holdout: None, champion: 1, comparison };
    vec![
        ("PutDeployment.days_min", Command::PutDeployment(Deployment { rollout: Some(rollout), ..samples::deployment(1) })),
        ("PutPipeline.gate_days_min", Command::PutPipeline(Pipeline { gate_days_min: Some(1), ..samples::pipeline() })),
        ("ScorePairs.entities", pairs(Some([9, 0, 0, 0]), None)),
        ("ScorePairs.days_min", pairs(None, Some(7))),
        ("Rollout.Judge.coverage", Command::Rollout("fraud-live".to_owned(), RolloutChange::Judge { number: 1, step: Some(0), evidence })),
        ("FinishGate.coverage", Command::FinishGate(FinishGate { name: "retrain".to_owned(), number: 1, stage, result })),
    ]
}

pub(super) fn paced_set() -> Record {
    Record::PairSet(PairSet {
        rollout: START,
        pairs: 2,
        until: START,
        span: Some((START, START.plus_micros(DAY))),
    })
}
