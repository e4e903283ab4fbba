//! Chooses the clients that perform a `client-action`.

use crate::model::connections::Connections;
use gamekeeper_workload::{ActionSender, ClientAction};
use gamekeeper_world::random::fork;
use std::cmp::Reverse;

/// The most clients that send a burst. More would overload the small limits of a generated server.
const BURST_CLIENTS_MAX: usize = 3;

/// Starts an action among the clients that have sent a handshake on `connections`. Returns false if
/// none can take it.
pub fn start(
    action: ClientAction,
    connections: &Connections,
    clients: &ActionSender,
    random: u64,
) -> bool {
    let mut open: Vec<_> = connections
        .iter()
        .filter(|connection| connection.connect.is_some() && !connection.is_closed)
        .collect();
    let mut rng = fork(random, "client action");
    rng.shuffle(&mut open);
    if rng.chance(500) {
        // An event often concerns the client that has sent the latest request.
        open.sort_by_key(|connection| Reverse(connection.last_input_ns));
    }
    let wanted = match action {
        ClientAction::Burst(_) => BURST_CLIENTS_MAX,
        ClientAction::Disconnect | ClientAction::CloseSession => 1,
    };
    let mut started = 0;
    for connection in open {
        if started < wanted && clients.send(connection.addr.ip(), action) {
            started += 1;
        }
    }
    started > 0
}
