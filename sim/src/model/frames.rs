//! Decodes the frames between a client and a server, at most once each.

use gamekeeper_core::jute::Record;
use gamekeeper_core::proto::{
    ConnectRequest, ConnectResponse, DecodeError, OpCode, ReplyHeader, Request, RequestHeader,
    WatcherEvent, xid,
};
use std::cell::OnceCell;

/// A frame from a client, without its length.
pub struct ClientFrame<'a> {
    pub bytes: &'a [u8],
    /// The content of a connection's first frame, if it is valid.
    pub connect: Option<ConnectRequest>,
    /// The header of any later frame, if it is complete.
    pub header: Option<RequestHeader>,
    body: &'a [u8],
    request: OnceCell<Result<Request, DecodeError>>,
}

impl<'a> ClientFrame<'a> {
    pub fn new(bytes: &'a [u8], is_first: bool) -> ClientFrame<'a> {
        let (connect, parts) = if is_first {
            (ConnectRequest::from_slice(bytes).ok(), None)
        } else {
            (None, RequestHeader::split(bytes).ok())
        };
        let (header, body) = parts.unzip();
        ClientFrame {
            bytes,
            connect,
            header,
            body: body.unwrap_or_default(),
            request: OnceCell::new(),
        }
    }

    pub fn op(&self) -> Option<OpCode> {
        OpCode::from_wire(self.header?.op)
    }

    pub fn request(&self) -> Option<&Request> {
        let op = self.header?.op;
        self.request
            .get_or_init(|| Request::decode(op, self.body))
            .as_ref()
            .ok()
    }

    /// True if the server ends the connection after this request, whatever its body.
    pub fn is_final(&self) -> bool {
        let is_unimplemented = |header: RequestHeader| {
            matches!(
                Request::decode(header.op, &[]),
                Err(DecodeError::Unimplemented(_))
            )
        };
        self.op() == Some(OpCode::CloseSession) || self.header.is_some_and(is_unimplemented)
    }
}

/// A frame for a client, without its length.
pub struct ServerFrame<'a> {
    pub bytes: &'a [u8],
    /// The content of a connection's first frame.
    pub connect: Option<ConnectResponse>,
    /// The header of any later frame.
    pub header: Option<ReplyHeader>,
    body: &'a [u8],
    notification: OnceCell<Option<WatcherEvent>>,
}

impl<'a> ServerFrame<'a> {
    pub fn new(bytes: &'a [u8], is_first: bool) -> ServerFrame<'a> {
        let (connect, parts) = if is_first {
            (ConnectResponse::from_slice(bytes).ok(), None)
        } else {
            (None, ReplyHeader::split(bytes).ok())
        };
        let (header, body) = parts.unzip();
        ServerFrame {
            bytes,
            connect,
            header,
            body: body.unwrap_or_default(),
            notification: OnceCell::new(),
        }
    }

    /// The error code distinguishes a notification from the rejection of a request with its xid.
    pub fn is_notification(&self) -> bool {
        self.header
            .is_some_and(|header| header.xid == xid::NOTIFICATION && header.err == 0)
    }

    pub fn notification(&self) -> Option<&WatcherEvent> {
        let decode = || {
            self.is_notification()
                .then(|| WatcherEvent::from_slice(self.body).ok())?
        };
        self.notification.get_or_init(decode).as_ref()
    }
}
