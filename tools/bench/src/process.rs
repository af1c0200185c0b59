//! Process resource usage, as reported by the kernel.

use anyhow::{Context, Result};
use covey_client::Client;
use covey_demo::DemoCluster;

/// Clock ticks per second in `/proc`; Linux always reports 100 to user space.
const TICKS_PER_SECOND: f64 = 100.0;

/// Resource usage of a process.
#[derive(Debug, Clone, Copy)]
pub(super) struct ProcessUsage {
    /// Total user and kernel CPU time, in seconds.
    pub(super) cpu_seconds: f64,
    /// Current resident memory.
    pub(super) rss_mib: f64,
    /// Peak resident memory since the process started, or since [`reset_peak`].
    pub(super) peak_mib: f64,
}

/// Resets the kernel's memory peaks of all nodes.
pub(super) fn reset_peaks(cluster: &DemoCluster) -> Result<()> {
    cluster.process_ids().into_iter().try_for_each(reset_peak)
}

/// The largest memory peak among the nodes, in MiB.
pub(super) fn peak(cluster: &DemoCluster) -> Result<f64> {
    let mut peaks = cluster
        .process_ids()
        .into_iter()
        .map(|id| Ok(read_usage(id)?.peak_mib));
    peaks.try_fold(0.0, |most, peak: Result<f64>| Ok(f64::max(most, peak?)))
}

/// Connects a client that does not retry, so that the caller sees every rejection.
pub(super) async fn connect(endpoint: &str) -> Result<Client> {
    let client = Client::builder(endpoint).without_retries();
    client.connect().await.context("connecting")
}

/// Resets the kernel's memory peak of a process.
pub(super) fn reset_peak(id: u32) -> Result<()> {
    let path = format!("/proc/{id}/clear_refs");
    std::fs::write(&path, "5").with_context(|| format!("cannot write {path}"))
}

/// Reads the values from `/proc`.
pub(super) fn read_usage(id: u32) -> Result<ProcessUsage> {
    let read = |file: &str| {
        let path = format!("/proc/{id}/{file}");
        std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))
    };
    let cpu_seconds = cpu_seconds(&read("stat")?).context("/proc/<id>/stat has no times")?;
    let status = read("status")?;
    let memory =
        |field: &str| mebibytes(&status, field).with_context(|| format!("/proc/<id>/status has no {field}"));
    Ok(ProcessUsage {
        cpu_seconds,
        rss_mib: memory("VmRSS:")?,
        peak_mib: memory("VmHWM:")?,
    })
}

/// The CPU time in seconds that a process and its descendants have used.
pub(super) fn tree_cpu_seconds(id: u32) -> Result<f64> {
    let mut seconds = read_usage(id)?.cpu_seconds;
    let tasks = format!("/proc/{id}/task");
    for task in std::fs::read_dir(&tasks).with_context(|| format!("cannot read {tasks}"))? {
        // The thread may have just exited, in which case it has no children.
        let children = std::fs::read_to_string(task?.path().join("children")).unwrap_or_default();
        for child in children.split_whitespace() {
            seconds += tree_cpu_seconds(child.parse()?)?;
        }
    }
    Ok(seconds)
}

/// Total bytes that a process has written to disk.
pub(super) fn bytes_to_disk(id: u32) -> Result<u64> {
    let path = format!("/proc/{id}/io");
    let read = std::fs::read_to_string(&path).with_context(|| format!("cannot read {path}"))?;
    let written = read.lines().find_map(|line| line.strip_prefix("write_bytes: "));
    let written = written.with_context(|| format!("{path} has no write_bytes"))?;
    Ok(written.trim().parse()?)
}

/// Reads the 14th and the 15th field of `/proc/<pid>/stat`. The second field is a name in parentheses and may contain anything,
/// so the fields are counted from the last parenthesis.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let kernel: f64 = fields.next()?.parse().ok()?;
    Some((user + kernel) / TICKS_PER_SECOND)
}

fn mebibytes(status: &str, field: &str) -> Option<f64> {
    let line = status.lines().find(|line| line.starts_with(field))?;
    let kib: f64 = line.split_whitespace().nth(1)?.parse().ok()?;
    Some(kib / 1_024.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_time_is_parsed_when_the_name_contains_a_parenthesis() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194560 100 0 0 0 150 50 0 0 20 0 4 0 100 1 1";
        assert_eq!(cpu_seconds(stat), Some(2.0));
    }

    #[test]
    fn this_process_uses_memory() {
        let used = read_usage(std::process::id()).unwrap();
        assert!(used.rss_mib > 1.0 && used.peak_mib >= used.rss_mib);
    }
}
