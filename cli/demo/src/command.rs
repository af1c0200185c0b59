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
pub async fn run_with(endpoint: &str, args: &[&str], file: &Path) -> Result<()> {
    let args = args.iter().map(OsStr::new).chain([file.as_os_str()]);
    execute(endpoint, args.collect()).await
}

/// Runs a command.
pub async fn run(endpoint: &str, args: &[&str]) -> Result<()> {
    execute(endpoint, args.iter().map(OsStr::new).collect()).await
}

/// On failure, the error includes the arguments and stderr.
async fn execute(endpoint: &str, args: Vec<&OsStr>) -> Result<()> {
    let output = Command::new(std::env::current_exe()?)
        .args(&args)
        .args(["--endpoint", endpoint])
        .stdin(Stdio::null())
        .output()
        .await?;
    if !output.status.success() {
        let args: Vec<_> = args.iter().map(|arg| arg.to_string_lossy()).collect();
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("`covey {}` failed: {}", args.join(" "), stderr.trim());
    }
    Ok(())
}
