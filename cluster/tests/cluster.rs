//! Whole clusters in one process: real stores, real connections on the loopback.

mod backpressure;
mod catch_up;
mod churn;
mod distance;
mod elections;
mod faults;
mod fencing;
mod harness;
mod heartbeat;
mod kills;
mod leases;
mod logs;
mod membership;
mod numbers;
mod proxy;
mod quiescence;
mod readmission;
mod reads;
mod skips;
mod slow_link;
mod snapshots;
mod splits;
mod verify;
mod writes;
