//! The Kafka API in builds without the `kafka` feature. Connecting fails, so no topic or partition can exist.

use std::convert::Infallible;

use covey_files::Fault;

use crate::message::Message;
use covey_files::address::TopicName;

/// A connection to a topic's brokers.
#[derive(Debug)]
pub struct Topic(Infallible);

/// One partition.
#[derive(Debug)]
pub struct Partition(Infallible);

impl Topic {
    /// Reports that this build has no Kafka support.
    ///
    /// # Errors
    /// Always.
    pub async fn connect(name: &TopicName) -> Result<Self, Fault> {
        let what = format!("topic `{}` needs the Cargo feature `kafka`", name.topic);
        Err(Fault::new(what, "rebuild Covey with `--features kafka`"))
    }

    /// The partition numbers.
    pub async fn partitions(&self) -> Result<Vec<i32>, Fault> {
        match self.0 {}
    }

    /// Connects to a partition's leader.
    pub async fn partition(&self, _number: i32) -> Result<Partition, Fault> {
        match self.0 {}
    }
}

impl Partition {
    /// The oldest retained offset.
    pub async fn earliest(&self) -> Result<i64, Fault> {
        match self.0 {}
    }

    /// The offset of the next message.
    pub async fn end(&self) -> Result<i64, Fault> {
        match self.0 {}
    }

    /// Fetches messages starting at an offset.
    pub async fn fetch(&self, _offset: i64) -> Result<Vec<Message>, Fault> {
        match self.0 {}
    }
}
