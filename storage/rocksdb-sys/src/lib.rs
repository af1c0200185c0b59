//! Generated bindings for the C API of RocksDB. `build.rs` compiles and links the library.

#![allow(clippy::all, nonstandard_style, reason = "generated from a C header")]

// RocksDB calls into LZ4, which must therefore be linked.
use lz4_sys as _;

include!(concat!(env!("OUT_DIR"), "/bindings.rs"));
