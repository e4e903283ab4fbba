//! Membership problems that need an operator's attention.

use super::members::{Roles, id_list};
use super::{FeatureLevel, ServerId, Zxid};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use thiserror::Error;

const DUPLICATE_REMEDY: &str = "The directory of the process that you stop may be the last copy of its data. If the \
    ensemble needs that data, put the address of that process into its server.N line in every zoo.cfg instead. \
    Otherwise save the data with `gamekeeper export --allow-outdated`, and give the process its own myid and an empty \
    data directory";

/// Two running processes with one server id, as a third server sees them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct DuplicateProcess {
    pub server: ServerId,
    /// The address from which the rejected process has connected.
    pub rejected: IpAddr,
    /// The address at which the other process last responded.
    pub trusted: Option<IpAddr>,
    /// That process still responds there.
    pub is_member_reached: bool,
    /// The rejected process leads with a copy of that process's disk.
    pub is_leading_clone: bool,
    /// The name that was last resolved successfully during this dispute, and its addresses.
    pub answer: Option<(Arc<str>, Vec<IpAddr>)>,
}

impl fmt::Display for DuplicateProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let DuplicateProcess {
            server, rejected, ..
        } = self;
        write!(
            f,
            "rejected a second process with server id {server}, which connects from {rejected}"
        )?;
        if let Some(trusted) = self.trusted {
            write!(f, ": another process has responded at {trusted}")?;
        }
        if !self.is_member_reached {
            // The name is not resolved again without a link, so any answer may be outdated.
            return write!(
                f,
                ". This server reaches no process at the member's address now, so do not stop the rejected one. If \
                 the member has moved there, correct its DNS record, or its server.N line here and restart this server"
            );
        }
        if self.is_leading_clone {
            write!(
                f,
                ". The rejected one leads with a copy of the same disk, so this server ignores both until one stops"
            )?;
        }
        let Some((name, addresses)) = &self.answer else {
            return write!(
                f,
                ". This server resolves the name again every few ticks. Stop neither process until it reports an answer"
            );
        };
        let texts: Vec<String> = addresses.iter().map(IpAddr::to_string).collect();
        write!(f, ". {name} last resolved to {}. ", texts.join(" and "))?;
        match self.trusted.filter(|trusted| !addresses.contains(trusted)) {
            Some(trusted) => write!(
                f,
                "This server switches once it reaches a peer there. If that record is right, stop the \
                 process at {trusted}"
            ),
            None if addresses.contains(rejected) => write!(
                f,
                "Make the name resolve to one process only, and then stop the other"
            ),
            None => write!(f, "If that record is right, stop the process at {rejected}"),
        }
    }
}

/// A persistent problem. The log, `/readyz`, the metrics and `gamekeeper status` all report it.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Problem {
    #[error(
        "this server's files are missing, corrupt or unreadable. It retries failed reads, and neither votes nor changes \
         the files until a leader can replace their data. If the other voters cannot elect one, mount or fix the disks \
         and restart, or restore a backup. As a last resort, stop all servers, compare the output of `gamekeeper \
         recover` on each, and recover the one with the highest zxid"
    )]
    Unrepaired,
    #[error(
        "this server has lost data, and keeps its client port closed until it has caught up with a leader and, if it \
         is a voter, has been readmitted. Do not stop or replace another server until then"
    )]
    Rejoining,
    #[error(
        "the ensemble lists this server as a voter, but its data directory is new, so it keeps its client port closed \
         until a leader has admitted it. Do not stop or replace another server until then. Start any voter that is not \
         running, without waiting for this one"
    )]
    AwaitsAdmission,
    #[error(
        "the ensemble is at feature level {level}, but this release supports only levels up to {level_max}, so this \
         server cannot join it. Install the release that the other servers run"
    )]
    ReleaseTooOld {
        level: FeatureLevel,
        level_max: FeatureLevel,
    },
    #[error(
        "a release that does not support feature level {} cannot follow this server or its leader. Upgrade the \
         servers with these ids: {}",
        .1,
        id_list(.0)
    )]
    PeersTooOld(Vec<ServerId>, FeatureLevel),
    #[error(
        "this server is empty and waits for servers {}: bootstrap needs every voter in zoo.cfg",
        id_list(.0)
    )]
    BootstrapWaits(Vec<ServerId>),
    #[error(
        "cannot bootstrap: servers {} list other ids or roles. Use the same server.N lines in every zoo.cfg",
        id_list(.0)
    )]
    BootstrapListsDiffer(Vec<ServerId>),
    #[error(
        "this server is empty and delays its bootstrap in case an existing ensemble contacts it"
    )]
    BootstrapListens,
    #[error(
        "this server is empty, and servers {} expect a member of their ensemble at its IP address. It joins them \
         once its name resolves for them. If they belong to another deployment, give this server a host name of its \
         own in its server.N line, and restart it",
        id_list(.0)
    )]
    BootstrapExpected(Vec<ServerId>),
    #[error(
        "this server is empty and gamekeeper.bootstrap=false: it waits for an existing ensemble. Remove the \
         setting to create a new one"
    )]
    BootstrapForbidden,
    #[error(
        "this server is empty and db.autocreate=false: it waits for a server with data. Check that the disks are \
         mounted. To create an ensemble with an empty tree, create the file `initialize` in the dataDir of every \
         voter, and restart them"
    )]
    BootstrapNeedsData,
    #[error(
        "the takeover waits, because servers {} have taken over no files of Apache ZooKeeper. Correct their dataDir \
         and mounts, and restart them. If one has lost its disk, first copy snapshot.* from another server's \
         version-2 into its own. If the takeover had finished, their directory `gamekeeper` is missing \
         instead; see docs/operating/stalled-migration.md. If it never began, removing gamekeeper.takeover creates \
         an empty ensemble",
        id_list(.0)
    )]
    TakeoverLacksFiles(Vec<ServerId>),
    #[error(
        "the takeover needs Apache ZooKeeper's transaction log on a majority of the voters, but servers {} have \
         none, or an outdated or incomplete one. Correct their dataLogDir and mounts, and restart them. If the \
         takeover had finished, their directory `gamekeeper` is missing instead. See docs/operating/stalled-migration.md",
        id_list(.0)
    )]
    TakeoverLacksLogs(Vec<ServerId>),
    #[error(
        "servers {} have no complete import, and the manual imports of other servers may be copies of the same \
         data, so acknowledged writes may be missing. See docs/operating/stalled-migration.md",
        id_list(.0)
    )]
    TakeoverMayHaveCopies(Vec<ServerId>),
    #[error(
        "cannot bootstrap: server {0} has imported the highest zxid, but its import is incomplete, or a later \
         election may have discarded its last proposals. Follow \"Accepting a loss\" in \
         docs/operating/stalled-migration.md on every server, with the files that server {0} has imported"
    )]
    ImportsAmbiguous(ServerId),
    #[error(
        "cannot choose among the imports: server {chosen} has the most recent data, but at or before zxid {zxid} its \
         data differed from that of servers {}. Either side may have lost writes. Follow \"If the imports differ\" \
         in docs/operating/stalled-migration.md",
        id_list(.differing)
    )]
    ImportsDiffer {
        chosen: ServerId,
        differing: Vec<ServerId>,
        zxid: Zxid,
    },
    #[error(
        "this server is empty and servers {} have data, so it waits for them to elect a leader \
         instead of bootstrapping. If one of those servers is no longer a member, stop that \
         server and restart the empty servers. If a majority of the disks is lost, run \
         `gamekeeper recover` on a survivor. To restore a backup, import it on every server",
        id_list(.0)
    )]
    WaitsForLeader(Vec<ServerId>),
    #[error(
        "no leader: this server waits for servers {}. If they are permanently lost, run `gamekeeper recover`",
        id_list(.0)
    )]
    VotesMissing(Vec<ServerId>),
    #[error(
        "no leader: servers {} have lost their data, and the other voters are not a quorum. Run `gamekeeper \
         recover` on the survivor with the most recent log, or import the same backup on every server",
        id_list(.0)
    )]
    QuorumLost(Vec<ServerId>),
    #[error(
        "servers {} hold the data of another ensemble, so no data is exchanged with them. Each side may have \
         the last copy of its data. Correct zoo.cfg to keep both. To form one ensemble, save both with `gamekeeper \
         export --allow-outdated`, and then move the data directory away only on the servers whose data is not wanted",
        id_list(.0)
    )]
    OtherEnsemble(Vec<ServerId>),
    #[error(
        "servers {} have no address in common with this server, so they are assumed to belong to another \
         deployment. If they are members, use the same server.N lines in every zoo.cfg",
        id_list(.0)
    )]
    OtherDeployment(Vec<ServerId>),
    #[error(
        "this server is the only voter of its ensemble, but zoo.cfg lists {0}. It does not serve until a majority \
         of those voters have joined it with the same list. Keep this server's directory, which may be the last \
         copy of the data. The others must start empty, so first save any data of theirs with `gamekeeper export \
         --allow-outdated`"
    )]
    SoleVoterWaits(Roles),
    #[error(
        "this server is the only voter of its ensemble, but another ensemble lists it as a member, so it has stopped \
         serving. Its directory may be the last copy of its data. To keep that data, stop the other ensemble's servers \
         and, if this message remains, run `gamekeeper recover` here. To rejoin the other ensemble instead, save the \
         data with `gamekeeper export --allow-outdated`, and move this data directory away"
    )]
    Claimed,
    #[error(
        "this server has started empty and formed an ensemble of its own, but servers {} expect a member of their \
         ensemble at its IP address, so it has stopped serving. If they belong to another deployment, restart it. To \
         join them instead, save the data with `gamekeeper export --allow-outdated`, and move this data directory away",
        id_list(.0)
    )]
    SoleVoterExpected(Vec<ServerId>),
    #[error(
        "rejected server {0}: it leads with a history that lacks transactions committed here, so disks were \
         rolled back or copied. This server keeps its data, which may be the last copy of those transactions. Save \
         both histories with `gamekeeper export --allow-outdated`, and then move the unwanted directories away"
    )]
    Contradicted(ServerId),
    #[error("{0}. {DUPLICATE_REMEDY}")]
    DuplicatePeer(Box<DuplicateProcess>),
    #[error(
        "servers {} reject this process because they have reached another one with the same server id at its configured \
         address. Their warnings give both IP addresses, and say what to do. {DUPLICATE_REMEDY}",
        id_list(.0)
    )]
    Duplicate(Vec<ServerId>),
    #[error(
        "this server was removed from the ensemble. Stop it, or add it again with `reconfig` or, without \
         reconfigEnabled, by restarting a member whose zoo.cfg lists this server"
    )]
    Removed,
    #[error("zoo.cfg lists {file}, but the ensemble has {ensemble}. {}", remedy(.file, .ensemble))]
    MembershipDiffers { file: Roles, ensemble: Roles },
    #[error(
        "the server.N lines in this server's files are out of date and could not be rewritten. Make zoo.cfg and \
         its directory writable and restart the server, or copy the output of `zkcli config` into the file"
    )]
    FileOutdated,
    #[error(
        "zoo.cfg and /zookeeper/config have different addresses for servers {}. With reconfigEnabled, editing a \
         file publishes nothing: run `reconfig -add` with the right lines, or copy the output of `zkcli config` \
         into the file and restart this server",
        id_list(.0)
    )]
    AddressesDiffer(Vec<ServerId>),
    #[error(
        "servers {} are members, but no running server lists their addresses in zoo.cfg. Voters among them still \
         count toward the quorum: start them, or remove them (with reconfigEnabled, by `reconfig -remove`)",
        id_list(.0)
    )]
    AddressUnknown(Vec<ServerId>),
}

fn remedy(file: &Roles, ensemble: &Roles) -> &'static str {
    if !ensemble
        .has_majority(|voter| file.voters.contains(&voter) || file.observers.contains(&voter))
    {
        "That removes half of the voters or more. Shrink in smaller steps, or run `gamekeeper recover` if the \
         other servers are gone"
    } else {
        "The membership changes when a majority of the current voters and a majority of the listed \
         voters run with the same server list"
    }
}
