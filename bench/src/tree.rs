//! The znodes of a workload.

use crate::session::Session;
use bytes::Bytes;
use gamekeeper_protocol::{
    Acl, CreateOp, CreateRequest, ErrorCode, MultiOp, Request, WriteRequest,
};
use std::io::Result;

const ROOT: &str = "/zkbench";
/// A client could not list, and therefore not delete, a million children of one parent.
const CHILDREN_MAX: usize = 1000;
/// These two keep a `multi` far below the default `jute.maxbuffer`, unless it has only one znode.
const MULTI_ZNODES_MAX: usize = 100;
const MULTI_VALUE_BYTES_MAX: usize = 100_000;
const MULTIS_IN_FLIGHT: usize = 16;

pub struct Tree {
    pub znodes: usize,
    pub value_bytes: usize,
}

impl Tree {
    /// Returns a znode's path. It includes the value size, so that runs with different sizes do not
    /// read each other's values.
    pub fn path(&self, znode: usize) -> String {
        let parent = znode / CHILDREN_MAX;
        format!("{ROOT}/{}-{parent}/{znode}", self.value_bytes)
    }

    pub fn value(&self) -> Bytes {
        vec![b'x'; self.value_bytes].into()
    }

    /// Creates the znodes that no earlier run has created.
    pub async fn create(&self, session: &mut Session) -> Result<()> {
        let last = Request::exists(&self.path(self.znodes - 1), false);
        if session.call(&last).await?.code == ErrorCode::Ok {
            return Ok(());
        }
        let paths = self.list_with_parents();
        let value = self.value();
        let per_multi = (MULTI_VALUE_BYTES_MAX / value.len().max(1)).clamp(1, MULTI_ZNODES_MAX);
        for batch in paths.chunks(per_multi * MULTIS_IN_FLIGHT) {
            for multi in batch.chunks(per_multi) {
                let create = |path: &String| MultiOp::Create(build_create(path, &value));
                session.send(&WriteRequest::Multi(multi.iter().map(create).collect()).into());
            }
            let mut is_created = true;
            while session.in_flight() > 0 {
                is_created &= session.receive().await?.is_successful_multi();
            }
            // One existing znode fails its whole `multi`.
            if !is_created {
                create_individually(session, batch, &value).await?;
            }
        }
        Ok(())
    }

    /// Returns all paths, each parent before its children.
    fn list_with_parents(&self) -> Vec<String> {
        let mut paths = vec![ROOT.to_string()];
        for znode in 0..self.znodes {
            let path = self.path(znode);
            if znode.is_multiple_of(CHILDREN_MAX) {
                let (parent, _) = path.rsplit_once('/').expect("an absolute path");
                paths.push(parent.to_string());
            }
            paths.push(path);
        }
        paths
    }
}

async fn create_individually(session: &mut Session, paths: &[String], value: &Bytes) -> Result<()> {
    for path in paths {
        session.send(&WriteRequest::Create(build_create(path, value)).into());
    }
    while session.in_flight() > 0 {
        let reply = session.receive().await?;
        if reply.code != ErrorCode::NodeExists {
            reply.check()?;
        }
    }
    Ok(())
}

fn build_create(path: &str, value: &Bytes) -> CreateRequest {
    CreateRequest {
        op: CreateOp::Create,
        path: path.into(),
        data: Some(value.clone()),
        acl: Some(Acl::open()),
        flags: 0,
    }
}
