//! The real kernel and processor.

use gamekeeper_tracee::Cpu;
use std::collections::BTreeMap;
use std::fs;
use std::sync::LazyLock;

/// Describes the kernel and the CPU. Generated code can detect the CPU's features, so the
/// description includes their checksum.
pub static HOST: LazyLock<BTreeMap<String, String>> = LazyLock::new(|| {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let kernel = format!("Linux {}", read("/proc/sys/kernel/osrelease").trim());
    let cpus = read("/proc/cpuinfo");
    let field = |name: &str| {
        let found = cpus
            .lines()
            .filter_map(|line| line.split_once(':'))
            .find(|(key, _)| key.trim() == name);
        found.map_or("unknown", |(_, value)| value.trim())
    };
    let cpu = format!(
        "{} (family {}, model {}, stepping {}, features {:08x})",
        field("model name"),
        field("cpu family"),
        field("model"),
        field("stepping"),
        crc32fast::hash(field("flags").as_bytes())
    );
    BTreeMap::from([("kernel".into(), kernel), ("CPU".into(), cpu)])
});

/// Checks that `host` can execute what the profile `wanted` announces to programs.
pub fn check_cpu(wanted: Cpu, host: Cpu) -> Result<(), String> {
    let missing = wanted.missing_on(host).join(", ");
    if missing.is_empty() {
        return Ok(());
    }
    Err(format!(
        "`cpu = \"{wanted}\"` needs features that this processor lacks ({missing}); use another \
         machine, or change `cpu` in the system file, which changes every run"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_must_have_the_features_of_the_profile() {
        assert_eq!(check_cpu(Cpu::V2, Cpu::V3), Ok(()));
        let error = check_cpu(Cpu::V3, Cpu::V2).unwrap_err();
        assert!(error.contains("avx2") && !error.contains("sse"), "{error}");
    }
}
