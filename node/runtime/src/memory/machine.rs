//! The resources of the machine or of the process's cgroup, read from Linux kernel files. On other systems, or if the files
//! cannot be read, conservative defaults apply.

use std::fs;
use std::path::Path;

use super::division::MEMORY_MIN;
use crate::byte_count::ByteCount;

/// The default for the memory of the machine.
const ASSUMED: u64 = 4 << 30;
/// The default for the number of files that a process may open.
const ASSUMED_FILES: u32 = 1_024;

/// The default memory limit of a node: three quarters of the limit of its cgroup, which it has for itself; without such a limit,
/// half of the machine's memory, which it shares with other processes.
pub fn memory_of_this_machine() -> ByteCount {
    ByteCount(default_of(machine_memory(), group_memory()))
}

/// The memory of the machine, or the limit of the process's cgroup if that is less.
pub fn memory_there_is() -> ByteCount {
    let machine = machine_memory().unwrap_or(ASSUMED);
    ByteCount(group_memory().unwrap_or(machine).min(machine))
}

fn machine_memory() -> Option<u64> {
    kibibytes(&read("/proc/meminfo"), "MemTotal:")
}

fn group_memory() -> Option<u64> {
    limit_of_group(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"))
}

/// The number of files that this process may open.
pub fn open_files_of_this_process() -> u32 {
    open_files(&read("/proc/self/limits")).unwrap_or(ASSUMED_FILES)
}

/// The number of files that this process has open; 0 if it is unknown.
pub fn opened_by_this_process() -> u64 {
    fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64)
}

/// The resident memory of this process.
pub fn resident_of_this_process() -> Option<u64> {
    kibibytes(&read("/proc/self/status"), "VmRSS:")
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn default_of(machine: Option<u64>, group: Option<u64>) -> u64 {
    let machine = machine.unwrap_or(ASSUMED);
    let wanted = match group.filter(|limit| *limit < machine) {
        Some(limit) => limit / 4 * 3,
        None => machine / 2,
    };
    wanted.max(MEMORY_MIN.0)
}

/// The value of a field in a procfs file, in bytes.
fn kibibytes(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes << 10)
}

/// The smallest memory limit of the process's cgroup and its ancestors, for cgroup v1 or v2.
fn limit_of_group(root: &Path, membership: &str) -> Option<u64> {
    let limits = membership.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, path) = (fields.next()?, fields.next()?);
        match controllers {
            "" => smallest_limit(root, path, "memory.max"),
            named if named.split(',').any(|name| name == "memory") => {
                smallest_limit(&root.join("memory"), path, "memory.limit_in_bytes")
            }
            _ => None,
        }
    });
    limits.min()
}

/// In a container the process often sees its own cgroup as the root, although its membership has another path. In this case only
/// the root has the file.
fn smallest_limit(root: &Path, path: &str, file: &str) -> Option<u64> {
    let own = root.join(path.trim_start_matches('/'));
    let above = own.ancestors().take_while(|folder| folder.starts_with(root));
    let limit = |folder: &Path| {
        fs::read_to_string(folder.join(file))
            .ok()?
            .trim()
            .parse::<u64>()
            .ok()
    };
    above.filter_map(limit).min()
}

/// The soft limit of open files in `/proc/self/limits`.
fn open_files(text: &str) -> Option<u32> {
    let line = text
        .lines()
        .find_map(|line| line.strip_prefix("Max open files"))?;
    match line.split_whitespace().next()? {
        "unlimited" => Some(u32::MAX),
        number => number.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(folder: &Path, path: &str, file: &str, text: &str) {
        let folder = folder.join(path);
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(file), text).unwrap();
    }

    #[test]
    fn the_smallest_limit_above_the_process_counts_in_both_versions() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        group(root, "service/covey", "memory.max", "max\n");
        group(root, "service", "memory.max", "2147483648\n");
        group(root, "memory/box", "memory.limit_in_bytes", "1073741824\n");
        assert_eq!(limit_of_group(root, "0::/service/covey\n"), Some(2 << 30));
        assert_eq!(limit_of_group(root, "4:cpu:/x\n3:memory:/box\n"), Some(1 << 30));
        assert_eq!(limit_of_group(root, "0::/elsewhere\n"), None);
    }

    #[test]
    fn a_limit_leaves_a_quarter_and_a_machine_without_one_a_half() {
        assert_eq!(default_of(Some(16 << 30), Some(4 << 30)), 3 << 30);
        // If there is no limit, version 1 reports a number that is larger than any machine's memory.
        assert_eq!(default_of(Some(16 << 30), Some(1 << 62)), 8 << 30);
        assert_eq!(default_of(Some(256 << 20), None), MEMORY_MIN.0);
    }

    #[test]
    fn the_kernels_files_are_understood() {
        let table = "MemTotal:       16384 kB\nMemFree: 1 kB\n";
        assert_eq!(kibibytes(table, "MemTotal:"), Some(16 << 20));
        assert_eq!(kibibytes(table, "Swap:"), None);
        let limits = "Limit   Soft Limit   Hard Limit   Units\nMax open files            1024                 524288               files\n";
        assert_eq!(open_files(limits), Some(1_024));
    }
}
