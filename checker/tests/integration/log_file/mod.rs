//! Builds transaction log files in ZooKeeper's format.

/// Builds a log file from records of session, xid, zxid, type and body. The file is padded with
/// zeros, because servers preallocate their log files.
pub fn file(records: &[(i64, i32, i64, i32, Vec<u8>)]) -> Vec<u8> {
    let mut bytes = [b"ZKLG".as_slice(), &[0, 0, 0, 2], &[0; 8]].concat();
    for (session, xid, zxid, kind, body) in records {
        let payload = [
            &session.to_be_bytes()[..],
            &xid.to_be_bytes(),
            &zxid.to_be_bytes(),
            &1_797_621_894_840_i64.to_be_bytes(),
            &kind.to_be_bytes(),
            body,
        ]
        .concat();
        bytes.extend(i64::from(adler2::adler32_slice(&payload)).to_be_bytes());
        bytes.extend((payload.len() as i32).to_be_bytes());
        bytes.extend(payload);
        bytes.push(b'B');
    }
    bytes.extend([0; 64]);
    bytes
}
