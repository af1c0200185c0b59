//! The state of a trainer between two steps, as stored in the log. Its fields have names, so that a release can add fields while
//! jobs run.

use covey_ml::boosting::coordinator::Round;
use covey_ml::search::{Outcome, Search};
use covey_ml::training::trainer::Trainer;
use covey_runtime::error::Failure;
use covey_state::ClusterVersion;
use serde::{Deserialize, Serialize};

/// The first byte of a checkpoint with named fields, which are encoded as CBOR. Checkpoints of cluster version 1 are encoded with
/// postcard and begin with the number of the algorithm.
const NAMED: u8 = 0xff;
/// The description of the operation, for error messages.
const WRITING: &str = "writing a checkpoint";

/// Encodes a trainer's state for a cluster at `version`. Finished boosting rounds come last, so that more can be appended; once
/// training is done, the learning curve comes last instead.
pub(super) fn write(trainer: &Trainer, version: ClusterVersion) -> Result<Vec<u8>, Failure> {
    if version < ClusterVersion::V2 {
        return postcard::to_stdvec(trainer).map_err(|error| Failure::internal(WRITING, error));
    }
    let mut written = vec![NAMED];
    let named = minicbor_serde::to_vec(trainer).map_err(|error| Failure::internal(WRITING, error))?;
    written.extend(named);
    match trainer.growing() {
        Some(growing) => {
            for finished in &growing.rounds {
                written.extend(round(finished)?);
            }
        }
        None if trainer.curve().is_empty() => {}
        None => {
            let curve = postcard::to_stdvec(trainer.curve());
            written.extend(curve.map_err(|error| Failure::internal(WRITING, error))?);
        }
    }
    Ok(written)
}

/// Encodes one more round, to be added to a checkpoint.
pub(super) fn round(round: &Round) -> Result<Vec<u8>, Failure> {
    postcard::to_stdvec(round).map_err(|error| Failure::internal(WRITING, error))
}

/// The first byte of a checkpoint with a hyperparameter search: an empty search, followed by entries.
const SEARCHED: u8 = 0xfe;

/// An entry after the search header.
#[derive(Serialize, Deserialize)]
enum Part {
    /// The result of its next attempt.
    Outcome(Outcome),
    /// The search is over, and the state of a trainer follows.
    Trainer,
}

/// A decoded checkpoint.
#[derive(Debug, Default)]
pub(super) struct Kept {
    /// The search, if there is one.
    pub(super) search: Option<Search>,
    /// The length of the search section, once the search is finished.
    pub(super) searched: usize,
    /// The trainer, if it has started.
    pub(super) trainer: Option<Trainer>,
}

/// Encodes a new search.
pub(super) fn search(search: &Search) -> Result<Vec<u8>, Failure> {
    let mut written = vec![SEARCHED];
    written.extend(postcard::to_stdvec(search).map_err(|error| Failure::internal(WRITING, error))?);
    Ok(written)
}

/// Encodes the result of its next attempt, to be added to a checkpoint.
pub(super) fn outcome(outcome: Outcome) -> Result<Vec<u8>, Failure> {
    part(&Part::Outcome(outcome))
}

/// Encodes the end of a search, to be added to a checkpoint before the state of a trainer.
pub(super) fn search_over() -> Result<Vec<u8>, Failure> {
    part(&Part::Trainer)
}

fn part(part: &Part) -> Result<Vec<u8>, Failure> {
    postcard::to_stdvec(part).map_err(|error| Failure::internal(WRITING, error))
}

/// Decodes a checkpoint.
pub(super) fn read(bytes: &[u8]) -> Result<Kept, Failure> {
    let failed = |error| Failure::internal("reading the search of a job", error);
    let Some((&SEARCHED, rest)) = bytes.split_first() else {
        let trainer = (!bytes.is_empty()).then(|| read_trainer(bytes)).transpose()?;
        return Ok(Kept {
            trainer,
            ..Kept::default()
        });
    };
    let (mut search, mut rest) = postcard::take_from_bytes::<Search>(rest).map_err(failed)?;
    let mut trainer = None;
    while !rest.is_empty() && trainer.is_none() {
        let (part, after) = postcard::take_from_bytes(rest).map_err(failed)?;
        rest = after;
        match part {
            Part::Outcome(outcome) => search.record(outcome),
            Part::Trainer => trainer = Some(read_trainer(rest)?),
        }
    }
    Ok(Kept {
        search: Some(search),
        searched: if trainer.is_some() {
            bytes.len() - rest.len()
        } else {
            0
        },
        trainer,
    })
}

/// Decodes the state of a trainer.
fn read_trainer(bytes: &[u8]) -> Result<Trainer, Failure> {
    const ACTION: &str = "reading the job's checkpoint";
    let Some((&NAMED, named)) = bytes.split_first() else {
        return postcard::from_bytes(bytes).map_err(|error| Failure::internal(ACTION, error));
    };
    let mut decoder = minicbor_serde::Deserializer::new(named);
    let trainer = Trainer::deserialize(&mut decoder);
    let mut trainer = trainer.map_err(|error| Failure::internal(ACTION, error))?;
    let mut rest = &named[decoder.decoder().position()..];
    if trainer.growing().is_none() && !rest.is_empty() {
        let curve = postcard::from_bytes(rest).map_err(|error| Failure::internal(ACTION, error))?;
        trainer.set_curve(curve);
        return Ok(trainer);
    }
    let mut rounds = Vec::new();
    while !rest.is_empty() {
        let (round, after) =
            postcard::take_from_bytes(rest).map_err(|error| Failure::internal(ACTION, error))?;
        rounds.push(round);
        rest = after;
    }
    trainer.add_rounds(rounds);
    Ok(trainer)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use covey_ml::search::plan::{Method, Plan};
    use covey_ml::search::space::Range;
    use covey_ml::training::fold::Split;
    use covey_ml::training::growing::shard;
    use covey_ml::{Algorithm, Column, FeatureSpec, Frame, TrainingSpec};

    use super::*;

    /// A trainer that is about to grow trees, and its rows.
    fn growing() -> (Trainer, Frame) {
        let numbers = || (0..200).map(f64::from);
        let rows = Frame::new(vec![
            Column::float("x", numbers().collect()),
            Column::float(
                "late",
                numbers().map(|x| f64::from(u8::from(x % 70.0 > 30.0))).collect(),
            ),
        ]);
        let rows = rows.unwrap();
        let spec = TrainingSpec {
            algorithm: Algorithm::named("gradient_boosting", &BTreeMap::new(), 1).unwrap(),
            features: vec![FeatureSpec::numeric("x")],
            label: Some("late".to_owned()),
            weight: None,
        };
        let mut trainer = Trainer::new(spec, 1).unwrap();
        while trainer.growing().is_none() {
            let task = trainer.next_task().unwrap();
            trainer.advance(vec![task.execute(&rows).unwrap()]).unwrap();
        }
        (trainer, rows)
    }

    #[test]
    fn rounds_that_were_added_one_by_one_are_read_with_the_trainer() {
        let (mut trainer, rows) = growing();
        let mut written = write(&trainer, ClusterVersion::V2).unwrap();
        assert_eq!(read(&written).unwrap().trainer.unwrap(), trainer);
        let plan = trainer.growing().unwrap().plan.clone();
        let mut shard = shard(trainer.spec(), &plan, std::slice::from_ref(&rows), &[0]).unwrap();
        let mut coordinator = trainer.growing().unwrap().coordinator().unwrap();
        while coordinator.rounds().len() < 3 {
            let answer = shard.answer(&coordinator.order().unwrap()).unwrap();
            let before = coordinator.rounds().len();
            coordinator.advance(answer).unwrap();
            for finished in &coordinator.rounds()[before..] {
                written.extend(round(finished).unwrap());
            }
        }
        trainer.add_rounds(coordinator.rounds().to_vec());
        assert_eq!(read(&written).unwrap().trainer.unwrap(), trainer);
        assert_eq!(write(&trainer, ClusterVersion::V2).unwrap(), written);
        written.pop();
        assert!(read(&written).is_err(), "a truncated round is an error");
        trainer.grown(&coordinator).unwrap();
        assert_eq!(trainer.curve().learnt.len(), 3);
        let written = write(&trainer, ClusterVersion::V2).unwrap();
        assert_eq!(read(&written).unwrap().trainer.unwrap(), trainer);
    }

    #[test]
    fn a_search_is_read_with_its_results_and_the_trainer_after_it() {
        let plan = Plan {
            method: Method::Random,
            trials: 2,
            folds: Split::by_group("user", 2).unwrap(),
            seed: 1,
            metric: None,
            ranges: [("eta".to_owned(), Range::between(0.1, 0.2, false))].into(),
        };
        let mut tried = Search::new(plan);
        let mut written = search(&tried).unwrap();
        for loss in [0.5, 0.4, 0.3] {
            let found = Outcome::new([("log_loss".to_owned(), loss)].into(), &[0.6, loss]);
            tried.record(found.clone());
            written.extend(outcome(found).unwrap());
        }
        let kept = read(&written).unwrap();
        assert_eq!((kept.search, kept.searched), (Some(tried.clone()), 0));
        assert!(kept.trainer.is_none());
        written.extend(search_over().unwrap());
        let (searched, (trainer, _)) = (written.len(), growing());
        written.extend(write(&trainer, ClusterVersion::V2).unwrap());
        let kept = read(&written).unwrap();
        assert_eq!((kept.search, kept.searched), (Some(tried), searched));
        assert_eq!(kept.trainer, Some(trainer));
    }
}
