//! A member that has lost its log opens its client port only once it has rejoined.

use crate::testbed::Cluster;
use gamekeeper_core::base::ServerId;
use gamekeeper_core::replication::zab::Zab;

fn is_open(c: &Cluster, id: ServerId) -> bool {
    c.server(id).zab().is_some_and(Zab::is_client_port_open)
}

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored no_restart_during_a_repair_opens_the_client_port_early"]
fn no_restart_during_a_repair_opens_the_client_port_early() {
    for operations in 0.. {
        let (mut c, leader) = Cluster::with_leader(3);
        let victim = c.others(leader)[0];
        let admitted = |c: &Cluster| {
            let configuration = c.server(leader).zab()?.configuration()?;
            if configuration.is_joint() {
                None
            } else {
                configuration.members[&victim].incarnation
            }
        };
        let lost = admitted(&c).expect("it votes");
        let is_readmitted =
            |c: &Cluster| admitted(c).is_some_and(|incarnation| incarnation != lost);
        c.crash(victim);
        let files = &mut c.disk(victim).files;
        files.retain(|name, _| !name.starts_with("log.") && name != "mark");
        c.boot(victim);
        c.run_until_idle();
        c.pause_disk(victim);
        c.run(5000);
        for _ in 0..operations {
            c.step_disk(victim);
            c.run(10);
        }
        let was_open = is_open(&c, victim);
        c.crash(victim);
        c.resume_disk(victim);
        c.run_until_idle();

        c.partition(Some(victim));
        c.boot(victim);
        c.run(100);
        assert!(!is_open(&c, victim) || is_readmitted(&c), "{operations}");
        if was_open {
            assert!(is_open(&c, victim), "an intact member needs no quorum");
            return;
        }
        c.partition(None);
        c.run(15_000);
        assert!(is_open(&c, victim) && is_readmitted(&c), "{operations}");
    }
}
