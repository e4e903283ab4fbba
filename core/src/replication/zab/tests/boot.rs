//! Tests of the checks of a data directory.

use super::cluster::TestCluster;
use crate::base::{Incarnation, ServerId};
use crate::members::Members;
use crate::replication::log::EpochRecord;
use crate::replication::zab::ServerFile;
use crate::replication::zab::{Boot, BootError, ZabConfig};

const ME: ServerId = ServerId(1);

/// The settings of a server whose `zoo.cfg` lists this many voters.
fn config(me: ServerId, voters: u16) -> ZabConfig {
    ZabConfig {
        me,
        file: ServerFile::new(me, Members::numbered(voters, 0)),
        ..TestCluster::new(1, 0).config
    }
}

/// The directory of a sole voter that has bootstrapped and then committed `writes` transactions.
fn sole_voter(writes: usize) -> Boot {
    let mut cluster = TestCluster::new(1, 0);
    cluster.start_all();
    cluster.run_until(1_000, "it serves", TestCluster::is_serving);
    for _ in 0..writes {
        cluster.commit_everywhere(100);
    }
    cluster.run_until_idle();
    cluster.server(ME).disk.recover(ME, Incarnation::new(9))
}

#[test]
fn a_log_is_discarded_only_if_it_is_outdated_and_no_client_or_peer_has_used_it() {
    let renamed = config(ServerId(2), 0);
    for (config, is_outdated) in [
        (config(ME, 1), false),
        (config(ME, 3), true),
        (renamed, true),
    ] {
        let [mut unused, written] = [0, 1].map(|writes| {
            let mut boot = sole_voter(writes);
            boot.replica.server = config.me;
            boot
        });
        assert!(!written.is_unused(&config));
        assert_eq!(unused.is_unused(&config), is_outdated);
        unused.epochs.has_met_peers = true;
        assert!(!unused.is_unused(&config));
        // A crash has interrupted the removal.
        unused.epochs = EpochRecord::default();
        assert!(unused.is_unused(&config));
    }
}

#[test]
fn a_log_is_kept_if_a_repair_has_reset_its_epoch_record() {
    let config = config(ME, 3);
    let mut boot = sole_voter(0);
    boot.epochs = EpochRecord {
        has_lost_data: true,
        ..EpochRecord::default()
    };
    // The configuration has the present incarnation, so it was written after the repair.
    assert!(boot.is_unused(&config));
    boot.replica.incarnation = Incarnation::new(77);
    assert!(!boot.is_unused(&config));
}

#[test]
fn a_corrupt_directory_starts_only_if_another_voter_has_the_data() {
    let mut boot = sole_voter(1);
    boot.is_unrepaired = true;
    let sole = boot.epochs;
    let replicated = EpochRecord {
        is_sole_voter: false,
        ..sole
    };
    let lost = EpochRecord::default();
    for (epochs, voters, expected) in [
        (sole, 1, Err(BootError::SoleCopyCorrupt)),
        (sole, 3, Err(BootError::SoleCopyCorrupt)),
        (replicated, 1, Ok(())),
        (replicated, 3, Ok(())),
        (lost, 1, Err(BootError::SoleCopyCorrupt)),
        (lost, 3, Ok(())),
    ] {
        boot.epochs = epochs;
        assert_eq!(
            boot.check(&config(ME, voters)),
            expected,
            "{voters} voters, {epochs:?}"
        );
    }
}

#[test]
fn a_server_of_a_retired_ensemble_does_not_start() {
    let mut boot = sole_voter(1);
    assert_eq!(boot.check(&config(ME, 1)), Ok(()));
    boot.epochs.is_retired = true;
    assert_eq!(boot.check(&config(ME, 1)), Err(BootError::Retired));
}

#[test]
fn another_id_is_rejected_with_the_remedy_for_a_sole_voter_if_the_log_or_the_record_shows_one() {
    let renamed = config(ServerId(3), 3);
    let mut boot = sole_voter(1);
    boot.replica.server = renamed.me;
    boot.epochs.is_sole_voter = false;
    assert_eq!(boot.check(&renamed), Err(BootError::OtherSoleVoter(ME)));
    boot.configurations.clear();
    boot.lineage.configuration = None;
    assert_eq!(boot.check(&renamed), Err(BootError::OtherServer(ME)));
    boot.epochs.is_sole_voter = true;
    assert_eq!(boot.check(&renamed), Err(BootError::OtherSoleVoter(ME)));
}
