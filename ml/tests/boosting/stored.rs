//! Out-of-core bins produce the same trees.

use std::io;

use covey_ml::boosting::binned::{BinStorage, Store};
use covey_ml::boosting::coordinator::Coordinator;
use covey_ml::boosting::objective::Objective;
use covey_ml::boosting::settings::Settings;
use covey_ml::boosting::shard::ShardBuilder;
use parking_lot::Mutex;

use super::{Data, all_settings, nonlinear_label, train_distributed};

/// An in-memory store that behaves like a file.
#[derive(Debug, Default)]
struct MemoryStore(Mutex<Vec<u8>>);

impl Store for MemoryStore {
    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        let mut buffer = self.0.lock();
        let first = offset as usize;
        let end = first + bytes.len();
        let length = end.max(buffer.len());
        buffer.resize(length, 0);
        buffer[first..end].copy_from_slice(bytes);
        Ok(())
    }

    fn read(&self, offset: u64, bytes: &mut [u8]) -> io::Result<()> {
        let buffer = self.0.lock();
        let found = buffer.get(offset as usize..offset as usize + bytes.len());
        bytes.copy_from_slice(found.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}

#[derive(Debug)]
struct FullDisk;

impl Store for FullDisk {
    fn write(&self, _: u64, _: &[u8]) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }

    fn read(&self, _: u64, _: &mut [u8]) -> io::Result<()> {
        Err(io::ErrorKind::StorageFull.into())
    }
}

#[test]
fn out_of_core_bins_produce_the_same_trees() {
    let data = Data::new(3, 500, nonlinear_label);
    for settings in all_settings() {
        let plan = data.plan(settings.clone());
        let storage = BinStorage::Spilled(Box::new(MemoryStore::default()));
        let mut builder = ShardBuilder::new(plan.clone(), 1_500, storage).unwrap();
        for partition in data.partitions() {
            builder.add_partition(&partition).unwrap();
        }
        let mut shard = builder.finish();
        let mut coordinator = Coordinator::new(plan, Vec::new()).unwrap();
        while let Some(command) = coordinator.next_command() {
            coordinator.advance(shard.execute(&command).unwrap()).unwrap();
        }
        assert_eq!(
            coordinator.rounds(),
            train_distributed(&data, &settings, 1).rounds(),
            "{settings:?}"
        );
    }
}

#[test]
fn full_disk_is_reported() {
    let data = Data::new(1, 50, nonlinear_label);
    let plan = data.plan(Settings::new(Objective::Logistic));
    let mut builder = ShardBuilder::new(plan, 50, BinStorage::Spilled(Box::new(FullDisk))).unwrap();
    let error = builder.add_partition(&data.partition(0)).unwrap_err().to_string();
    assert!(
        error.contains("cannot read or write rows on disk: no storage space"),
        "{error}"
    );
}
