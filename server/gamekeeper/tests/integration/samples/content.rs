//! Lists a server's data in the form of a sample's file `content`, which `ci/server/write-samples.py`
//! has derived from the requests of its clients.

use crate::deployment::Host;
use gamekeeper_core::proto::{ReadRequest, Response};
use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// An import replaces this znode with its own membership.
const CONFIG: &str = "/zookeeper/config";

struct Node {
    path: String,
    data: Option<Vec<u8>>,
    acl: Vec<String>,
    /// czxid, mzxid and pzxid.
    zxids: [i64; 3],
    /// ctime and mtime.
    times: [i64; 2],
    /// version, cversion and aversion.
    versions: [i32; 3],
    owner: i64,
}

impl Node {
    fn to_line(&self) -> String {
        let Node { path, owner, .. } = self;
        let to_hex = |data: &Vec<u8>| data.iter().map(|byte| format!("{byte:02x}")).collect();
        let data: String = self.data.as_ref().map_or("null".into(), to_hex);
        let acl = self.acl.join(",");
        let [czxid, mzxid, pzxid] = self.zxids;
        let [ctime, mtime] = self.times;
        let [version, cversion, aversion] = self.versions;
        format!(
            "node {path} data={data} acl={acl} zxids={czxid:x},{mzxid:x},{pzxid:x} times={ctime},{mtime} \
             versions={version},{cversion},{aversion} owner={owner:x}"
        )
    }
}

fn add_nodes(mut lines: Vec<String>, nodes: &[Node]) -> Vec<String> {
    let listed = nodes.iter().filter(|node| node.path != CONFIG);
    lines.extend(listed.map(Node::to_line));
    lines.sort();
    lines
}

/// Decodes ZooKeeper's serialization, without the help of the code under test.
struct Input<'a>(&'a [u8]);

impl Input<'_> {
    fn take<const N: usize>(&mut self) -> [u8; N] {
        let bytes = self.0.split_off(..N).expect("is long enough");
        bytes.try_into().expect("has that length")
    }

    fn int(&mut self) -> i32 {
        i32::from_be_bytes(self.take())
    }

    fn long(&mut self) -> i64 {
        i64::from_be_bytes(self.take())
    }

    fn buffer(&mut self) -> Option<Vec<u8>> {
        let length = usize::try_from(self.int()).ok()?;
        Some(self.0.split_off(..length).expect("is long enough").into())
    }

    fn string(&mut self) -> String {
        String::from_utf8(self.buffer().expect("is not null")).expect("is UTF-8")
    }

    fn vector<T>(&mut self, read: impl Fn(&mut Self) -> T) -> Vec<T> {
        (0..self.int()).map(|_| read(self)).collect()
    }

    fn acl(&mut self) -> Vec<String> {
        self.vector(|from| format!("{}:{}:{}", from.int(), from.string(), from.string()))
    }

    fn node(&mut self, acls: &BTreeMap<i64, Vec<String>>) -> Option<Node> {
        let path = match self.string().as_str() {
            "/" => return None,
            "" => "/".into(),
            path => path.into(),
        };
        let data = self.buffer();
        let acl = acls[&self.long()].clone();
        let [czxid, mzxid, ctime, mtime] = [(); 4].map(|()| self.long());
        let versions = [(); 3].map(|()| self.int());
        let [owner, pzxid] = [(); 2].map(|()| self.long());
        Some(Node {
            path,
            data,
            acl,
            zxids: [czxid, mzxid, pzxid],
            times: [ctime, mtime],
            versions,
            owner,
        })
    }
}

/// Lists the sessions and znodes of an export.
pub fn of_export(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir.join("version-2")).expect("lists");
    let snapshot = files
        .flatten()
        .find(|file| file.file_name().to_string_lossy().starts_with("snapshot."));
    let bytes = fs::read(snapshot.expect("exists").path()).expect("reads");
    let mut from = Input(&bytes);
    assert_eq!((&from.take(), from.int(), from.long()), (b"ZKSN", 2, -1));
    let sessions = from.vector(|from| format!("session {:x} {}", from.long(), from.int()));
    let acls = BTreeMap::from_iter(from.vector(|from| (from.long(), from.acl())));
    let mut nodes: Vec<Node> = std::iter::from_fn(|| from.node(&acls)).collect();
    let parents: Vec<_> = nodes
        .iter()
        .filter_map(|node| Path::new(&node.path).parent().map(Path::to_owned))
        .collect();
    for node in &mut nodes {
        // The file counts the children that were created, and a client also sees the deletions.
        let children = parents.iter().filter(|parent| **parent == node.path);
        node.versions[1] = 2 * node.versions[1] - children.count() as i32;
    }
    add_nodes(sessions, &nodes)
}

/// Lists the znodes that a server reports to a client.
pub fn of_server(host: &Host) -> Vec<String> {
    let nodes = host.request(async |client| {
        client.add_auth("digest", "user:password").await?;
        client.sync("/").await?;
        let mut nodes = Vec::new();
        let mut pending = vec!["/".to_string()];
        while let Some(path) = pending.pop() {
            let children = client.children(&path, false).await?;
            let parent = path.trim_end_matches('/');
            pending.extend(children.iter().map(|name| format!("{parent}/{name}")));
            let (data, stat) = client.get(&path, false).await?;
            let request = ReadRequest::GetAcl {
                path: path.as_str().into(),
            };
            let (_, Response::GetAcl { acl, .. }) = client.submit(request).await? else {
                panic!("another response to getACL");
            };
            nodes.push(Node {
                path,
                data: data.map(Vec::from),
                acl: acl
                    .iter()
                    .map(|entry| format!("{}:{}:{}", entry.perms, entry.id.scheme, entry.id.id))
                    .collect(),
                zxids: [stat.czxid, stat.mzxid, stat.pzxid].map(|zxid| zxid.to_wire()),
                times: [stat.ctime, stat.mtime],
                versions: [stat.version, stat.cversion, stat.aversion],
                owner: stat.owner.0,
            });
        }
        Ok(nodes)
    });
    add_nodes(Vec::new(), &nodes.expect("lists"))
}

/// The part of a listing that a client can see: no sessions, and no owner of a container or TTL node.
pub fn keep_visible(lines: &[String]) -> Vec<String> {
    let nodes = lines.iter().filter(|line| line.starts_with("node "));
    nodes
        .map(|line| line.replace("owner=8000000000000000", "owner=0"))
        .map(|line| line.replace("owner=ff0000ffffffffff", "owner=0"))
        .collect()
}

/// The paths, data and ACLs in a listing that do not depend on any session.
pub fn keep_persistent(lines: &[String]) -> Vec<String> {
    keep_visible(lines)
        .iter()
        .filter(|line| line.ends_with(" owner=0") && !line.contains("/zookeeper_stats "))
        .map(|line| line.split_once(" zxids=").expect("has a stat").0.into())
        .collect()
}
