//! The encoding of [`Message`]. The first bytes of a link carry the protocol version; the `server`
//! crate adds framing and checksums.
//!
//! A message is one byte for the kind, followed by the fields in big-endian order. Flags and states
//! take one byte, lists begin with a 4-byte count, and the last field has no length prefix.
//! Malformed bytes yield an error, never a panic.
//!
//! Entries and snapshot chunks outlive their step, so they are copied: a slice would retain the link's
//! whole read buffer. The entries of one message share a copy, because they are dropped in order.

use super::message::{LeaderInfo, LearnerInfo, Message};
use super::status::Status;
use crate::base::{EnsembleId, Epoch, Incarnation, Mono, ProcessId, ReplicaId, ServerId, Zxid};
use crate::committed_log::Entry;
use crate::jute::{JuteError, Reader, Writer};
use bytes::{Buf, BufMut, Bytes};
use thiserror::Error;

// The kinds that determine a message's lane.
pub(crate) const SNAP_CHUNK: u8 = 8;
pub(crate) const SNAP_END: u8 = 10;
pub(crate) const PROPOSE: u8 = 11;
pub(crate) const NEW_LEADER: u8 = 12;
pub(crate) const APP: u8 = 19;

/// Why a message cannot be decoded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum MessageError {
    #[error("peer message ends inside a field")]
    Short,
    #[error("peer message of unknown kind {0}")]
    Kind(u8),
    #[error("peer message with a bad value {0}")]
    Value(u32),
    #[error("malformed status: {0}")]
    Status(#[from] JuteError),
}

pub fn encode(message: &Message) -> Bytes {
    let mut b = Vec::with_capacity(bytes_of(message));
    match message {
        Message::Status(status) => {
            let mut out = Writer::new();
            out.byte(1);
            status.write(&mut out);
            return out.finish();
        }
        Message::Duplicate => b.put_u8(20),
        Message::DiskLow(is_low) => b.put_slice(&[21, u8::from(*is_low)]),
        Message::Successor(replica) => {
            b.put_u8(22);
            b.put_u16(replica.server.0);
            b.put_i64(replica.incarnation.to_wire());
        }
        Message::LearnerInfo(info) => {
            b.put_u8(2);
            b.put_u32(info.accepted.0);
            b.put_i64(info.process.to_wire());
            b.put_i64(info.incarnation.to_wire());
            b.put_i64(info.ensemble.map_or(0, EnsembleId::to_wire));
        }
        Message::LeaderInfo(info) => {
            b.put_u8(3);
            b.put_u32(info.epoch.0);
            b.put_i64(info.ensemble.to_wire());
            b.put_u32(info.current.0);
            info.epoch_ends.iter().for_each(|zxid| b.put_u64(zxid.0));
        }
        Message::AckEpoch {
            promised,
            current,
            history,
        } => {
            b.put_u8(4);
            b.put_u8(u8::from(*promised));
            b.put_u32(current.0);
            b.put_u32(history.len() as u32);
            for zxid in history {
                b.put_u64(zxid.0);
            }
        }
        Message::Diff { from } => put_zxid(&mut b, 5, *from),
        Message::Trunc { after } => put_zxid(&mut b, 6, *after),
        Message::SnapBegin { zxid } => put_zxid(&mut b, 7, *zxid),
        Message::SnapChunk(chunk) => {
            b.put_u8(SNAP_CHUNK);
            b.put_slice(chunk);
        }
        Message::SnapAck { chunks } => {
            b.put_u8(9);
            b.put_u32(*chunks);
        }
        Message::SnapEnd { crc } => {
            b.put_u8(SNAP_END);
            b.put_u32(*crc);
        }
        Message::Propose(entries) => {
            b.put_u8(PROPOSE);
            for Entry { zxid, payload } in entries {
                b.put_u64(zxid.0);
                b.put_u32(payload.len() as u32);
                b.put_slice(payload);
            }
        }
        Message::NewLeader { epoch, last } => {
            b.put_u8(NEW_LEADER);
            b.put_u32(epoch.0);
            b.put_u64(last.0);
        }
        Message::AckNewLeader { epoch } => {
            b.put_u8(13);
            b.put_u32(epoch.0);
        }
        Message::UpToDate { committed } => put_zxid(&mut b, 14, *committed),
        Message::Ack { zxid } => put_zxid(&mut b, 15, *zxid),
        Message::Commit { zxid } => put_zxid(&mut b, 16, *zxid),
        Message::Ping {
            round,
            sent,
            has_lost_quorum,
        } => {
            put_heartbeat(&mut b, 17, *round, *sent);
            b.put_u8(u8::from(*has_lost_quorum));
        }
        Message::Pong { round, sent } => put_heartbeat(&mut b, 18, *round, *sent),
        Message::App(bytes) => {
            b.put_u8(APP);
            b.put_slice(bytes);
        }
    }
    debug_assert_eq!(b.len(), bytes_of(message), "{message:?}");
    b.into()
}

/// The encoded length. [`Bytes`] takes over a buffer without copying it only if the buffer is
/// exactly full.
fn bytes_of(message: &Message) -> usize {
    const ZXID: usize = 1 + 8;
    const EPOCH: usize = 1 + 4;
    match message {
        // A status is encoded in a separate buffer.
        Message::Status(_) => 0,
        Message::Duplicate => 1,
        Message::DiskLow(_) => 2,
        Message::Successor(_) => 1 + 2 + 8,
        Message::LearnerInfo(_) => EPOCH + 3 * 8,
        Message::LeaderInfo(info) => EPOCH + 12 + 8 * info.epoch_ends.len(),
        Message::AckEpoch { history, .. } => EPOCH + 5 + 8 * history.len(),
        Message::AckNewLeader { .. } | Message::SnapAck { .. } | Message::SnapEnd { .. } => EPOCH,
        Message::NewLeader { .. } => EPOCH + 8,
        Message::Diff { .. }
        | Message::Trunc { .. }
        | Message::SnapBegin { .. }
        | Message::UpToDate { .. }
        | Message::Ack { .. }
        | Message::Commit { .. } => ZXID,
        Message::Ping { .. } => 2 + 2 * 8,
        Message::Pong { .. } => 1 + 2 * 8,
        Message::Propose(entries) => {
            let bytes = entries.iter().map(|entry| 12 + entry.payload.len());
            1 + bytes.sum::<usize>()
        }
        Message::SnapChunk(bytes) | Message::App(bytes) => 1 + bytes.len(),
    }
}

fn put_zxid(b: &mut Vec<u8>, kind: u8, zxid: Zxid) {
    b.put_u8(kind);
    b.put_u64(zxid.0);
}

fn put_heartbeat(b: &mut Vec<u8>, kind: u8, round: u64, sent: Mono) {
    b.put_u8(kind);
    b.put_u64(round);
    b.put_u64(sent.0);
}

/// Decodes a message.
///
/// # Errors
/// [`MessageError`] for malformed bytes.
pub fn decode(bytes: &Bytes) -> Result<Message, MessageError> {
    let mut b = bytes.clone();
    Ok(match u8_of(&mut b)? {
        1 => Message::Status(Status::read(&mut Reader::new(&b))?.into()),
        2 => Message::LearnerInfo(LearnerInfo {
            accepted: Epoch(u32_of(&mut b)?),
            process: id_of(&mut b, ProcessId::from_wire)?,
            incarnation: id_of(&mut b, Incarnation::from_wire)?,
            ensemble: EnsembleId::from_wire(u64_of(&mut b)? as i64),
        }),
        3 => Message::LeaderInfo(LeaderInfo {
            epoch: Epoch(u32_of(&mut b)?),
            ensemble: id_of(&mut b, EnsembleId::from_wire)?,
            current: Epoch(u32_of(&mut b)?),
            epoch_ends: (0..b.len().div_ceil(8))
                .map(|_| zxid_of(&mut b))
                .collect::<Result<_, _>>()?,
        }),
        4 => ack_epoch(&mut b)?,
        5 => Message::Diff {
            from: zxid_of(&mut b)?,
        },
        6 => Message::Trunc {
            after: zxid_of(&mut b)?,
        },
        7 => Message::SnapBegin {
            zxid: zxid_of(&mut b)?,
        },
        SNAP_CHUNK => Message::SnapChunk(Bytes::copy_from_slice(&b)),
        9 => Message::SnapAck {
            chunks: u32_of(&mut b)?,
        },
        SNAP_END => Message::SnapEnd {
            crc: u32_of(&mut b)?,
        },
        PROPOSE => Message::Propose(entries(Bytes::copy_from_slice(&b))?),
        NEW_LEADER => Message::NewLeader {
            epoch: Epoch(u32_of(&mut b)?),
            last: zxid_of(&mut b)?,
        },
        13 => Message::AckNewLeader {
            epoch: Epoch(u32_of(&mut b)?),
        },
        14 => Message::UpToDate {
            committed: zxid_of(&mut b)?,
        },
        15 => Message::Ack {
            zxid: zxid_of(&mut b)?,
        },
        16 => Message::Commit {
            zxid: zxid_of(&mut b)?,
        },
        17 => Message::Ping {
            round: u64_of(&mut b)?,
            sent: Mono(u64_of(&mut b)?),
            has_lost_quorum: flag(&mut b)?,
        },
        18 => Message::Pong {
            round: u64_of(&mut b)?,
            sent: Mono(u64_of(&mut b)?),
        },
        APP => Message::App(b),
        20 => Message::Duplicate,
        21 => Message::DiskLow(flag(&mut b)?),
        22 => Message::Successor(ReplicaId {
            server: ServerId(b.try_get_u16().map_err(|_| MessageError::Short)?),
            incarnation: id_of(&mut b, Incarnation::from_wire)?,
        }),
        kind => return Err(MessageError::Kind(kind)),
    })
}

fn entries(mut b: Bytes) -> Result<Vec<Entry>, MessageError> {
    let mut entries = Vec::new();
    while b.has_remaining() {
        let zxid = zxid_of(&mut b)?;
        let bytes = u32_of(&mut b)? as usize;
        if bytes > b.len() {
            return Err(MessageError::Short);
        }
        let payload = b.split_to(bytes);
        entries.push(Entry { zxid, payload });
    }
    Ok(entries)
}

fn ack_epoch(b: &mut Bytes) -> Result<Message, MessageError> {
    let promised = flag(b)?;
    let current = Epoch(u32_of(b)?);
    let listed = u32_of(b)?;
    let history = (0..listed).map(|_| zxid_of(b)).collect::<Result<_, _>>()?;
    Ok(Message::AckEpoch {
        promised,
        current,
        history,
    })
}

fn id_of<T>(b: &mut Bytes, from_wire: fn(i64) -> Option<T>) -> Result<T, MessageError> {
    from_wire(u64_of(b)? as i64).ok_or(MessageError::Value(0))
}

fn u8_of(b: &mut Bytes) -> Result<u8, MessageError> {
    b.try_get_u8().map_err(|_| MessageError::Short)
}

fn u32_of(b: &mut Bytes) -> Result<u32, MessageError> {
    b.try_get_u32().map_err(|_| MessageError::Short)
}

fn u64_of(b: &mut Bytes) -> Result<u64, MessageError> {
    b.try_get_u64().map_err(|_| MessageError::Short)
}

fn zxid_of(b: &mut Bytes) -> Result<Zxid, MessageError> {
    u64_of(b).map(Zxid)
}

fn flag(b: &mut Bytes) -> Result<bool, MessageError> {
    match u8_of(b)? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(MessageError::Value(u32::from(other))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::FeatureLevel;
    use crate::members::Members;
    use crate::replication::zab::messages::status::{Origin, PeerState, Position};
    use proptest::prelude::*;

    fn status() -> impl Strategy<Value = Status> {
        (0_usize..6, any::<[u64; 4]>()).prop_map(|(state, [a, b, c, d])| {
            let server = ServerId(a as u16);
            let epoch = Epoch(b as u32);
            let replica = ReplicaId {
                server,
                incarnation: Incarnation::new(c),
            };
            let position = Position {
                current: epoch,
                last: Zxid(d),
            };
            let looking = |vote| PeerState::Looking { position, vote };
            let states = [
                PeerState::Unavailable,
                looking(None),
                looking(Some(replica)),
                PeerState::Following { leader: server },
                PeerState::Elected { position },
                PeerState::Leading { epoch },
                PeerState::Suspecting { leader: server },
                PeerState::LostQuorum { epoch },
            ];
            let file = Members::numbered(a as u16 % 4, 1);
            Status {
                process: ProcessId::new(a),
                sequence: b,
                replica,
                ensemble: EnsembleId::from_wire(c as i64 % 2),
                retired: vec![EnsembleId::new(d)],
                origin: (b % 2 == 0).then_some(Origin {
                    position: Position {
                        current: Epoch(c as u32),
                        last: Zxid(d),
                    },
                    is_manual: c % 2 == 0,
                    checksums: (0..d % 3).map(|n| (Zxid(a ^ n), c)).collect(),
                }),
                state: states[state],
                level: FeatureLevel(1 + a as u32 % 3),
                level_max: FeatureLevel(1 + b as u32 % 3),
                members: vec![server],
                voters: vec![ServerId(2)],
                deployment: Some(ProcessId::new(3)),
                file,
                addresses: [(server, vec!["a:1".into()])].into(),
                recognised: vec![ProcessId::new(d)],
                configuration: Zxid(c),
                excluded: vec![server],
                has_served: d % 2 == 0,
            }
        })
    }

    fn message() -> impl Strategy<Value = Message> {
        let zxid = any::<u64>().prop_map(Zxid);
        let bytes = prop::collection::vec(any::<u8>(), 0..40).prop_map(Bytes::from);
        prop_oneof![
            status().prop_map(|status| Message::Status(status.into())),
            Just(Message::Duplicate),
            any::<bool>().prop_map(Message::DiskLow),
            status().prop_map(|status| Message::Successor(status.replica)),
            (any::<u32>(), any::<[u64; 3]>()).prop_map(|(epoch, [a, b, c])| {
                Message::LearnerInfo(LearnerInfo {
                    accepted: Epoch(epoch),
                    process: ProcessId::new(a),
                    incarnation: Incarnation::new(b),
                    ensemble: EnsembleId::from_wire(c as i64 % 2),
                })
            }),
            (
                any::<bool>(),
                any::<u32>(),
                prop::collection::vec(zxid.clone(), 0..9)
            )
                .prop_map(|(promised, current, history)| Message::AckEpoch {
                    promised,
                    current: Epoch(current),
                    history
                }),
            prop::collection::vec((zxid.clone(), bytes.clone()), 0..4).prop_map(|entries| {
                Message::Propose(
                    entries
                        .into_iter()
                        .map(|(zxid, payload)| Entry { zxid, payload })
                        .collect(),
                )
            }),
            zxid.clone()
                .prop_map(|committed| Message::UpToDate { committed }),
            zxid.clone().prop_map(|zxid| Message::Commit { zxid }),
            zxid.clone().prop_map(|zxid| Message::Ack { zxid }),
            zxid.clone().prop_map(|zxid| Message::SnapBegin { zxid }),
            zxid.clone().prop_map(|after| Message::Trunc { after }),
            zxid.clone().prop_map(|from| Message::Diff { from }),
            bytes.clone().prop_map(Message::SnapChunk),
            bytes.prop_map(Message::App),
            any::<u32>().prop_map(|crc| Message::SnapEnd { crc }),
            any::<u32>().prop_map(|chunks| Message::SnapAck { chunks }),
            (any::<[u32; 2]>(), prop::collection::vec(zxid.clone(), 0..4)).prop_map(
                |([epoch, current], epoch_ends)| Message::LeaderInfo(LeaderInfo {
                    epoch: Epoch(epoch),
                    ensemble: EnsembleId::new(epoch.into()),
                    current: Epoch(current),
                    epoch_ends,
                })
            ),
            (any::<u32>(), zxid).prop_map(|(epoch, last)| Message::NewLeader {
                epoch: Epoch(epoch),
                last,
            }),
            any::<u32>().prop_map(|e| Message::AckNewLeader { epoch: Epoch(e) }),
            any::<([u64; 2], bool)>().prop_map(|([round, sent], has_lost_quorum)| Message::Ping {
                has_lost_quorum,
                round,
                sent: Mono(sent),
            }),
            any::<[u64; 2]>().prop_map(|[round, sent]| Message::Pong {
                round,
                sent: Mono(sent),
            }),
        ]
    }

    proptest! {
        #[test]
        fn messages_round_trip(message in message()) {
            prop_assert_eq!(decode(&encode(&message)), Ok(message));
        }

        /// The service decodes its own messages within the step.
        #[test]
        fn only_service_messages_retain_the_read_buffer(message in message()) {
            let buffer = encode(&message);
            let decoded = decode(&buffer);
            prop_assert!(buffer.is_unique() || matches!(decoded, Ok(Message::App(_))));
        }

        /// A later release may append fields.
        #[test]
        fn bytes_after_a_status_are_ignored(status in status()) {
            let message = Message::Status(status.into());
            let longer = [&encode(&message)[..], b"later"].concat();
            prop_assert_eq!(decode(&longer.into()), Ok(message));
        }

        #[test]
        fn arbitrary_bytes_never_cause_a_panic(
            bytes in prop::collection::vec(any::<u8>(), 0..80)
        ) {
            let _ = decode(&Bytes::from(bytes));
        }
    }
}
