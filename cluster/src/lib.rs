//! Many Raft groups on one host: the log, the transport, the router, membership and reads.
//!
//! A [`Host`] runs this node's replicas of any number of groups. Entries and responses are opaque bytes: the application supplies
//! a [`StateMachine`] that executes each committed entry and stages its effect ([`PlanMachine`] in Covey). The consensus library
//! (openraft) appears in no public signature, storage format or wire format.
//!
//! A *group* is one Raft log with its state, and a *replica* is one node's copy of it. For example, a node that follows group 3
//! proposes an entry. Its host forwards the entry to that group's leader, which replicates it. Once a majority of the voters has synced
//! the entry, each replica applies it in log order, and the proposer receives the leader's response.
//!
//! Invariants: an acknowledged entry is synced on a quorum; state and the position it was applied to reach disk in one batch; a
//! log is purged only below what is durable in the state; a storage fault stops one group on this node and nothing else; every
//! queue has a limit in [`HostConfig`], and the error for a full queue names it.

#[macro_use]
mod crash_point;

pub mod carrier;
pub mod config;
pub mod error;
pub mod host;
pub mod identity;
pub mod leader_term;
pub mod machine;
pub mod membership;
pub mod metrics;
pub mod plan_machine;
pub mod read;
pub mod slots;
pub mod status;
pub mod steps;
pub mod verify;

mod blocking;
mod codec;
mod confirmation;
mod consensus;
mod forward;
mod members;
mod recovery;
mod replica;
mod replication;
mod service;
mod snapshot;
mod stores;
mod throttle;
mod transport;

#[cfg(test)]
mod storage_suite;

pub use blocking::BulkThreads;
pub use carrier::{Carrier, Reply};
pub use config::HostConfig;
pub use error::Error;
pub use host::{Host, PeerServer, RecoverySource, Stores, Wipe};
pub use identity::{Identity, Peer};
pub use leader_term::LeaderTerm;
pub use machine::{ClockAhead, Committed, LogPosition, StateMachine};
pub use membership::{Membership, PeerCalls};
pub use plan_machine::PlanMachine;
pub use read::{Consistency, ReadPoint};
pub use recovery::fence::Lease;
pub use recovery::probation::Probation;
pub use recovery::{probation, replay, restore, salvage, skip, survey};
pub use slots::{SlotMap, slot_of};
pub use status::{GroupStatus, Role};
pub use steps::{Members, Step, next_steps};
pub use stores::activity::ActivityCursor;
pub use transport::{CONNECTION_WINDOW, IdentityInterceptor, PeerChannel, STREAM_WINDOW};
pub use verify::{Finding, Verification};
