//! Injects faults for two minutes into three real nodes under all workloads. As root it uses network namespaces and disks that
//! lose power, otherwise loopback and the faults that are possible there.

use std::path::Path;
use std::process::Command;

use covey_jepsen::evidence::Verdict;

/// The binary under test is in the same directory as `covey-jepsen`. Cargo builds it automatically only for the tests
/// of its own crate.
fn covey() -> std::path::PathBuf {
    let covey = Path::new(env!("CARGO_BIN_EXE_covey-jepsen")).with_file_name("covey");
    assert!(
        covey.is_file(),
        "{} does not exist; build it with `cargo build --workspace`",
        covey.display()
    );
    covey
}

/// The faults that certainly take effect within two minutes. Others may not, and then a run is inconclusive: a flipped bit may
/// never be read, and there may be no write while the network is slow. `make jepsen` runs long enough for both.
const FAULTS: &str = "kill,blackout,pause,disk-full,power-loss,partition,one-way,bridge,loss,clock,next-day,drain,replace,\
                      snapshot,split,quorum-loss,turnover";

/// The disk that loses power is a file system of this crate, which needs root and FUSE.
fn disk() -> &'static str {
    let may_mount = rustix::process::geteuid().is_root() && Path::new("/dev/fuse").exists();
    if may_mount { "volatile" } else { "directory" }
}

#[test]
fn guarantees_hold_while_nodes_are_killed_paused_and_partitioned() {
    let evidence = tempfile::tempdir().unwrap();
    let output = evidence.path().join("run");
    let run = Command::new(env!("CARGO_BIN_EXE_covey-jepsen"))
        .args([
            "run",
            "--seconds",
            "120",
            "--seed",
            "4",
            "--clients",
            "3",
            "--where-possible",
        ])
        .args(["--faults", FAULTS, "--disk", disk(), "--split-to", "4"])
        .arg("--covey")
        .arg(covey())
        .arg("--output")
        .arg(&output)
        .output()
        .unwrap();
    let logs = format!(
        "{}{}",
        String::from_utf8_lossy(&run.stdout),
        String::from_utf8_lossy(&run.stderr)
    );
    if !run.status.success() {
        let directory = evidence.keep();
        panic!("evidence in {}\n{logs}", directory.display());
    }
    let verdict = std::fs::read_to_string(output.join("verdict.json")).unwrap();
    let verdict: Verdict = serde_json::from_str(&verdict).unwrap();
    assert!(verdict.passed && verdict.findings.len() == 10, "{logs}");
    assert!(
        verdict.findings.iter().all(|findings| findings.checked > 0),
        "{logs}"
    );
    let recheck = Command::new(env!("CARGO_BIN_EXE_covey-jepsen"))
        .arg("check")
        .arg(&output)
        .status()
        .unwrap();
    assert!(recheck.success());
}
