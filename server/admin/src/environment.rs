//! The host and the user account of this process.

use crate::server_stats::full_version;
use nix::sys::utsname::{UtsName, uname};
use nix::unistd::{Uid, User};
use std::env;
use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::LazyLock;

/// The account that this process runs as.
fn account() -> Option<User> {
    User::from_uid(Uid::effective()).ok().flatten()
}

/// The user name, or the numeric uid if the user has no name, as may be the case in a container.
pub fn user() -> String {
    account().map_or_else(|| Uid::effective().to_string(), |account| account.name)
}

/// The response to `envi`. It has all of ZooKeeper's keys, including the JVM's, because tools
/// expect them. It is computed at startup, because looking up the user account would block the
/// thread that serves clients.
pub static ENVIRONMENT: LazyLock<String> = LazyLock::new(|| {
    let kernel = uname().ok();
    let kernel = |name: fn(&UtsName) -> &OsStr| {
        let text = kernel.as_ref().map(name).unwrap_or_default();
        text.to_string_lossy().into_owned()
    };
    let home = account().map_or_else(PathBuf::new, |account| account.dir);
    let dir = env::current_dir().unwrap_or_default();
    let lines = [
        ("zookeeper.version", full_version()),
        ("host.name", kernel(UtsName::nodename)),
        ("java.version", "none".to_string()),
        ("java.vendor", "none".to_string()),
        ("java.home", String::new()),
        ("java.class.path", String::new()),
        ("java.library.path", String::new()),
        ("java.io.tmpdir", env::temp_dir().display().to_string()),
        ("java.compiler", "<NA>".to_string()),
        ("os.name", kernel(UtsName::sysname)),
        ("os.arch", env::consts::ARCH.to_string()),
        ("os.version", kernel(UtsName::release)),
        ("user.name", user()),
        ("user.home", home.display().to_string()),
        ("user.dir", dir.display().to_string()),
    ];
    let lines = lines.map(|(key, value)| format!("{key}={value}\n"));
    format!("Environment:\n{}", lines.concat())
});
