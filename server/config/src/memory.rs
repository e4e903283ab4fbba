//! The memory that this process may use, and the default memory budget that follows from it.

use gamekeeper_core::base::limits::{BUDGET_BYTES_DEFAULT, BUDGET_BYTES_MIN};
use std::fs;
use std::path::Path;

/// The default of `gamekeeper.memoryBudgetBytes`. It leaves five eighths of the memory to the tree,
/// the connections and the allocator.
pub fn default_budget_bytes() -> usize {
    let share = limit_bytes().map_or(u64::MAX, |bytes| bytes / 8 * 3);
    share.clamp(BUDGET_BYTES_MIN as u64, BUDGET_BYTES_DEFAULT as u64) as usize
}

/// The host's memory or the cgroup's limit, whichever is less.
pub fn limit_bytes() -> Option<u64> {
    let groups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let limit = cgroup_limit_bytes(Path::new("/sys/fs/cgroup"), &groups);
    limit.into_iter().chain(host_bytes()).min()
}

/// The host's memory. The systemd unit hides `/proc/meminfo`, so this uses a system call.
#[cfg(target_os = "linux")]
fn host_bytes() -> Option<u64> {
    Some(nix::sys::sysinfo::sysinfo().ok()?.ram_total())
}

#[cfg(not(target_os = "linux"))]
fn host_bytes() -> Option<u64> {
    None
}

/// The lowest limit of the cgroups that `groups` lists and of their ancestors. The ancestors include
/// `root`, which is where a container sees its own cgroup.
fn cgroup_limit_bytes(root: &Path, groups: &str) -> Option<u64> {
    let limit_of = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let names: &[&str] = if controllers.is_empty() {
            &["memory.max", "memory.high"]
        } else {
            &["memory.limit_in_bytes"]
        };
        let dirs = Path::new(group)
            .ancestors()
            .map(|group| root.join(controllers).join(group));
        dirs.flat_map(|dir| names.iter().map(move |name| dir.join(name)))
            .filter_map(|file| fs::read_to_string(file).ok()?.trim().parse::<u64>().ok())
            .min()
    };
    groups.lines().filter_map(limit_of).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_limit_of_a_cgroup_and_its_ancestors_applies() {
        let root = tempfile::tempdir().unwrap();
        for (file, text) in [
            ("pod/memory.max", "300\n"),
            ("pod/a/memory.max", "max\n"),
            ("pod/b/memory.high", "200\n"),
            ("memory/memory.limit_in_bytes", "500\n"),
            ("memory/c/memory.limit_in_bytes", "400\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, text).unwrap();
        }
        for (groups, expected) in [
            ("0::/", None),
            ("0::/pod/a", Some(300)),
            ("0::/pod/b", Some(200)),
            ("5:cpu:/pod\n4:memory:/c\n0::/", Some(400)),
            ("4:memory:/a/path/on:the/host", Some(500)),
        ] {
            assert_eq!(
                cgroup_limit_bytes(root.path(), groups),
                expected,
                "{groups}"
            );
        }
    }
}
