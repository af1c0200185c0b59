//! The state of a trainer between two steps, as stored in the log. Its fields have names, so that a release can add fields while
//! jobs run.

use covey_ml::boosting::coordinator::Round;
use covey_ml::search::{Outcome, Search};
use covey_ml::training::trainer::Trainer;
use covey_runtime::error::Failure;
use covey_state::{ClusterFeature, ClusterVersion};
use serde::{Deserialize, Serialize};

/// The first byte of a checkpoint with named fields, which are encoded as CBOR. Checkpoints of cluster version 1 are encoded with
/// postcard and begin with the number of the algorithm.
const NAMED_TAG: u8 = 0xff;
/// The description of the operation, for error messages.
const WRITING: &str = "writing a checkpoint";

/// Encodes a trainer's state for a cluster at `version`. Finished boosting rounds come last, so that more can be appended; once
/// training is done, the learning curve comes last instead.
pub(crate) fn write(trainer: &Trainer, version: ClusterVersion) -> Result<Vec<u8>, Failure> {
    if version.lacks(ClusterFeature::ExtendedTraining) {
        return postcard::to_stdvec(trainer).map_err(|error| Failure::internal(WRITING, error));
    }
    let mut encoded = vec![NAMED_TAG];
    let named = minicbor_serde::to_vec(trainer).map_err(|error| Failure::internal(WRITING, error))?;
    encoded.extend(named);
    match trainer.tree_training() {
        Some(growing) => {
            for finished in &growing.rounds {
                encoded.extend(encode_round(finished)?);
            }
        }
        None if trainer.curve().is_empty() => {}
        None => {
            let curve = postcard::to_stdvec(trainer.curve());
            encoded.extend(curve.map_err(|error| Failure::internal(WRITING, error))?);
        }
    }
    Ok(encoded)
}

/// Encodes one more round, to be added to a checkpoint.
pub(crate) fn encode_round(round: &Round) -> Result<Vec<u8>, Failure> {
    postcard::to_stdvec(round).map_err(|error| Failure::internal(WRITING, error))
}

/// The first byte of a checkpoint with a hyperparameter search: an empty search, followed by entries.
const SEARCH_TAG: u8 = 0xfe;

/// An entry after the search header.
#[derive(Serialize, Deserialize)]
enum SearchEntry {
    /// The result of its next attempt.
    Outcome(Outcome),
    /// The search is over, and the state of a trainer follows.
    Trainer,
}

#[derive(Debug, Default)]
pub(crate) struct DecodedCheckpoint {
    /// The search, if there is one.
    pub(crate) search: Option<Search>,
    /// The length of the search section, once the search is finished.
    pub(crate) search_bytes: usize,
    /// The trainer, if it has started.
    pub(crate) trainer: Option<Trainer>,
}

/// Encodes a new search.
pub(crate) fn encode_search(search: &Search) -> Result<Vec<u8>, Failure> {
    let mut encoded = vec![SEARCH_TAG];
    encoded.extend(postcard::to_stdvec(search).map_err(|error| Failure::internal(WRITING, error))?);
    Ok(encoded)
}

/// Encodes the result of its next attempt, to be added to a checkpoint.
pub(crate) fn encode_outcome(outcome: Outcome) -> Result<Vec<u8>, Failure> {
    encode_entry(&SearchEntry::Outcome(outcome))
}

/// Encodes the end of a search, to be added to a checkpoint before the state of a trainer.
pub(crate) fn encode_search_end() -> Result<Vec<u8>, Failure> {
    encode_entry(&SearchEntry::Trainer)
}

fn encode_entry(entry: &SearchEntry) -> Result<Vec<u8>, Failure> {
    postcard::to_stdvec(entry).map_err(|error| Failure::internal(WRITING, error))
}

/// Decodes a checkpoint.
pub(crate) fn read(bytes: &[u8]) -> Result<DecodedCheckpoint, Failure> {
    let failed = |error| Failure::internal("reading the search of a job", error);
    let Some((&SEARCH_TAG, rest)) = bytes.split_first() else {
        let trainer = (!bytes.is_empty()).then(|| read_trainer(bytes)).transpose()?;
        return Ok(DecodedCheckpoint {
            trainer,
            ..DecodedCheckpoint::default()
        });
    };
    let (mut search, mut rest) = postcard::take_from_bytes::<Search>(rest).map_err(failed)?;
    let mut trainer = None;
    while !rest.is_empty() && trainer.is_none() {
        let (entry, after) = postcard::take_from_bytes(rest).map_err(failed)?;
        rest = after;
        match entry {
            SearchEntry::Outcome(outcome) => search.record(outcome),
            SearchEntry::Trainer => trainer = Some(read_trainer(rest)?),
        }
    }
    Ok(DecodedCheckpoint {
        search: Some(search),
        search_bytes: if trainer.is_some() { bytes.len() - rest.len() } else { 0 },
        trainer,
    })
}

/// Decodes the state of a trainer.
fn read_trainer(bytes: &[u8]) -> Result<Trainer, Failure> {
    const ACTION: &str = "reading the job's checkpoint";
    let Some((&NAMED_TAG, named)) = bytes.split_first() else {
        return postcard::from_bytes(bytes).map_err(|error| Failure::internal(ACTION, error));
    };
    let mut decoder = minicbor_serde::Deserializer::new(named);
    let trainer = Trainer::deserialize(&mut decoder);
    let mut trainer = trainer.map_err(|error| Failure::internal(ACTION, error))?;
    let mut rest = &named[decoder.decoder().position()..];
    if trainer.tree_training().is_none() && !rest.is_empty() {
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
            algorithm: Algorithm::from_name("gradient_boosting", &BTreeMap::new(), 1).unwrap(),
            features: vec![FeatureSpec::numeric("x")],
            label: Some("late".to_owned()),
            weight: None,
        };
        let mut trainer = Trainer::new(spec, 1).unwrap();
        while trainer.tree_training().is_none() {
            let task = trainer.next_task().unwrap();
            trainer.advance(vec![task.execute(&rows).unwrap()]).unwrap();
        }
        (trainer, rows)
    }

    #[test]
    fn appended_rounds_are_read_with_the_trainer() {
        let (mut trainer, rows) = growing();
        let mut encoded = write(&trainer, ClusterVersion::V2).unwrap();
        assert_eq!(read(&encoded).unwrap().trainer.unwrap(), trainer);
        let plan = trainer.tree_training().unwrap().plan.clone();
        let mut shard = shard(trainer.spec(), &plan, std::slice::from_ref(&rows), &[0]).unwrap();
        let mut coordinator = trainer.tree_training().unwrap().coordinator().unwrap();
        while coordinator.rounds().len() < 3 {
            let sums = shard.execute(&coordinator.next_command().unwrap()).unwrap();
            let before = coordinator.rounds().len();
            coordinator.advance(sums).unwrap();
            for finished in &coordinator.rounds()[before..] {
                encoded.extend(encode_round(finished).unwrap());
            }
        }
        trainer.add_rounds(coordinator.rounds().to_vec());
        assert_eq!(read(&encoded).unwrap().trainer.unwrap(), trainer);
        assert_eq!(write(&trainer, ClusterVersion::V2).unwrap(), encoded);
        encoded.pop();
        assert!(read(&encoded).is_err(), "a truncated round is an error");
        trainer.finish_trees(&coordinator).unwrap();
        assert_eq!(trainer.curve().learnt.len(), 3);
        let encoded = write(&trainer, ClusterVersion::V2).unwrap();
        assert_eq!(read(&encoded).unwrap().trainer.unwrap(), trainer);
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
        let mut expected = Search::new(plan);
        let mut encoded = encode_search(&expected).unwrap();
        for loss in [0.5, 0.4, 0.3] {
            let found = Outcome::new([("log_loss".to_owned(), loss)].into(), &[0.6, loss]);
            expected.record(found.clone());
            encoded.extend(encode_outcome(found).unwrap());
        }
        let decoded = read(&encoded).unwrap();
        assert_eq!(
            (decoded.search, decoded.search_bytes),
            (Some(expected.clone()), 0)
        );
        assert!(decoded.trainer.is_none());
        encoded.extend(encode_search_end().unwrap());
        let search_bytes = encoded.len();
        let (trainer, _) = growing();
        encoded.extend(write(&trainer, ClusterVersion::V2).unwrap());
        let decoded = read(&encoded).unwrap();
        assert_eq!(
            (decoded.search, decoded.search_bytes),
            (Some(expected), search_bytes)
        );
        assert_eq!(decoded.trainer, Some(trainer));
    }
}
