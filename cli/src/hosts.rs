//! Resolves the servers of a connect string, `host:port,host:port`. Unlike in ZooKeeper's connect
//! strings, the chroot is passed separately.

use gamekeeper_workload::Server;
use std::net::SocketAddr;
use tokio::net::lookup_host;

pub const HOSTS_MAX: usize = 256;

/// Resolves `h1:2181,h2:2181`. The servers get ids from 1, in the order given.
///
/// # Errors
///
/// An entry is not `host:port` or cannot be resolved, or there are too many entries.
pub async fn resolve(hosts: &str) -> Result<Vec<Server>, String> {
    let names: Vec<&str> = hosts.split(',').map(str::trim).collect();
    if names.len() > HOSTS_MAX {
        return Err(format!(
            "--hosts: {} servers, at most {HOSTS_MAX} are allowed",
            names.len()
        ));
    }
    let mut servers = Vec::with_capacity(names.len());
    for (id, name) in (1..).zip(names) {
        let addr = address(name).await?;
        servers.push(Server { id, addr });
    }
    Ok(servers)
}

/// Resolves `host:port`, preferring IPv4.
///
/// # Errors
///
/// The name is not `host:port`, or cannot be resolved.
pub async fn address(name: &str) -> Result<SocketAddr, String> {
    let port = name.rsplit_once(':').map(|(_, port)| port.parse::<u16>());
    if !matches!(port, Some(Ok(_))) {
        return Err(format!("{name:?} is not host:port, as in localhost:2181"));
    }
    let found = lookup_host(name).await;
    let found = found.map_err(|error| format!("cannot resolve {name:?}: {error}"))?;
    let found: Vec<SocketAddr> = found.collect();
    let first = found.iter().find(|addr| addr.is_ipv4()).or(found.first());
    first
        .copied()
        .ok_or_else(|| format!("{name:?} resolves to no address"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn servers_are_numbered_in_order() {
        let servers = resolve("127.0.0.1:2181, [::1]:2182").await.unwrap();
        assert_eq!(servers[0].id, 1);
        assert_eq!(servers[1].addr, "[::1]:2182".parse().unwrap());
    }

    #[tokio::test]
    async fn error_explains_the_format_of_an_address() {
        for bad in ["", "here", "here:", "here:port", "127.0.0.1:2181,,"] {
            let error = resolve(bad).await.expect_err(bad);
            assert!(error.contains("host:port"), "{error}");
        }
    }
}
