//! A request uses the identities that its connection had when the request arrived.

use crate::server::{ONE, create, create_node, get, set};
use crate::testbed::Cluster;
use bytes::Bytes;
use gamekeeper_core::proto::{
    Acl, AuthPacket, Id, ReadOp, ReadRequest, Request, SetWatches, WriteRequest, perms, xid,
};
use gamekeeper_core::service::auth::digest_id;

const CREDENTIAL: &[u8] = b"ann:owl";

/// Pipelines the requests behind a slow write. Returns the error code and the body of each frame
/// that the client receives, except for the responses to auth packets.
fn responses(requests: &[&Request]) -> Vec<(i32, Bytes)> {
    let mut c = Cluster::new(1);
    let (conn, ..) = c.connect(ONE);
    let mut secret = create("/secret", 0);
    let owner = Id::new("digest", digest_id(CREDENTIAL));
    secret.acl = Some(vec![Acl::new(perms::ALL, owner)]);
    c.expect_ok(ONE, conn, 1, &WriteRequest::Create(secret).into());
    c.pause_disk(ONE);
    c.send(ONE, conn, 2, &create_node("/a", 0));
    for request in requests {
        let is_auth = matches!(request, Request::Auth(_));
        c.send(ONE, conn, if is_auth { xid::AUTH } else { 3 }, request);
    }
    c.run_until_idle();
    c.resume_disk(ONE);
    c.run(100);
    std::iter::from_fn(|| c.reply(conn))
        .filter(|(header, _)| header.xid != xid::AUTH)
        .map(|(header, body)| (header.err, body))
        .collect()
}

#[test]
fn an_auth_packet_affects_only_later_requests() {
    let auth = Request::Auth(AuthPacket {
        scheme: Some("digest".into()),
        auth: Some(CREDENTIAL.into()),
    });
    let path = || "/secret".into();
    let requests = [
        get("/secret", false),
        set("/secret", "new"),
        Request::exists("/secret", false),
        Request::get_children2("/secret", false),
        Request::Read(ReadRequest::GetAcl { path: path() }),
        Request::Read(ReadRequest::GetAllChildrenNumber { path: path() }),
        Request::Read(ReadRequest::MultiRead(vec![ReadOp::GetData {
            path: path(),
        }])),
        Request::Read(ReadRequest::WhoAmI),
        Request::SetWatches(SetWatches {
            data: vec![path()],
            ..SetWatches::default()
        }),
    ];
    for request in &requests {
        let anonymous = responses(&[request]);
        assert_eq!(responses(&[request, &auth]), anonymous, "{request:?}");
        assert_ne!(responses(&[&auth, request]), anonymous, "{request:?}");
    }
}
