//! Values, rows and identifiers: the data that every other part of Covey exchanges.
//!
//! A [`Row`] holds one [`Value`] per column of a view, for one entity at one [`Timestamp`]. For example, a payment of card 4711 has the
//! [`entity::EntityKey`] `4711`, whose [`slot`] selects its group, and a row with the values of `amount` and `merchant`. The encodings
//! and hashes here are stored, so they never change.

pub mod entity;
pub mod exact_sum;
pub mod example_hash;
pub mod id;
pub mod partial;
pub mod producer;
pub mod row;
pub mod slot;
pub mod time_span;
pub mod value;

pub use id::{Digest, GroupId, NodeId, Timestamp, ViewId};
pub use row::Row;
pub use time_span::TimeSpan;
pub use value::{DataType, Value};
