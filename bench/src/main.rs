//! `zkbench`, a load generator for any ZooKeeper-compatible server.
//!
//! All clients share one thread, which leaves the other cores to servers on the same machine.

mod lock;
mod schedule;
mod session;
mod tree;
mod workload;

use clap::error::ErrorKind;
use clap::{CommandFactory, Parser};
use std::process::ExitCode;
use workload::Workload;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let workload = Workload::parse();
    if let Err(error) = workload.validate() {
        Workload::command()
            .error(ErrorKind::ArgumentConflict, error)
            .exit();
    }
    match workload.run().await {
        Ok(measurement) => {
            println!("{}", measurement.to_json());
            ExitCode::SUCCESS
        }
        Err(error) => {
            eprintln!("zkbench: {error}");
            ExitCode::FAILURE
        }
    }
}
