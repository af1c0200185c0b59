//! Responses to invalid input. Each rejection names the field and value, and changes only the response cache.

mod certificates;
mod control;
mod data;
mod ensemble;
mod envelope;
mod rows;
mod tracking;
