//! Tests the codecs: values round-trip, and malformed bytes produce errors instead of panics.

use crate::database;
use bytes::Bytes;
use gamekeeper_core::base::{ConnId, ServerId, SessionId, SessionOwner, Zxid};
use gamekeeper_core::jute::{JuteError, Record, Writer};
use gamekeeper_core::proto::{
    Acl, AddWatchMode, AuthPacket, CheckRequest, ConnectRequest, ConnectResponse, CreateOp,
    CreateRequest, DecodeError, DeleteRequest, ErrorCode, Id, MultiOp, MultiResult, OpCode,
    Password, ReadOp, ReadRequest, ReplyHeader, Request, RequestHeader, Response, SetAclRequest,
    SetDataRequest, SetWatches, Stat, WatchRequest, WatcherType, WriteRequest,
};
use gamekeeper_core::txn::{self, CreateTxn, Txn, TxnError, TxnHeader};
use proptest::collection::vec;
use proptest::option;
use proptest::prelude::*;
use std::sync::Arc;

fn path() -> impl Strategy<Value = Arc<str>> {
    ".{0,12}".prop_map(Arc::from)
}

fn data() -> impl Strategy<Value = Option<Bytes>> {
    option::of(vec(any::<u8>(), 0..40).prop_map(Bytes::from))
}

fn acl() -> impl Strategy<Value = Vec<Acl>> {
    vec(
        (any::<i32>(), ".{0,6}", ".{0,9}").prop_map(|(perms, s, i)| Acl::new(perms, Id::new(s, i))),
        0..4,
    )
}

fn stat() -> impl Strategy<Value = Stat> {
    (any::<[u64; 3]>(), any::<[i64; 3]>(), any::<[i32; 5]>()).prop_map(|(z, l, i)| Stat {
        czxid: Zxid(z[0]),
        mzxid: Zxid(z[1]),
        ctime: l[0],
        mtime: l[1],
        version: i[0],
        cversion: i[1],
        aversion: i[2],
        owner: SessionId(l[2]),
        data_length: i[3],
        num_children: i[4],
        pzxid: Zxid(z[2]),
    })
}

fn create_op() -> impl Strategy<Value = CreateOp> {
    prop_oneof![
        Just(CreateOp::Create),
        Just(CreateOp::Create2),
        Just(CreateOp::CreateContainer),
        any::<i64>().prop_map(|ttl_ms| CreateOp::CreateTtl { ttl_ms }),
    ]
}

fn create(flags: impl Strategy<Value = i32>) -> impl Strategy<Value = CreateRequest> {
    (create_op(), path(), data(), acl(), flags).prop_map(|(op, path, data, acl, flags)| {
        CreateRequest {
            op,
            path,
            data,
            acl: Some(acl),
            flags,
        }
    })
}

fn set_data() -> impl Strategy<Value = SetDataRequest> {
    (path(), data(), any::<i32>()).prop_map(|(path, data, version)| SetDataRequest {
        path,
        data,
        version,
    })
}

/// Generates a create whose flags agree with its opcode, as they must in a multi.
fn create_in_multi() -> impl Strategy<Value = CreateRequest> {
    (create(0..4), any::<bool>()).prop_map(|(create, sequential)| CreateRequest {
        flags: match create.op {
            CreateOp::Create | CreateOp::Create2 => create.flags,
            CreateOp::CreateContainer => 4,
            CreateOp::CreateTtl { .. } => 5 + i32::from(sequential),
        },
        ..create
    })
}

fn watcher_type() -> impl Strategy<Value = WatcherType> {
    prop::sample::select(WatcherType::ALL)
}

fn multi_op() -> impl Strategy<Value = MultiOp> {
    prop_oneof![
        create_in_multi().prop_map(MultiOp::Create),
        (path(), any::<i32>())
            .prop_map(|(path, version)| MultiOp::Delete(DeleteRequest { path, version })),
        set_data().prop_map(MultiOp::SetData),
        (path(), any::<i32>())
            .prop_map(|(path, version)| MultiOp::Check(CheckRequest { path, version })),
    ]
}

fn watch() -> impl Strategy<Value = WatchRequest> {
    (path(), any::<bool>()).prop_map(|(path, watch)| WatchRequest { path, watch })
}

fn request() -> impl Strategy<Value = Request> {
    prop_oneof![
        create(any::<i32>()).prop_map(|r| WriteRequest::Create(r).into()),
        (path(), any::<i32>()).prop_map(|(path, version)| Request::delete(&path, version)),
        watch().prop_map(|r| ReadRequest::Exists(r).into()),
        watch().prop_map(|r| ReadRequest::GetData(r).into()),
        set_data().prop_map(|r| WriteRequest::SetData(r).into()),
        path().prop_map(|path| Request::Read(ReadRequest::GetAcl { path })),
        (path(), option::of(acl()), any::<i32>()).prop_map(|(path, acl, version)| {
            Request::Write(WriteRequest::SetAcl(SetAclRequest { path, acl, version }))
        }),
        watch().prop_map(|r| ReadRequest::GetChildren(r).into()),
        watch().prop_map(|r| ReadRequest::GetChildren2(r).into()),
        path().prop_map(|path| Request::Sync { path }),
        Just(Request::Ping),
        vec(multi_op(), 0..5).prop_map(|r| WriteRequest::Multi(r).into()),
        (option::of(".{0,8}"), data())
            .prop_map(|(scheme, auth)| Request::Auth(AuthPacket { scheme, auth })),
        (any::<i64>(), [(); 5].map(|()| vec(path(), 0..3)),).prop_map(|(relative_zxid, lists)| {
            let [data, exist, child, persistent, recursive] = lists;
            Request::SetWatches(SetWatches {
                relative_zxid,
                data,
                exist,
                child,
                persistent,
                recursive,
            })
        }),
        (path(), prop::sample::select(AddWatchMode::ALL))
            .prop_map(|(path, mode)| Request::Read(ReadRequest::AddWatch { path, mode })),
        (path(), watcher_type())
            .prop_map(|(path, kind)| Request::Read(ReadRequest::CheckWatches { path, kind })),
        (path(), watcher_type())
            .prop_map(|(path, kind)| Request::Read(ReadRequest::RemoveWatches { path, kind })),
        vec(
            (path(), any::<bool>()).prop_map(|(path, data)| if data {
                ReadOp::GetData { path }
            } else {
                ReadOp::GetChildren { path }
            }),
            0..4
        )
        .prop_map(|r| ReadRequest::MultiRead(r).into()),
        path().prop_map(|prefix| Request::Read(ReadRequest::GetEphemerals { prefix })),
        path().prop_map(|path| Request::Read(ReadRequest::GetAllChildrenNumber { path })),
        Just(Request::Read(ReadRequest::WhoAmI)),
        Just(Request::Write(WriteRequest::CloseSession)),
    ]
}

fn multi_result() -> impl Strategy<Value = MultiResult> {
    prop_oneof![
        path().prop_map(|path| MultiResult::Create { path }),
        (path(), stat()).prop_map(|(path, stat)| MultiResult::Create2 { path, stat }),
        Just(MultiResult::Delete),
        stat().prop_map(|stat| MultiResult::SetData { stat }),
        Just(MultiResult::Check),
        any::<i32>().prop_map(|err| MultiResult::Error { err }),
    ]
}

fn response() -> impl Strategy<Value = (OpCode, Response)> {
    let names = || vec(".{0,8}", 0..4);
    prop_oneof![
        Just((OpCode::Delete, Response::Empty)),
        path().prop_map(|path| (OpCode::Create, Response::Create { path })),
        (path(), stat())
            .prop_map(|(path, stat)| (OpCode::Create2, Response::Create2 { path, stat })),
        stat().prop_map(|stat| (OpCode::Exists, Response::Exists { stat })),
        (data(), stat())
            .prop_map(|(data, stat)| (OpCode::GetData, Response::GetData { data, stat })),
        stat().prop_map(|stat| (OpCode::SetData, Response::SetData { stat })),
        (acl(), stat()).prop_map(|(acl, stat)| (OpCode::GetAcl, Response::GetAcl { acl, stat })),
        stat().prop_map(|stat| (OpCode::SetAcl, Response::SetAcl { stat })),
        names().prop_map(|children| (OpCode::GetChildren, Response::GetChildren { children })),
        (names(), stat()).prop_map(|(children, stat)| (
            OpCode::GetChildren2,
            Response::GetChildren2 { children, stat }
        )),
        path().prop_map(|path| (OpCode::Sync, Response::Sync { path })),
        vec(multi_result(), 0..4).prop_map(|r| (OpCode::Multi, Response::Multi(r))),
    ]
}

fn flat_txn() -> impl Strategy<Value = Txn> {
    prop_oneof![
        (
            any::<i32>(),
            option::of(any::<[u8; 16]>()),
            option::of(any::<(u16, u64)>())
        )
            .prop_map(|(timeout_ms, password, owner)| Txn::CreateSession {
                timeout_ms,
                password: password.map(|bytes| Password::given(Some(&bytes))),
                owner: owner.map(|(server, conn)| SessionOwner {
                    server: ServerId(server),
                    conn: ConnId(conn),
                }),
            }),
        option::of(vec(path(), 0..3)).prop_map(|paths| Txn::CloseSession { paths }),
        any::<i32>().prop_map(|code| Txn::Error { code }),
        (
            create_op(),
            path(),
            data(),
            acl(),
            any::<bool>(),
            any::<i32>()
        )
            .prop_map(
                |(op, path, data, acl, ephemeral, parent_cversion)| Txn::Create(CreateTxn {
                    op,
                    path,
                    data,
                    acl,
                    ephemeral: ephemeral && matches!(op, CreateOp::Create | CreateOp::Create2),
                    parent_cversion,
                })
            ),
        path().prop_map(|path| Txn::DeleteContainer { path }),
        path().prop_map(|path| Txn::Delete { path }),
        (path(), data(), any::<i32>()).prop_map(|(path, data, version)| Txn::SetData {
            path,
            data,
            version
        }),
        (path(), acl(), any::<i32>()).prop_map(|(path, acl, version)| Txn::SetAcl {
            path,
            acl,
            version
        }),
        (path(), any::<i32>()).prop_map(|(path, version)| Txn::Check { path, version }),
    ]
}

fn any_txn() -> impl Strategy<Value = Txn> {
    prop_oneof![flat_txn(), vec(flat_txn(), 0..4).prop_map(Txn::Multi)]
}

fn header() -> impl Strategy<Value = TxnHeader> {
    (any::<i64>(), any::<i32>(), any::<u64>(), any::<i64>()).prop_map(|(s, cxid, z, time_ms)| {
        TxnHeader {
            session: SessionId(s),
            cxid,
            zxid: Zxid(z),
            time_ms,
        }
    })
}

proptest! {
    #[test]
    fn requests_round_trip(request in request(), xid: i32) {
        let frame = request.frame(xid);
        let (header, body) = RequestHeader::split(&frame).unwrap();
        prop_assert_eq!(header.xid, xid);
        prop_assert_eq!(Request::decode(header.op, body), Ok(request));
    }

    #[test]
    fn every_truncated_request_is_an_error(request in request(), at in any::<prop::sample::Index>()) {
        let frame = request.frame(1);
        let (header, body) = RequestHeader::split(&frame).unwrap();
        if !body.is_empty() {
            let truncated = &body[..at.index(body.len())];
            let got = Request::decode(header.op, truncated);
            let truncated =
                matches!(got, Err(DecodeError::Marshalling(JuteError::Truncated { .. })));
            prop_assert!(truncated, "{got:?}");
        }
    }

    #[test]
    fn trailing_bytes_of_a_request_are_ignored(request in request(), tail: Vec<u8>) {
        let mut out = Writer::new();
        request.encode(&mut out);
        out.raw(&tail);
        prop_assert_eq!(Request::decode(request.op().to_wire(), &out.finish()), Ok(request));
    }

    #[test]
    fn responses_round_trip((op, response) in response(), xid: i32, zxid: u64) {
        let frame = response.frame(xid, Zxid(zxid));
        let (header, body) = ReplyHeader::split(&frame).unwrap();
        prop_assert_eq!(header, ReplyHeader::new(xid, Zxid(zxid), ErrorCode::Ok));
        prop_assert_eq!(Response::decode(op, body), Ok(response));
    }

    #[test]
    fn transactions_round_trip(header in header(), txn in any_txn()) {
        let bytes = txn::encode(&header, &txn);
        prop_assert_eq!(txn::HEADER_BYTES + txn.encoded_len(), bytes.len());
        prop_assert_eq!(txn::decode(&bytes), Ok((header, txn)));
    }

    #[test]
    fn handshakes_round_trip(
        zxid: i64, timeout_ms: i32, session: i64, password in data(), read_only: Option<bool>,
    ) {
        let request = ConnectRequest {
            protocol_version: 0,
            last_zxid_seen: zxid,
            timeout_ms,
            session: SessionId(session),
            password: password.clone(),
            read_only,
        };
        prop_assert_eq!(ConnectRequest::from_slice(&request.to_bytes()), Ok(request));
        let response = ConnectResponse {
            protocol_version: 0,
            timeout_ms,
            session: SessionId(session),
            password: password.unwrap_or_default(),
            read_only,
        };
        prop_assert_eq!(ConnectResponse::from_slice(&response.to_bytes()), Ok(response));
    }

    #[test]
    fn hostile_bytes_never_panic(op in prop_oneof![any::<i32>(), -12..110i32], bytes: Vec<u8>) {
        let _ = Request::decode(op, &bytes);
        if let Some(op) = OpCode::from_wire(op) {
            let _ = Response::decode(op, &bytes);
        }
        let _ = txn::decode(&bytes);
        let _ = ConnectRequest::from_slice(&bytes);
        let _ = ConnectResponse::from_slice(&bytes);
    }

    #[test]
    fn a_flipped_byte_never_panics(
        header in header(), txn in any_txn(), request in request(),
        at in any::<prop::sample::Index>(), with: u8,
    ) {
        let mut bytes = txn::encode(&header, &txn).to_vec();
        let i = at.index(bytes.len());
        bytes[i] ^= with;
        let _ = txn::decode(&bytes);
        let mut frame = request.frame(1).to_vec();
        let i = at.index(frame.len());
        frame[i] ^= with;
        let (head, body) = RequestHeader::split(&frame).unwrap();
        let _ = Request::decode(head.op, body);
    }
}

/// Compares an encoded create request with the bytes that ZooKeeper's own client sends.
#[test]
fn create_is_laid_out_as_zookeeper_does() {
    let request = Request::Write(WriteRequest::Create(CreateRequest {
        op: CreateOp::Create,
        path: "/a".into(),
        data: Some(Bytes::from_static(b"x")),
        acl: Some(Acl::open()),
        flags: 1,
    }));
    let expected: &[u8] = b"\0\0\0\x05\0\0\0\x01\
        \0\0\0\x02/a\0\0\0\x01x\
        \0\0\0\x01\0\0\0\x1f\0\0\0\x05world\0\0\0\x06anyone\
        \0\0\0\x01";
    assert_eq!(&request.frame(5)[..], expected);
}

fn is_malformed(decoded: Result<Request, DecodeError>) -> bool {
    matches!(decoded, Err(DecodeError::Marshalling(_)))
}

#[test]
fn an_empty_multi_is_legal() {
    let body = b"\xff\xff\xff\xff\x01\xff\xff\xff\xff";
    assert_eq!(
        Request::decode(14, body),
        Ok(Request::Write(WriteRequest::Multi(Vec::new())))
    );
    assert!(is_malformed(Request::decode(14, &body[..5])));
}

#[test]
fn a_multi_with_a_malformed_operation_fails_as_a_whole() {
    let part = |create: CreateRequest| {
        let mut out = Writer::new();
        Request::Write(WriteRequest::Multi(vec![MultiOp::Create(create)])).encode(&mut out);
        Request::decode(14, &out.finish())
    };
    let create = |flags, acl| CreateRequest {
        op: CreateOp::Create,
        path: "/a".into(),
        data: None,
        acl,
        flags,
    };
    assert!(part(create(3, Some(Vec::new()))).is_ok());
    // TTL flags require the createTTL opcode.
    for flags in [-1, 5, 6, 7] {
        let got = part(create(flags, Some(Acl::open())));
        assert!(is_malformed(got), "{flags}");
    }
    assert!(is_malformed(part(create(0, None))));
    let Ok(Request::Write(WriteRequest::Multi(ops))) = part(create(4, Some(Acl::open()))) else {
        panic!("a create with container flags must decode");
    };
    assert_eq!(ops[0].op(), OpCode::CreateContainer);
    // A read within a multi: getData of "/a" without a watch.
    let read = b"\0\0\0\x04\0\xff\xff\xff\xff\0\0\0\x02/a\0\xff\xff\xff\xff\x01\xff\xff\xff\xff";
    assert!(is_malformed(Request::decode(14, read)));
}

#[test]
fn server_only_and_unknown_opcodes_are_unimplemented() {
    for op in [0, 10, 13, 20, 99, 102, 9999, -1, -2, -10, -12] {
        assert_eq!(
            Request::decode(op, b""),
            Err(DecodeError::Unimplemented(op)),
            "{op}"
        );
    }
}

#[test]
fn a_null_path_or_watch_list_is_malformed() {
    let null = b"\xff\xff\xff\xff\0\0\0\0\0";
    for op in [2, 3, 4, 5, 6, 7, 8, 9, 12] {
        assert_eq!(
            Request::decode(op, null),
            Err(DecodeError::Marshalling(JuteError::UnexpectedNull)),
            "{op}"
        );
    }
    let lists = b"\0\0\0\0\0\0\0\0\0\0\0\0\xff\xff\xff\xff\0\0\0\0";
    assert_eq!(
        Request::decode(101, lists),
        Err(DecodeError::Marshalling(JuteError::UnexpectedNull))
    );
}

#[test]
fn set_watches2_has_two_more_lists() {
    let mut out = Writer::new();
    let watches = SetWatches {
        relative_zxid: 3,
        data: vec!["/a".into()],
        ..SetWatches::default()
    };
    watches.write(&mut out);
    let plain = out.clone();
    out.strings::<&str>(&[]);
    out.strings::<&str>(&[]);
    assert_eq!(
        Request::decode(105, &out.finish()),
        Ok(Request::SetWatches(watches.clone()))
    );
    let mut out = plain;
    out.strings::<&str>(&[]);
    out.strings(&["/p"]);
    let recursive = vec!["/p".into()];
    let watches = SetWatches {
        recursive,
        ..watches
    };
    assert_eq!(
        Request::decode(105, &out.finish()),
        Ok(Request::SetWatches(watches))
    );
}

#[test]
fn records_of_older_and_newer_logs_are_read() {
    let header = database::header(1, 1);
    let create = database::create("/a");
    let bytes = txn::encode(&header, &create);
    // Version 0 of the record lacks the last field, the parent's cversion.
    assert_eq!(
        txn::decode(&bytes[..bytes.len() - 4]),
        Ok((header, create.clone()))
    );
    // ZooKeeper may append a digest to the record.
    let mut with_digest = bytes.to_vec();
    with_digest.extend_from_slice(&[0, 0, 0, 2, 1, 2, 3, 4, 5, 6, 7, 8]);
    assert_eq!(txn::decode(&with_digest), Ok((header, create)));
    // The digest is not mistaken for the password or the owner of a session.
    let open = Txn::CreateSession {
        timeout_ms: 4000,
        password: None,
        owner: None,
    };
    let digest = &with_digest[bytes.len()..];
    let with_digest = [&txn::encode(&header, &open), digest].concat();
    assert_eq!(txn::decode(&with_digest), Ok((header, open)));
}

#[test]
fn unsupported_transactions_are_errors() {
    for kind in [16, 4, 777] {
        let mut bytes = txn::encode(&database::header(1, 1), &database::delete("/a")).to_vec();
        bytes[28..32].copy_from_slice(&i32::to_be_bytes(kind));
        assert_eq!(txn::decode(&bytes), Err(TxnError::Unsupported(kind)));
    }
}
