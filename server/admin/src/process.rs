//! The resource usage of this process, from Linux's `/proc`.

use nix::unistd::{SysconfVar, sysconf};
use std::fs;
use std::sync::LazyLock;
use std::time::Duration;

/// The host's boot time since the Unix epoch. It is read once, because it moves when the clock is set,
/// which would look like a restart of the process.
static BOOT_TIME: LazyLock<Option<Duration>> = LazyLock::new(read_boot_time);

/// Uses the clocks, because the systemd unit hides `/proc/stat`.
#[cfg(target_os = "linux")]
fn read_boot_time() -> Option<Duration> {
    use nix::time::ClockId;
    let read = |clock: ClockId| clock.now().ok().map(Duration::from);
    read(ClockId::CLOCK_REALTIME)?.checked_sub(read(ClockId::CLOCK_BOOTTIME)?)
}

#[cfg(not(target_os = "linux"))]
fn read_boot_time() -> Option<Duration> {
    None
}

pub struct Usage {
    pub cpu_seconds: f64,
    pub start_unix_seconds: u64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    pub threads: u64,
}

impl Usage {
    /// Returns `None` on a system without `/proc`.
    pub fn read() -> Option<Usage> {
        let stat = fs::read_to_string("/proc/self/stat").ok()?;
        // Fields are numbered as in proc_pid_stat(5). Field 2, the name, may contain spaces.
        let (_, fields) = stat.rsplit_once(") ")?;
        let field = |number: usize| fields.split(' ').nth(number - 3)?.parse::<u64>().ok();
        let constant = |name| u64::try_from(sysconf(name).ok()??).ok();
        let ticks_per_second = constant(SysconfVar::CLK_TCK)?;
        let since_boot = Duration::from_millis(field(22)? * 1000 / ticks_per_second);
        Some(Usage {
            cpu_seconds: (field(14)? + field(15)?) as f64 / ticks_per_second as f64,
            start_unix_seconds: ((*BOOT_TIME)? + since_boot).as_secs(),
            resident_bytes: field(24)? * constant(SysconfVar::PAGE_SIZE)?,
            virtual_bytes: field(23)?,
            threads: field(20)?,
        })
    }
}
