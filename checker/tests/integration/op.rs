//! Constructors for the requests of handwritten histories.

use gamekeeper_checker::history::{Acl, Op, Path, WatchKind, WatchMode};

pub fn get(path: impl Into<Path>) -> Op {
    let path = path.into();
    let watch = false;
    Op::Get { path, watch }
}

pub fn get_watching(path: impl Into<Path>) -> Op {
    let path = path.into();
    let watch = true;
    Op::Get { path, watch }
}

pub fn exists(path: impl Into<Path>) -> Op {
    let path = path.into();
    let watch = false;
    Op::Exists { path, watch }
}

pub fn exists_watching(path: impl Into<Path>) -> Op {
    let path = path.into();
    let watch = true;
    Op::Exists { path, watch }
}

pub fn children(path: impl Into<Path>) -> Op {
    let path = path.into();
    let watch = false;
    let stat = false;
    Op::Children { path, watch, stat }
}

pub fn children2(path: impl Into<Path>) -> Op {
    let path = path.into();
    let watch = false;
    let stat = true;
    Op::Children { path, watch, stat }
}

pub fn create(path: impl Into<Path>, data: &str) -> Op {
    Op::Create {
        path: path.into(),
        data: Some(data.into()),
        acl: Acl::open(),
        ephemeral: false,
        server_deletion: None,
        sequential: false,
        stat: false,
    }
}

pub fn set(path: impl Into<Path>, data: &str, version: i32) -> Op {
    Op::Set {
        path: path.into(),
        data: Some(data.into()),
        version,
    }
}

pub fn delete(path: impl Into<Path>, version: i32) -> Op {
    let path = path.into();
    Op::Delete { path, version }
}

pub fn check(path: impl Into<Path>, version: i32) -> Op {
    let path = path.into();
    Op::Check { path, version }
}

pub fn set_acl(path: impl Into<Path>, acl: &[Acl], version: i32) -> Op {
    let path = path.into();
    let acl = acl.into();
    Op::SetAcl { path, acl, version }
}

pub fn add_watch(path: impl Into<Path>, mode: WatchMode) -> Op {
    let path = path.into();
    Op::AddWatch { path, mode }
}

pub fn remove_watches(path: impl Into<Path>, watches: WatchKind) -> Op {
    let path = path.into();
    Op::RemoveWatches { path, watches }
}

pub fn check_watches(path: impl Into<Path>, watches: WatchKind) -> Op {
    let path = path.into();
    Op::CheckWatches { path, watches }
}
