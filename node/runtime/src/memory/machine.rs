//! The resources of the machine or of the process's cgroup, read from Linux kernel files. On other systems, or if the files
//! cannot be read, conservative defaults apply.

use std::fs;
use std::path::Path;

use super::pools::MEMORY_MIN;
use crate::byte_count::ByteCount;

/// The default for the memory of the machine.
const FALLBACK_MEMORY_BYTES: u64 = 4 << 30;
/// The default for the number of files that a process may open.
const FALLBACK_OPEN_FILES: u32 = 1_024;

/// The default memory limit of a node: three quarters of the limit of its cgroup, which it has for itself; without such a limit,
/// half of the machine's memory, which it shares with other processes.
pub fn default_memory_limit() -> ByteCount {
    ByteCount(default_limit(machine_memory(), cgroup_memory()))
}

/// The memory of the machine, or the limit of the process's cgroup if that is less.
pub fn total_memory() -> ByteCount {
    let machine = machine_memory().unwrap_or(FALLBACK_MEMORY_BYTES);
    ByteCount(cgroup_memory().unwrap_or(machine).min(machine))
}

fn machine_memory() -> Option<u64> {
    parse_kib_field(&read("/proc/meminfo"), "MemTotal:")
}

fn cgroup_memory() -> Option<u64> {
    cgroup_limit(Path::new("/sys/fs/cgroup"), &read("/proc/self/cgroup"))
}

/// The number of files that this process may open.
pub fn open_file_limit() -> u32 {
    parse_open_file_limit(&read("/proc/self/limits")).unwrap_or(FALLBACK_OPEN_FILES)
}

/// The number of files that this process has open; 0 if it is unknown.
pub fn open_file_count() -> u64 {
    fs::read_dir("/proc/self/fd").map_or(0, |files| files.count() as u64)
}

/// The resident memory of this process.
pub fn resident_memory() -> Option<u64> {
    parse_kib_field(&read("/proc/self/status"), "VmRSS:")
}

fn read(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn default_limit(machine: Option<u64>, cgroup: Option<u64>) -> u64 {
    let machine = machine.unwrap_or(FALLBACK_MEMORY_BYTES);
    let bytes = match cgroup.filter(|limit| *limit < machine) {
        Some(limit) => limit / 4 * 3,
        None => machine / 2,
    };
    bytes.max(MEMORY_MIN.0)
}

/// The value of a field in a procfs file, in bytes.
fn parse_kib_field(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kibibytes << 10)
}

/// The smallest memory limit of the process's cgroup and its ancestors, for cgroup v1 or v2.
fn cgroup_limit(root: &Path, membership: &str) -> Option<u64> {
    let limits = membership.lines().filter_map(|line| {
        let mut fields = line.splitn(3, ':').skip(1);
        let controllers = fields.next()?;
        let path = fields.next()?;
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
    let ancestors = own
        .ancestors()
        .take_while(|directory| directory.starts_with(root));
    let limit = |directory: &Path| {
        fs::read_to_string(directory.join(file))
            .ok()?
            .trim()
            .parse::<u64>()
            .ok()
    };
    ancestors.filter_map(limit).min()
}

/// The soft limit of open files in `/proc/self/limits`.
fn parse_open_file_limit(text: &str) -> Option<u32> {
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

    fn write_cgroup_file(directory: &Path, path: &str, file: &str, text: &str) {
        let directory = directory.join(path);
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(file), text).unwrap();
    }

    #[test]
    fn smallest_ancestor_limit_applies_in_cgroup_v1_and_v2() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path();
        write_cgroup_file(root, "service/covey", "memory.max", "max\n");
        write_cgroup_file(root, "service", "memory.max", "2147483648\n");
        write_cgroup_file(root, "memory/box", "memory.limit_in_bytes", "1073741824\n");
        assert_eq!(cgroup_limit(root, "0::/service/covey\n"), Some(2 << 30));
        assert_eq!(cgroup_limit(root, "4:cpu:/x\n3:memory:/box\n"), Some(1 << 30));
        assert_eq!(cgroup_limit(root, "0::/elsewhere\n"), None);
    }

    #[test]
    fn default_is_three_quarters_of_cgroup_limit_or_half_of_machine() {
        assert_eq!(default_limit(Some(16 << 30), Some(4 << 30)), 3 << 30);
        // If there is no limit, version 1 reports a number that is larger than any machine's memory.
        assert_eq!(default_limit(Some(16 << 30), Some(1 << 62)), 8 << 30);
        assert_eq!(default_limit(Some(256 << 20), None), MEMORY_MIN.0);
    }

    #[test]
    fn procfs_files_are_parsed() {
        let table = "MemTotal:       16384 kB\nMemFree: 1 kB\n";
        assert_eq!(parse_kib_field(table, "MemTotal:"), Some(16 << 20));
        assert_eq!(parse_kib_field(table, "Swap:"), None);
        let limits = "Limit   Soft Limit   Hard Limit   Units\nMax open files            1024                 524288               files\n";
        assert_eq!(parse_open_file_limit(limits), Some(1_024));
    }
}
