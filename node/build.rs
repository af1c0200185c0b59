//! Has the linker merge identical functions in release builds, if it can. Generic Rust code yields many of them.
//!
//! The flag is set here because `cargo install` ignores `.cargo/config.toml`.

use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

const FOLD_IDENTICAL_CODE: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if variable("PROFILE") == "release" && links_with(FOLD_IDENTICAL_CODE).unwrap_or(false) {
        println!("cargo::rustc-link-arg-bins={FOLD_IDENTICAL_CODE}");
    }
}

/// Whether an empty program links with this flag. GNU ld, for example, rejects it.
fn links_with(flag: &str) -> io::Result<bool> {
    let directory = variable("OUT_DIR");
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");
    let source = Path::new(&directory).join("probe.rs");
    fs::write(&source, "fn main() {}")?;
    let output = Command::new(variable("RUSTC"))
        .arg(source)
        .args(["--out-dir", &directory, "--target", &variable("TARGET")])
        .args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")))
        .args(flags.split('\x1f').filter(|it| !it.is_empty()))
        .arg(format!("-Clink-arg={flag}"))
        .output()?;
    Ok(output.status.success())
}

fn variable(name: &str) -> String {
    env::var(name).unwrap_or_default()
}
