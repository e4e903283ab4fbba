//! The numeric codes of the protocol: operations, errors and watch events.

macro_rules! wire_enum {
    ($(#[$doc:meta])* $name:ident { $($(#[$vdoc:meta])* $variant:ident = $code:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        #[repr(i32)]
        pub enum $name {
            $($(#[$vdoc])* $variant = $code,)*
        }

        impl $name {
            pub const ALL: &'static [$name] = &[$($name::$variant),*];

            pub const fn to_wire(self) -> i32 {
                self as i32
            }

            pub const fn from_wire(code: i32) -> Option<$name> {
                match code {
                    $($code => Some($name::$variant),)*
                    _ => None,
                }
            }
        }
    };
}

wire_enum! {
    /// The type of a request, or of a transaction record.
    OpCode {
        /// The type of watch notifications; never a request.
        Notification = 0,
        /// The response is the path.
        Create = 1,
        Delete = 2,
        Exists = 3,
        GetData = 4,
        SetData = 5,
        GetAcl = 6,
        SetAcl = 7,
        /// The response has no stat.
        GetChildren = 8,
        /// Wait until this server has applied everything the leader has committed.
        Sync = 9,
        Ping = 11,
        /// The response has the parent's stat.
        GetChildren2 = 12,
        /// Compare a version; only within multi.
        Check = 13,
        Multi = 14,
        /// The response is path and stat.
        Create2 = 15,
        Reconfig = 16,
        CheckWatches = 17,
        RemoveWatches = 18,
        CreateContainer = 19,
        /// Remove an empty container; never sent by a client.
        DeleteContainer = 20,
        CreateTtl = 21,
        MultiRead = 22,
        Auth = 100,
        /// Register the watches again after a reconnect.
        SetWatches = 101,
        Sasl = 102,
        /// The session's ephemeral nodes under a path.
        GetEphemerals = 103,
        GetAllChildrenNumber = 104,
        /// `SetWatches` that can also hold persistent watches.
        SetWatches2 = 105,
        AddWatch = 106,
        WhoAmI = 107,
        /// A transaction type; never a request.
        CreateSession = -10,
        CloseSession = -11,
        /// A failed write in the log, or a failed operation in the results of a multi.
        Error = -1,
    }
}

wire_enum! {
    /// Why a request failed. Clients throw an exception for a code that they do not know.
    ErrorCode {
        Ok = 0,
        /// An internal error; normally never sent.
        SystemError = -1,
        /// In a multi: not attempted, because an earlier operation failed.
        RuntimeInconsistency = -2,
        DataInconsistency = -3,
        ConnectionLoss = -4,
        /// The request cannot be decoded.
        MarshallingError = -5,
        /// This server does not implement the operation.
        Unimplemented = -6,
        OperationTimeout = -7,
        BadArguments = -8,
        /// Used within the session tracker only.
        UnknownSession = -12,
        NewConfigNoQuorum = -13,
        ReconfigInProgress = -14,
        /// Not an error, but a boundary: all lower codes are API errors.
        ApiError = -100,
        /// The node, or the parent of a node to be created, does not exist.
        NoNode = -101,
        NoAuth = -102,
        BadVersion = -103,
        NoChildrenForEphemerals = -108,
        NodeExists = -110,
        NotEmpty = -111,
        SessionExpired = -112,
        InvalidCallback = -113,
        InvalidAcl = -114,
        /// The connection is closed after this reply.
        AuthFailed = -115,
        /// The session is attached to another server. Never sent: the connection is closed instead.
        SessionMoved = -118,
        NotReadOnly = -119,
        EphemeralOnLocalSession = -120,
        NoWatcher = -121,
        RequestTimeout = -122,
        ReconfigDisabled = -123,
        SessionClosedRequireSaslAuth = -124,
        QuotaExceeded = -125,
        ThrottledOp = -127,
    }
}

wire_enum! {
    /// What happened to a watched node. Only the types that a server sends.
    EventType {
        NodeCreated = 1,
        NodeDeleted = 2,
        NodeDataChanged = 3,
        /// A child was created or deleted.
        NodeChildrenChanged = 4,
    }
}

wire_enum! {
    /// The mode of a watch set by `addWatch`. Such a watch persists until it is removed.
    AddWatchMode {
        /// For changes of the node and of its children.
        Persistent = 0,
        /// For changes of the node and all its descendants.
        PersistentRecursive = 1,
    }
}

wire_enum! {
    /// The kind of watches to which `checkWatches` and `removeWatches` apply.
    WatcherType {
        Children = 1,
        Data = 2,
        Any = 3,
        Persistent = 4,
        PersistentRecursive = 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_code_has_its_own_number() {
        for &op in OpCode::ALL {
            assert_eq!(OpCode::from_wire(op.to_wire()), Some(op));
        }
        for &code in ErrorCode::ALL {
            assert_eq!(ErrorCode::from_wire(code.to_wire()), Some(code));
        }
        assert_eq!(OpCode::from_wire(10), None);
        assert_eq!(ErrorCode::from_wire(-9), None);
        assert_eq!(EventType::from_wire(5), None);
    }
}
