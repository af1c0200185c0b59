//! The tests of the state machine as its users see it: requests in, answers and a map out.
//!
//! `laws`, `windows`, `drift` and `placement` state what holds for all inputs, `refusals` the answer to each bad input, `access`
//! and `audit` who may do what and who has done what, and `golden` shows whole stories as readable traces. `formats` holds bytes of
//! earlier releases, which have to stay readable.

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
