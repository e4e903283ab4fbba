//! A copy of a server's data, for comparing servers that may have diverged.

use gamekeeper_core::base::{SessionId, Zxid};
use gamekeeper_core::proto::{Acl, Stat};
use gamekeeper_core::server::Server;
use std::collections::BTreeMap;

/// What a server holds and reports at one moment. It does not depend on the server's digest.
#[derive(Clone, Debug, Default)]
pub struct Inspection {
    pub zxid: Zxid,
    nodes: BTreeMap<String, Znode>,
    pub sessions: Vec<(SessionId, u32)>,
    pub reports_mismatch: bool,
}

#[derive(Clone, PartialEq, Debug)]
struct Znode {
    data: Option<Vec<u8>>,
    acl: Vec<Acl>,
    stat: Stat,
}

impl Inspection {
    pub fn of(server: &Server) -> Inspection {
        let database = server.database();
        Inspection {
            zxid: database.last_zxid(),
            nodes: database
                .tree()
                .nodes()
                .into_iter()
                .map(|node| {
                    let znode = Znode {
                        data: node.data().map(<[u8]>::to_vec),
                        acl: node.acl().to_vec(),
                        stat: node.stat(),
                    };
                    (node.path().to_string(), znode)
                })
                .collect(),
            sessions: database.sessions().iter().collect(),
            reports_mismatch: server.service().digest_check().mismatch().is_some(),
        }
    }

    pub fn has_data_of(&self, other: &Inspection) -> bool {
        self.nodes == other.nodes && self.sessions == other.sessions
    }
}
