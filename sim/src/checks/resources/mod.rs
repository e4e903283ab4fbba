//! The bounds on a server's CPU time, memory and traffic.

mod bounded_delay;
mod bounded_pings;
mod bounded_step;
mod bounded_window;
mod bounded_work;
mod driver_consistent;
mod leader_limits;
mod memory_audit;
mod memory_rejection;
mod nothing_left;
mod overdraft;
mod pool;
mod prompt_heartbeat;
mod request_sizes;
mod server_consistent;
#[cfg(test)]
mod testing;
mod watches;
