//! `LogIsFirst`: a server may apply a committed transaction before its own log is durable, but
//! nothing else on its disk may get ahead of that log. The log must therefore be durable before
//! the server gives its own snapshot a name, and before it acts on a committed configuration.

use super::disk_corruption::SNAPSHOT_PREFIX;
use gamekeeper_core::base::{DiskOp, Event, Output, Zxid};
use std::collections::BTreeSet;

/// The check of one process.
#[derive(Debug, Default)]
pub struct LogFirst {
    delivered: Zxid,
    configurations: BTreeSet<Zxid>,
}

impl LogFirst {
    /// Returns what the output does and up to which zxid the log must be durable, if it must.
    pub fn requirement(&mut self, output: &Output) -> Option<(&'static str, Zxid)> {
        match output {
            Output::Event(Event::Configuration(configuration)) => {
                self.configurations.insert(configuration.zxid);
                None
            }
            Output::Event(Event::Delivered { zxid, .. }) => {
                self.delivered = *zxid;
                let is_configuration = self.configurations.remove(zxid);
                is_configuration.then_some(("applies the configuration", *zxid))
            }
            Output::Disk(request) => {
                let DiskOp::Rename { to, .. } = &request.op else {
                    return None;
                };
                let (_generation, zxid) = to.strip_prefix(SNAPSHOT_PREFIX)?.split_once('.')?;
                let zxid = Zxid(u64::from_str_radix(zxid, 16).ok()?);
                // A later snapshot comes from the leader, and replaces the log.
                (zxid <= self.delivered).then_some(("completes the snapshot", zxid))
            }
            _ => None,
        }
    }
}
