//! Commits numbered transactions to the embedded database redb, whose file grows and shrinks.
//!
//! The history treats the number of the last transaction as a register: each commit writes it, and
//! each start reads it. The history is therefore not linearizable if a commit is lost.

use crate::redb::{
    CompactionError, Database, ReadableDatabase, ReadableTable, TableDefinition, TableError,
};
use std::error::Error;
use std::fs::{self, File};
use std::time::Duration;
use std::{process, result, thread};

pub type Result<T> = result::Result<T, Box<dyn Error>>;

const DATABASE: &str = "database";
const TEMPORARY: &str = "database.new";
/// The values that transactions add. Each value is labelled and filled with the number of its
/// transaction.
const VALUES: TableDefinition<u64, (u64, &[u8])> = TableDefinition::new("values");
/// The number of the last transaction, and how many values it has added.
const LAST: TableDefinition<(), (u64, u64)> = TableDefinition::new("last");
/// The values are deleted, and the file is compacted, once in this many transactions.
const COMPACTION_PERIOD: u64 = 4;
const PAUSE: Duration = Duration::from_millis(20);

/// Runs until an operation fails. The signature of `compact` depends on the version of redb.
pub fn run(compact: fn(&mut Database) -> result::Result<bool, CompactionError>) -> Result<()> {
    let mut database = open()?;
    record("invoke", "read", 0);
    let mut number = verify_last(&database)?;
    record("ok", "read", number);
    loop {
        number += 1;
        record("invoke", "write", number);
        commit(&database, number)?;
        record("ok", "write", number);
        if number.is_multiple_of(COMPACTION_PERIOD) {
            compact(&mut database)?;
        }
        thread::sleep(PAUSE);
    }
}

/// Creates a missing database under a temporary name, because redb rejects a file whose creation
/// was interrupted.
fn open() -> Result<Database> {
    if !fs::exists(DATABASE)? {
        File::create(TEMPORARY)?;
        drop(Database::create(TEMPORARY)?);
        fs::rename(TEMPORARY, DATABASE)?;
    }
    File::open(".")?.sync_all()?;
    Ok(Database::open(DATABASE)?)
}

/// Prints one line of the history.
fn record(kind: &str, f: &str, value: u64) {
    println!(r#"{{"type":"{kind}","f":"{f}","value":{value}}}"#);
}

fn commit(database: &Database, number: u64) -> Result<()> {
    let deletes = number.is_multiple_of(COMPACTION_PERIOD);
    let first = number * 7;
    let count = if deletes { 0 } else { number % 5 + 1 };
    let bytes = vec![number as u8; (number * number % 9) as usize * 16_000];
    let transaction = database.begin_write()?;
    {
        let mut values = transaction.open_table(VALUES)?;
        if deletes {
            values.retain(|_, _| false)?;
        }
        for key in first..first + count {
            values.insert(key, (number, &bytes[..]))?;
        }
    }
    transaction.open_table(LAST)?.insert((), (number, count))?;
    Ok(transaction.commit()?)
}

/// Returns the number of the last transaction, or 0. Aborts if that transaction is incomplete.
fn verify_last(database: &Database) -> Result<u64> {
    let transaction = database.begin_read()?;
    let last = match transaction.open_table(LAST) {
        Err(TableError::TableDoesNotExist(_)) => return Ok(0),
        last => last?,
    };
    let (number, count) = last.get(())?.ok_or("the table `last` is empty")?.value();
    let mut found = 0;
    let mut is_intact = true;
    for entry in transaction.open_table(VALUES)?.iter()? {
        let (_, value) = entry?;
        let (writer, bytes) = value.value();
        is_intact &= writer <= number && bytes.iter().all(|byte| *byte == writer as u8);
        found += u64::from(writer == number);
    }
    if !is_intact || found != count {
        eprintln!("corrupt data: transaction={number} values={found}/{count} intact={is_intact}");
        // A recent disk error excuses this, but not its repetition after the restart.
        process::abort();
    }
    Ok(number)
}
