//! Black-box tests of the state machine: requests in, responses and a map out.
//!
//! `laws`, `windows`, `drift` and `placement` test properties over all inputs, `refusals` the response to each invalid input, and
//! `access` and `audit` authorization and auditing. `golden` records whole scenarios as readable traces. `formats` holds bytes
//! from earlier releases, which must stay readable.

mod access;
mod alerts;
mod audit;
mod difference;
mod drift;
mod erasure;
mod events;
mod formats;
mod generated;
mod golden;
mod kept;
mod laws;
mod loads;
mod mirrors;
mod missing;
mod placement;
mod programs;
mod protection;
mod refusals;
mod rehearsal;
mod replication;
mod rollouts;
mod samples;
mod second_life;
mod served;
mod serving_nodes;
mod sources;
mod stored_rows;
mod tracking;
mod windows;
mod world;
