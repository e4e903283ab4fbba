//! Measures a read without evaluating it. The *weight* of a read bounds both the bytes of its
//! response and its [work].

use crate::base::limits::SMALL_RESPONSE_BYTES;
use crate::base::work;
use crate::proto::{ReadOp, ReadRequest};
use crate::service::tree::{DataTree, Node};

/// What a connection's queued writes may add to a response, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Growth {
    /// The size of the largest write, whose data or ACL a read may return.
    pub node: usize,
    /// The weight of the nodes that the writes create, which a list may contain.
    pub list: usize,
}

/// The weight of a list, `multiRead` or `getAcl`. Returns `None` for other reads, and if the weight
/// exceeds `max`, which also bounds the work of this function. `check_work` is the work of one ACL
/// check.
pub fn weigh(
    tree: &DataTree,
    read: &ReadRequest,
    check_work: usize,
    growth: Growth,
    max: usize,
) -> Option<usize> {
    let fixed = |path: &str| SMALL_RESPONSE_BYTES + work::FRAME + path.len() + check_work;
    let single = |path: &str, size: fn(&Node) -> usize| {
        Some(fixed(path) + tree.get(path).map_or(0, size).max(growth.node))
    };
    let list = |path: &str, max: usize| {
        let node = tree.get(path);
        let visits = node.map_or(0, Node::child_count) * (work::LOOKUP + work::VISIT);
        let names = (visits <= max).then(|| node.map_or(0, |node| tree.child_name_bytes(node)))?;
        Some(fixed(path) + visits + names + growth.list)
    };
    let weight = match read {
        ReadRequest::GetChildren(read) | ReadRequest::GetChildren2(read) => list(&read.path, max),
        ReadRequest::GetAcl { path } => single(path, |node| {
            node.acl().len() * work::LOOKUP + node.acl().bytes()
        }),
        ReadRequest::MultiRead(ops) => ops.iter().try_fold(0, |sum, op| {
            let left = max.checked_sub(sum)?;
            let weight = match op {
                ReadOp::GetData { path } => single(path, Node::data_len),
                ReadOp::GetChildren { path } => list(path, left),
            };
            Some(sum + weight?)
        }),
        _ => None,
    };
    weight.filter(|weight| *weight <= max)
}
