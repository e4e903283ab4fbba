//! The point in the log at which a restore stops.

use anyhow::{Context as _, bail};
use gamekeeper_core::base::Zxid;
use gamekeeper_core::txn::TxnHeader;
use jiff::Timestamp;
use std::str::FromStr;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Until {
    /// Stop after this transaction.
    Zxid(Zxid),
    /// Stop before the first transaction whose timestamp, which the leader assigned, is later.
    Time(Timestamp),
}

impl FromStr for Until {
    type Err = String;

    fn from_str(text: &str) -> Result<Until, String> {
        let until = match text.strip_prefix("0x") {
            Some(hex) => u64::from_str_radix(hex, 16).ok().map(Zxid).map(Until::Zxid),
            None => text.parse().ok().map(Until::Time),
        };
        let expected = "specify a zxid such as 0x100000a2f, or a time with its offset from UTC such as \
                        2026-03-01T09:30:00Z";
        until.ok_or(expected.to_string())
    }
}

impl Until {
    /// Returns the greatest zxid to restore. `read_log` returns the headers of all retained
    /// transactions in any order.
    pub fn resolve(
        self,
        read_log: impl FnOnce() -> anyhow::Result<Vec<TxnHeader>>,
    ) -> anyhow::Result<Zxid> {
        let time = match self {
            Until::Zxid(zxid) => return Ok(zxid),
            Until::Time(time) => time,
        };
        let mut log = read_log()?;
        log.sort_by_key(|header| header.zxid);
        let Some(oldest) = log.first() else {
            bail!("there is no transaction log, which a restore to a time needs");
        };
        let is_wanted = |header: &&TxnHeader| header.time_ms <= time.as_millisecond();
        let last = log.iter().take_while(is_wanted).last();
        last.map(|header| header.zxid).with_context(|| {
            let begin = format_time(oldest.time_ms);
            format!("the log begins at {begin}, which is after {time}: use an older backup")
        })
    }

    /// True if the log must also be intact after the resolved zxid. That is required for a restore
    /// to a timestamp, because a corrupt record after that zxid could be a transaction from before
    /// the requested time.
    pub fn needs_successor(self) -> bool {
        matches!(self, Until::Time(_))
    }

    /// Rejects a zxid beyond the `end` of the log, which indicates a typo or an outdated copy.
    pub fn check_reached(self, end: Zxid) -> anyhow::Result<()> {
        match self {
            Until::Zxid(zxid) if zxid > end => {
                bail!("the log ends at zxid {end}, before {zxid}: use the data of another server")
            }
            Until::Zxid(_) | Until::Time(_) => Ok(()),
        }
    }
}

/// Formats Unix ms as RFC 3339, in UTC.
pub fn format_time(time_ms: i64) -> String {
    Timestamp::from_millisecond(time_ms)
        .map_or_else(|_| time_ms.to_string(), |time| time.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_core::base::SessionId;

    #[test]
    fn ambiguous_restore_targets_are_rejected() {
        for text in ["100000005", "0x", "2026-03-01", "2026-03-01T09:30:00"] {
            assert!(text.parse::<Until>().is_err(), "{text}");
        }
    }

    #[test]
    fn a_restore_stops_at_the_first_later_transaction_even_if_the_clock_went_back() {
        let log = [(4, 2000), (1, 1000), (2, 2000), (3, 3000)].map(|(zxid, time_ms)| TxnHeader {
            session: SessionId::NONE,
            cxid: 0,
            zxid: Zxid(zxid),
            time_ms,
        });
        let resolve = |text: &str| text.parse::<Until>().unwrap().resolve(|| Ok(log.to_vec()));
        assert_eq!(resolve("1970-01-01T01:00:02+01:00").unwrap(), Zxid(2));
        assert_eq!(resolve("1970-01-01T00:00:03Z").unwrap(), Zxid(4));
        let error = format!("{:#}", resolve("1970-01-01T00:00:00.999Z").unwrap_err());
        assert!(error.contains("begins at 1970-01-01T00:00:01Z"), "{error}");
    }
}
