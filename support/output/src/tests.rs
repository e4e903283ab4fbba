use super::*;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::process::Command;
use tempfile::TempDir;

const NO_INPUTS: [&Path; 0] = [];

fn mode(path: &Path) -> u32 {
    path.metadata().unwrap().permissions().mode() & 0o777
}

fn write_readable(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o644)).unwrap();
}

#[test]
fn input_is_rejected_under_every_name_even_if_it_is_empty_or_an_earlier_output() {
    let dir = TempDir::new().unwrap();
    let path = |name| dir.path().join(name);
    fs::write(path("input"), "").unwrap();
    fs::create_dir(path("sub")).unwrap();
    fs::hard_link(path("input"), path("hard")).unwrap();
    symlink("input", path("soft")).unwrap();
    for text in ["", "data"] {
        fs::write(path("input"), text).unwrap();
        for name in ["input", "hard", "soft", "sub/../input"] {
            let inputs = [path("missing"), path("sub"), path("input")];
            let error = check(&path(name), &inputs, "a page", || true).unwrap_err();
            assert_eq!(error.to_string(), "this is an input of the command");
        }
    }
}

#[test]
fn only_an_earlier_output_may_be_replaced_and_a_check_changes_nothing() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("out");
    let check = |path: &Path| check(path, &NO_INPUTS, "a page", || starts_with(path, "<page>"));
    check(&path).unwrap();
    assert!(!path.exists());
    for (text, is_allowed) in [
        ("", true),
        ("<page>1", true),
        ("<", false),
        ("data 12", false),
    ] {
        fs::write(&path, text).unwrap();
        assert_eq!(check(&path).is_ok(), is_allowed, "{text}");
        assert_eq!(check_unused(&path).is_ok(), text.is_empty(), "{text}");
        assert_eq!(fs::read_to_string(&path).unwrap(), text);
    }
    assert!(check(dir.path()).is_err());
    assert!(check(&dir.path().join("missing/out")).is_err());
}

#[test]
fn named_pipe_is_opened_only_for_the_write() {
    let dir = TempDir::new().unwrap();
    let pipe = dir.path().join("pipe");
    let status = Command::new("mkfifo").arg(&pipe).status().unwrap();
    assert!(status.success());
    // Without a reader, any open would block.
    check(&pipe, &[&pipe], "a page", || false).unwrap();
    check_unused(&pipe).unwrap();
    let original_mode = mode(&pipe);
    std::thread::scope(|scope| {
        scope.spawn(|| write_private(&pipe, b"data").unwrap());
        assert_eq!(fs::read(&pipe).unwrap(), b"data");
    });
    assert_eq!(mode(&pipe), original_mode);
}

#[test]
fn private_write_replaces_the_contents_and_the_mode() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("out");
    write_readable(&path, "a longer text");
    write_private(&path, b"short").unwrap();
    assert_eq!(fs::read(&path).unwrap(), b"short");
    assert_eq!(mode(&path), 0o600);
}

#[test]
fn private_file_has_one_writer_and_replaces_no_data() {
    let dir = TempDir::new().unwrap();
    let [new, empty, used] = ["new", "empty", "used"].map(|name| dir.path().join(name));
    write_readable(&empty, "");
    write_readable(&used, "data");
    for path in [&new, &empty] {
        let _first = create_private(path).unwrap();
        assert_eq!(mode(path), 0o600);
        let error = create_private(path).unwrap_err().to_string();
        assert!(error.contains("another process"), "{error}");
    }
    assert!(create_private(&used).is_err());
    assert_eq!(fs::read(&used).unwrap(), b"data");
    assert_eq!(mode(&used), 0o644);
}
