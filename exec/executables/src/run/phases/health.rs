//! Waits until the servers are healthy after the faults.

use crate::run::conductor::Conductor;
use crate::run::health::Probe;
use crate::run::judge::Checked;
use crate::run::judge::evidence::with_stacks;
use crate::run::properties::SERVER_UNHEALTHY;
use crate::run::supervisor::Member;

/// Returns the servers that have yet to pass their health check.
pub(super) fn pending<'c>(conductor: &'c Conductor) -> impl Iterator<Item = &'c Member> {
    conductor.supervisor.servers().filter(|server| {
        server.spec.health_command().is_some()
            && !conductor.probes[server.index].has_passed()
            && !server.may_stay_down()
    })
}

/// Runs until each health command has succeeded once. Fails at `end_ns`, which
/// `limit` describes.
pub(super) async fn wait(conductor: &mut Conductor<'_>, end_ns: u64, limit: &str) -> Checked {
    loop {
        for index in Vec::from_iter(pending(conductor).map(|it| it.index)) {
            conductor.probes[index].advance(&conductor.supervisor[index])?;
        }
        if pending(conductor).next().is_none() {
            break;
        }
        if conductor.now_ns() >= end_ns {
            let verdicts = Vec::from_iter(pending(conductor).map(|server| {
                let verdict =
                    conductor.probes[server.index].unhealthy(server, SERVER_UNHEALTHY, limit);
                with_stacks(verdict, server, conductor.members())
            }));
            conductor.judge.known.tolerate_all(verdicts)?;
            conductor.abandon_probes();
            break;
        }
        let next_ns = pending(conductor)
            .filter_map(|it| conductor.probes[it.index].next_ns())
            .fold(end_ns, u64::min);
        let has_result =
            |it: &Conductor| pending(it).any(|server| it.probes[server.index].has_result());
        conductor.run_until(next_ns, has_result).await?;
    }
    conductor.probes.fill_with(Probe::default);
    Ok(())
}
