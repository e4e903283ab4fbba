//! Chooses the clients that perform a `client-action`.

use crate::model::connections::Connections;
use gamekeeper_workload::{ActionSender, ClientAction};
use gamekeeper_world::random::fork;
use std::cmp::Reverse;

/// The most clients that send a burst. More would overload the small limits of a generated server.
const BURST_CLIENTS_MAX: usize = 3;

/// Starts an action among the clients that have a session on `connections`. Returns false if none can
/// take it.
pub fn start(
    action: ClientAction,
    connections: &Connections,
    clients: &ActionSender,
    random: u64,
) -> bool {
    let mut served: Vec<_> = connections
        .served()
        .keys()
        .filter_map(|conn| connections.get(*conn))
        .collect();
    let mut rng = fork(random, "client action");
    rng.shuffle(&mut served);
    if rng.chance(500) {
        // An event often concerns the client that has sent the latest request.
        served.sort_by_key(|connection| Reverse(connection.last_input_ns));
    }
    let wanted = match action {
        ClientAction::Burst(_) => BURST_CLIENTS_MAX,
        ClientAction::Disconnect | ClientAction::CloseSession => 1,
    };
    let mut started = 0;
    for connection in served {
        if started < wanted && clients.send(connection.addr.ip(), action) {
            started += 1;
        }
    }
    started > 0
}
