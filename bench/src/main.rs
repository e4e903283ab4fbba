//! `zkbench`, a load generator for any ZooKeeper-compatible server.
//!
//! All clients share one thread, which leaves the other cores to servers on the same machine.

mod lock;
mod session;
mod workload;

use clap::Parser;
use std::process::ExitCode;
use workload::Workload;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match Workload::parse().run().await {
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
