//! Rewrites `zoo.cfg` and the dynamic configuration file after a reconfiguration.
//!
//! The membership is written to a new file, `zoo.cfg.dynamic.VERSION`. Then `zoo.cfg` is replaced
//! atomically by a copy that names this file and has no server lines. In ZooKeeper:
//! `QuorumPeerConfig.writeDynamicConfig` and `editStaticConfig`.

use super::{Diagnostics, ZooCfg, properties};
use gamekeeper_core::base::Zxid;
use gamekeeper_core::members::Members;
use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

/// Writes `members` to the configuration file at `path` and its dynamic configuration file.
///
/// # Errors
/// The files cannot be written, or they no longer list `expected`. In the second case the operator
/// has edited them for the next start, and that edit must not be overwritten.
pub fn rewrite(
    path: &Path,
    expected: &Members,
    members: &Members,
    version: Zxid,
) -> io::Result<()> {
    let found = ZooCfg::read(path, &mut Diagnostics::default()).map_err(io::Error::other)?;
    if found.members() != *expected {
        // The operator may have made the change, or an attempt that failed only in its last sync.
        if found.members() == *members {
            return File::open(fs::canonicalize(path)?.with_file_name(""))?.sync_all();
        }
        return Err(io::Error::other(
            "its server lines were edited after this server started",
        ));
    }
    let path = std::path::absolute(path)?;
    let old = properties::load(&path).map_err(io::Error::other)?;
    let like = fs::metadata(&path)?;
    // Do not replace a read-only file. The rename below would succeed, because it needs write
    // permission only on the directory.
    if like.permissions().readonly() {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let target = fs::canonicalize(&path)?;
    let dynamic = with_suffix(&target, &format!(".dynamic.{:x}", version.0));
    replace(&dynamic, members.to_string().as_bytes(), &like)?;
    let backup = with_suffix(&target, ".bak");
    if !backup.exists() {
        replace(&backup, &old, &like)?;
    }
    let mut added = format!(
        "dynamicConfigFile={}\n",
        properties::escape(&dynamic.to_string_lossy())
    );
    // The only remaining member must not restart standalone, because it must keep its quorum port.
    if members.0.len() == 1 && found.standalone {
        added.insert_str(0, "standaloneEnabled=false\n");
    }
    let is_replaced = |key: &str| {
        let key = key.strip_prefix("zookeeper.").unwrap_or(key);
        key.starts_with("server.") || key == "dynamicConfigFile"
    };
    let mut new = properties::without(&old, is_replaced).map_err(io::Error::other)?;
    new.extend(added.bytes());
    replace(&target, &new, &like)
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Replaces a file atomically and durably. The file gets the mode of `like`, and also the owner of
/// `like` if this process has permission to set it.
fn replace(path: &Path, content: &[u8], like: &Metadata) -> io::Result<()> {
    let dir = path.parent().expect("an absolute path of a file");
    let mut file = NamedTempFile::new_in(dir)?;
    file.write_all(content)?;
    file.as_file().set_permissions(like.permissions())?;
    let _best_effort = fchown(file.as_file(), Some(like.uid()), Some(like.gid()));
    file.as_file().sync_all()?;
    file.persist(path)?;
    File::open(dir)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_server_lines_change_and_an_edit_is_kept() {
        let dir = tempfile::Builder::new().prefix("é ").tempdir().unwrap();
        let path = dir.path().join("zoo.cfg");
        let data_dir = properties::escape(&dir.path().to_string_lossy());
        let kept = format!("# comment\r\ndataDir={data_dir}\nclientPort=1");
        let old = format!("server.1=a:1:\\\n  2\nserver.2 = b:1:2\n{kept}");
        fs::write(&path, &old).unwrap();
        fs::write(dir.path().join("myid"), "1").unwrap();
        let read = || {
            ZooCfg::read(&path, &mut Diagnostics::default())
                .unwrap()
                .members()
        };
        let first = read();
        let second = Members::numbered(3, 1);
        rewrite(&path, &first, &second, Zxid(0xa)).unwrap();
        assert_eq!(read(), second);
        assert!(
            fs::read_to_string(&path)
                .unwrap()
                .starts_with(&kept.replace('\r', ""))
        );
        assert!(dir.path().join("zoo.cfg.dynamic.a").exists());
        assert_eq!(
            fs::read_to_string(dir.path().join("zoo.cfg.bak")).unwrap(),
            old
        );
        assert!(rewrite(&path, &first, &Members::numbered(2, 0), Zxid(0xb)).is_err());
        assert_eq!(read(), second);
    }
}
