//! The real kernel and processor.

use gamekeeper_tracee::Cpu;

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
