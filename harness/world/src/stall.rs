//! The places at which the fault `stall` stops a thread.

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum StallPlace {
    /// Before accesses to memory that another thread may share, and before function calls.
    Memory,
    /// Before atomic instructions, which include the operations on locks.
    Atomics,
    /// Before and after system calls.
    SystemCalls,
    /// Before and after the system call with this name.
    SystemCall(String),
    /// Before one instruction, as a report names it.
    Instruction { address: u64, file: String },
}

impl From<StallPlace> for String {
    fn from(place: StallPlace) -> String {
        match place {
            StallPlace::Memory => "memory".into(),
            StallPlace::Atomics => "atomics".into(),
            StallPlace::SystemCalls => "system-calls".into(),
            StallPlace::SystemCall(name) => format!("system-call {name}"),
            StallPlace::Instruction { address, file } => format!("{address:#x} in {file}"),
        }
    }
}

impl TryFrom<String> for StallPlace {
    type Error = String;

    fn try_from(text: String) -> Result<StallPlace, String> {
        let parse = || match text.split_once(' ').unwrap_or((&text, "")) {
            ("memory", "") => Some(StallPlace::Memory),
            ("atomics", "") => Some(StallPlace::Atomics),
            ("system-calls", "") => Some(StallPlace::SystemCalls),
            ("system-call", name) => Some(StallPlace::SystemCall(name.into())),
            (address, rest) => Some(StallPlace::Instruction {
                address: u64::from_str_radix(address.strip_prefix("0x")?, 16).ok()?,
                file: rest.strip_prefix("in ")?.into(),
            }),
        };
        parse().ok_or_else(|| {
            format!(
                "`{text}` is not a place for stalls; use `memory`, `atomics`, `system-calls`, \
                 `system-call NAME` or `0xADDRESS in FILE`"
            )
        })
    }
}
