//! `gamekeeper dump`: prints a Gamekeeper or Apache ZooKeeper log or snapshot as JSON lines.

mod lines;
mod outline;
mod window;

use crate::{at, zookeeper};
use anyhow::{bail, ensure};
use gamekeeper_core::replication::log::{
    FileContent, SnapshotEnvelope, find_corrupt_record, is_segment, read_file,
};
use gamekeeper_core::txn;
use lines::{node_line, session_line, txn_line};
use outline::Outline;
use std::fs::File;
use std::io::{self, BufWriter, Cursor, Read, Seek, SeekFrom, Write};
use std::path::Path;
use window::Window;

/// The limit for the files that are read whole, in MiB. Gamekeeper's segments are far smaller.
const WHOLE_FILE_MIB_MAX: usize = 512;

/// Writes one line for each transaction, or for each session and node.
pub fn dump(path: &Path, out: &mut impl Write) -> anyhow::Result<()> {
    let mut out = BufWriter::new(out);
    let printed = print_file(path, &mut out).and_then(|()| Ok(out.flush()?));
    match printed {
        // A reader such as `head` may close the pipe early.
        Err(error) if error.downcast_ref().is_some_and(is_broken_pipe) => Ok(()),
        printed => printed.map_err(|error| at(path, error)),
    }
}

fn is_broken_pipe(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}

fn print_file(path: &Path, out: &mut impl Write) -> anyhow::Result<()> {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let file = File::open(path)?;
    let len = file.metadata()?.len();
    let mut start = Vec::new();
    (&file)
        .take(zookeeper::HEADER_BYTES as u64)
        .read_to_end(&mut start)?;
    let whole = start.as_slice().chain(&file);
    if start.starts_with(zookeeper::LOG_MAGIC) && start.len() == zookeeper::HEADER_BYTES {
        zookeeper::content(&start, zookeeper::LOG_MAGIC)?;
        print_zookeeper_log(&file, out)
    } else if start.starts_with(zookeeper::SNAPSHOT_MAGIC) {
        print_snapshot(Outline::of_zookeeper(whole)?, &file, out)
    } else if let Some(envelope) = SnapshotEnvelope::of(&name) {
        print_snapshot(Outline::of_gamekeeper(whole, len, envelope)?, &file, out)
    } else if is_segment(&name) {
        let bytes = read_whole(whole, len, "a segment of Gamekeeper's log")?;
        let corrupt = find_corrupt_record(&name, &bytes);
        if let Some(FileContent::Log(entries)) = read_file(&name, &bytes.into()) {
            for entry in entries {
                let (header, txn) = txn::decode(&entry.payload)?;
                writeln!(out, "{}", txn_line(&header, &txn))?;
            }
        }
        match corrupt {
            Some(at) => bail!("the record at byte {at} is corrupt, and is not printed"),
            None => Ok(()),
        }
    } else if zookeeper::is_compressed(&start) {
        let what = "a compressed snapshot, whether packed or unpacked,";
        let plain = zookeeper::decompress(read_whole(whole, len, what)?, WHOLE_FILE_MIB_MAX << 20)?;
        check_size(plain.len() as u64, what)?;
        print_snapshot(Outline::of_zookeeper(&plain[..])?, Cursor::new(&plain), out)
    } else {
        ensure!(!name.starts_with("snapshot"), "not a log or snapshot file");
        // This accepts only a log whose header a crash has left unwritten.
        zookeeper::parse_log(&read_whole(whole, len, "a log without a header")?).map(drop)
    }
}

fn check_size(len: u64, what: &str) -> anyhow::Result<()> {
    ensure!(
        len >> 20 < WHOLE_FILE_MIB_MAX as u64,
        "the file is too large: {what} must have less than {WHOLE_FILE_MIB_MAX} MiB"
    );
    Ok(())
}

/// `len` is the file's length, or 0 for a pipe or a device.
fn read_whole(file: impl Read, len: u64, what: &str) -> anyhow::Result<Vec<u8>> {
    check_size(len, what)?;
    let mut bytes = Vec::with_capacity(len as usize);
    file.take((WHOLE_FILE_MIB_MAX as u64) << 20)
        .read_to_end(&mut bytes)?;
    check_size(bytes.len() as u64, what)?;
    Ok(bytes)
}

/// Prints the records that follow the header.
fn print_zookeeper_log(records: impl Read, out: &mut impl Write) -> anyhow::Result<()> {
    let mut window = Window::new(records);
    loop {
        let is_last = !window.grow()?;
        let offset = zookeeper::HEADER_BYTES as u64 + window.offset();
        let complete = zookeeper::records_len(window.bytes());
        let len = if is_last {
            window.bytes().len()
        } else {
            complete
        };
        let log = zookeeper::parse_records(window.consume(len), offset)?;
        for logged in &log.txns {
            writeln!(out, "{}", txn_line(&logged.header, &logged.txn))?;
        }
        if let Some(error) = log.corruption {
            bail!(error);
        }
        if is_last {
            // A full window has no record, so only preallocated zeros may follow.
            while window.grow()? {
                let rest = window.consume(window.bytes().len());
                ensure!(
                    rest.iter().all(|byte| *byte == 0),
                    "the log is corrupt at byte {offset}, and continues afterwards"
                );
            }
            return Ok(());
        }
    }
}

/// Prints the nodes in the order of their paths, so that the dumps of equal trees are equal.
fn print_snapshot(
    mut outline: Outline,
    mut file: impl Read + Seek,
    out: &mut impl Write,
) -> anyhow::Result<()> {
    for session in outline.sessions {
        writeln!(out, "{}", session_line(session))?;
    }
    outline.nodes.sort_unstable_by(|a, b| a.path.cmp(&b.path));
    let mut buffer = Vec::new();
    for node in outline.nodes {
        buffer.clear();
        if let Some(range) = &node.data
            && !range.is_empty()
        {
            buffer.resize((range.end - range.start) as usize, 0);
            file.seek(SeekFrom::Start(range.start))?;
            file.read_exact(&mut buffer)?;
        }
        let data = node.data.map(|_| &buffer[..]);
        writeln!(
            out,
            "{}",
            node_line(&node.path, data, &node.acl, &node.stat)
        )?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::{SessionId, Zxid};
    use gamekeeper_core::proto::{Acl, CreateOp};
    use gamekeeper_core::service::database::Database;
    use gamekeeper_core::txn::{CreateTxn, Txn, TxnHeader};

    fn dump_of(name: &str, bytes: &[u8]) -> Result<String, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(name);
        std::fs::write(&path, bytes).unwrap();
        let mut out = Vec::new();
        dump(&path, &mut out).map_err(|error| error.to_string())?;
        Ok(String::from_utf8(out).unwrap())
    }

    /// Creates of descending paths, some of which exceed one read.
    fn creates() -> impl Iterator<Item = (TxnHeader, Txn)> {
        (1..=4).map(|number| {
            let header = TxnHeader {
                session: SessionId(1),
                cxid: 0,
                zxid: Zxid(number),
                time_ms: 0,
            };
            let create = CreateTxn {
                op: CreateOp::Create,
                path: format!("/{}", 9 - number).into(),
                data: (number > 1)
                    .then(|| vec![b'a' + number as u8; number as usize * 300_000].into()),
                acl: Acl::open(),
                ephemeral: false,
                parent_cversion: -1,
            };
            (header, Txn::Create(create))
        })
    }

    #[test]
    fn a_snapshot_is_printed_in_order_unless_it_is_corrupt() {
        let mut database = Database::new();
        for (header, txn) in creates() {
            database.apply_txn(header.zxid, header, txn).unwrap();
        }
        let expected: String = database
            .tree()
            .nodes()
            .iter()
            .map(|node| node_line(node.path(), node.data(), node.acl(), node.stored()) + "\n")
            .collect();
        let mut file = zookeeper::snapshot_of(&database).to_vec();
        assert!(dump_of("backup", &file).unwrap() == expected);
        let cut = dump_of("backup", &file[..file.len() / 2]).unwrap_err();
        assert!(cut.contains("incomplete"), "{cut}");
        file[100_000] ^= 1;
        assert!(dump_of("backup", &file).unwrap_err().contains("checksum"));
    }

    #[test]
    fn a_log_is_printed_across_reads_unless_it_is_corrupt() {
        let mut file = zookeeper::log_header().to_vec();
        let mut expected = String::new();
        for (header, txn) in creates() {
            let payload = txn::encode(&header, &txn);
            file.extend(u64::from(adler2::adler32_slice(&payload)).to_be_bytes());
            file.extend((payload.len() as u32).to_be_bytes());
            file.extend(payload.iter().chain(b"B"));
            expected += &(txn_line(&header, &txn) + "\n");
        }
        let end = file.len();
        file.resize(end + (3 << 20), 0);
        assert!(dump_of("log.1", &file).unwrap() == expected);
        file[end - 100] ^= 1;
        let error = dump_of("log.1", &file).unwrap_err();
        assert!(error.contains(&format!("byte {end} is corrupt")), "{error}");
    }

    #[test]
    fn a_huge_file_of_another_kind_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["log.1", "snapshot.1", "snap.1.1", "other"] {
            let path = dir.path().join(name);
            File::create(&path).unwrap().set_len(1 << 40).unwrap();
            let error = dump(&path, &mut Vec::new()).unwrap_err().to_string();
            assert!(
                error.contains("too large") || error.contains(" not "),
                "{error}"
            );
        }
    }
}
