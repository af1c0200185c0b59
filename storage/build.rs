//! Compiles the one C++ file of this crate against the headers of the RocksDB that `librocksdb-sys` builds.

use std::env;

const SOURCE: &str = "src/encryption/env.cc";

fn main() {
    println!("cargo::rerun-if-changed={SOURCE}");
    let headers = env::var_os("DEP_ROCKSDB_INCLUDE").expect("librocksdb-sys exports its include directory");
    cc::Build::new()
        .cpp(true)
        .std("c++20")
        // As RocksDB itself is compiled, whose headers depend on it.
        .define("NDEBUG", None)
        // Fits a RocksDB with and without run-time type information.
        .flag_if_supported("-fno-rtti")
        .flag("-isystem")
        .flag(headers)
        .file(SOURCE)
        .compile("covey_env");
}
