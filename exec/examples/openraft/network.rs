//! The protocol between servers and clients: JSON messages with a length prefix, over TCP.

use crate::{Config, Set};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, v2::RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{BasicNode, OptionalSend};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

pub const PORT: u16 = 7000;

#[derive(Serialize, Deserialize)]
pub enum Request {
    Append(AppendEntriesRequest<Config>),
    Vote(VoteRequest<Config>),
    Write(Set),
    Read,
    /// Asks which server is the leader.
    Leader,
}

/// The response to a read or a write.
#[derive(Serialize, Deserialize)]
pub enum Response {
    /// The value that was read or written.
    Done(u32),
    /// The request has had no effect.
    Rejected,
    Unknown,
}

pub fn address(server: u64) -> String {
    format!("s{server}:{PORT}")
}

pub async fn send(stream: &mut TcpStream, value: &impl Serialize) -> io::Result<()> {
    let json = serde_json::to_vec(value)?;
    let length = (json.len() as u32).to_be_bytes();
    stream.write_all(&[&length[..], &json].concat()).await
}

pub async fn receive<T: DeserializeOwned>(stream: &mut TcpStream) -> io::Result<T> {
    let mut json = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut json).await?;
    Ok(serde_json::from_slice(&json)?)
}

/// A connection to a server, which is opened on demand and reopened after an error.
pub struct Peer {
    server: u64,
    open: Option<TcpStream>,
}

impl Peer {
    pub fn new(server: u64) -> Peer {
        Peer { server, open: None }
    }

    pub async fn call<T: DeserializeOwned>(
        &mut self,
        request: &Request,
        limit: Duration,
    ) -> io::Result<T> {
        let open = self.open.take();
        let exchange = async {
            let mut stream = match open {
                Some(stream) => stream,
                None => TcpStream::connect(address(self.server)).await?,
            };
            send(&mut stream, request).await?;
            io::Result::Ok((receive(&mut stream).await?, stream))
        };
        let (response, stream) = timeout(limit, exchange).await??;
        self.open = Some(stream);
        Ok(response)
    }

    async fn rpc<T>(&mut self, request: Request, option: RPCOption) -> Result<T, RPCError<Config>>
    where
        T: DeserializeOwned,
    {
        let result: io::Result<Result<T, String>> = self.call(&request, option.soft_ttl()).await;
        let result = result.and_then(|result| result.map_err(io::Error::other));
        result.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }
}

pub struct Network;

impl RaftNetworkFactory<Config> for Network {
    type Network = Peer;

    async fn new_client(&mut self, server: u64, _: &BasicNode) -> Peer {
        Peer::new(server)
    }
}

impl RaftNetworkV2<Config> for Peer {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Config>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<Config>, RPCError<Config>> {
        self.rpc(Request::Append(rpc), option).await
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Config>,
        option: RPCOption,
    ) -> Result<VoteResponse<Config>, RPCError<Config>> {
        self.rpc(Request::Vote(rpc), option).await
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Config>,
        _: SnapshotOf<Config, ()>,
        _: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Config>, StreamingError<Config>> {
        unreachable!("there are no snapshots")
    }
}
