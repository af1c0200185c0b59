//! Out-of-core bins produce the same trees.

use std::io;
use std::sync::Mutex;

use covey_ml::boosting::binned::{Keep, Store};
use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::objective::Objective;
use covey_ml::boosting::settings::Settings;
use covey_ml::boosting::shard::Intake;

use super::{Data, kinds, spread, steep};

/// An in-memory store that behaves like a file.
#[derive(Debug, Default)]
struct Bytes(Mutex<Vec<u8>>);

impl Store for Bytes {
    fn write(&self, place: u64, bytes: &[u8]) -> io::Result<()> {
        let (mut all, first) = (self.0.lock().unwrap(), place as usize);
        let end = first + bytes.len();
        let length = end.max(all.len());
        all.resize(length, 0);
        all[first..end].copy_from_slice(bytes);
        Ok(())
    }

    fn read(&self, place: u64, bytes: &mut [u8]) -> io::Result<()> {
        let all = self.0.lock().unwrap();
        let found = all.get(place as usize..place as usize + bytes.len());
        bytes.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

/// A disk that is full.
#[derive(Debug)]
struct Full;

impl Store for Full {
    fn write(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }

    fn read(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }
}

#[test]
fn trees_of_every_kind_are_the_same_when_their_bins_are_not_in_memory() {
    let data = Data::new(3, 500, steep);
    for settings in kinds() {
        let plan = data.plan(settings.clone());
        let keep = Keep::In(Box::new(Bytes::default()));
        let mut intake = Intake::new(plan.clone(), 1_500, keep).unwrap();
        for partition in data.partitions() {
            intake.take(&partition).unwrap();
        }
        let (mut shard, mut coordinator) = (intake.finish(), Coordinator::new(plan, Vec::new()).unwrap());
        while let Some(order) = coordinator.order() {
            coordinator.advance(shard.answer(&order).unwrap()).unwrap();
        }
        assert_eq!(
            coordinator.rounds(),
            spread(&data, &settings, 1).rounds(),
            "{settings:?}"
        );
    }
}

#[test]
fn a_full_disk_is_an_error_that_says_so() {
    let data = Data::new(1, 50, steep);
    let plan = data.plan(Settings::new(Objective::Logistic));
    let mut intake = Intake::new(plan, 50, Keep::In(Box::new(Full))).unwrap();
    let refused = intake.take(&data.partition(0)).unwrap_err().to_string();
    assert!(
        refused.contains("cannot read or write rows on disk: no storage space"),
        "{refused}"
    );
}
