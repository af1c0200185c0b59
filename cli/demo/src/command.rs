//! Runs `covey` subcommands for the demo and the benchmarks, as a user would.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, bail};
use tokio::process::Command;

/// Applies a file of definitions.
pub async fn apply(endpoint: &str, file: &Path) -> Result<()> {
    run_with(endpoint, &["apply", "-f"], file).await
}

/// Runs a command whose last option takes this file.
pub async fn run_with(endpoint: &str, words: &[&str], file: &Path) -> Result<()> {
    let words = words.iter().map(OsStr::new).chain([file.as_os_str()]);
    carry_out(endpoint, words.collect()).await
}

/// Runs a command.
pub async fn run(endpoint: &str, words: &[&str]) -> Result<()> {
    carry_out(endpoint, words.iter().map(OsStr::new).collect()).await
}

/// On failure, the error includes the arguments and stderr.
async fn carry_out(endpoint: &str, words: Vec<&OsStr>) -> Result<()> {
    let output = Command::new(std::env::current_exe()?)
        .args(&words)
        .args(["--endpoint", endpoint])
        .stdin(Stdio::null())
        .output()
        .await?;
    if !output.status.success() {
        let words: Vec<_> = words.iter().map(|word| word.to_string_lossy()).collect();
        let said = String::from_utf8_lossy(&output.stderr);
        bail!("`covey {}` failed: {}", words.join(" "), said.trim());
    }
    Ok(())
}
