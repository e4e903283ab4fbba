//! The name server of a machine, for programs that send DNS queries instead of reading `/etc/hosts`.

use simple_dns::rdata::{PTR, RData};
use simple_dns::{CLASS, Name, OPCODE, Packet, PacketFlag, RCODE, ResourceRecord};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};

/// The address of Docker's name server, which configuration files often contain.
pub const NAME_SERVER: SocketAddrV4 = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, 11), 53);
const TTL_S: u32 = 600;

/// Responds to a query from `hosts`, which has the format of `/etc/hosts`. Returns `None` if the
/// datagram is not a query.
pub fn respond(hosts: &str, datagram: &[u8]) -> Option<Vec<u8>> {
    let query = Packet::parse(datagram).ok()?;
    if query.has_flags(PacketFlag::RESPONSE) {
        return None;
    }
    let mut response = Packet::new_reply(query.id());
    *response.opcode_mut() = query.opcode();
    response.set_flags(PacketFlag::AUTHORITATIVE_ANSWER | PacketFlag::RECURSION_AVAILABLE);
    if query.has_flags(PacketFlag::RECURSION_DESIRED) {
        response.set_flags(PacketFlag::RECURSION_DESIRED);
    }
    match (query.opcode(), &query.questions[..]) {
        (OPCODE::StandardQuery, [question]) => {
            let name = question.qname.to_string();
            let records = hosts
                .lines()
                .filter_map(|line| find_record(line, &name))
                .map(|data| ResourceRecord::new(question.qname.clone(), CLASS::IN, TTL_S, data));
            response.answers.extend(records);
            // A name that only lacks the requested type, such as AAAA, is not an error.
            if response.answers.is_empty() {
                *response.rcode_mut() = RCODE::NameError;
            }
            response
                .answers
                .retain(|it| it.match_qtype(question.qtype) && it.match_qclass(question.qclass));
            // Docker shuffles the addresses of replicas. Resolvers choose a random id.
            let first = usize::from(query.id()) % response.answers.len().max(1);
            response.answers.rotate_left(first);
            response.questions.push(question.clone());
        }
        (OPCODE::StandardQuery, _) => *response.rcode_mut() = RCODE::FormatError,
        _ => *response.rcode_mut() = RCODE::NotImplemented,
    }
    response.build_bytes_vec_compressed().ok()
}

/// Returns the record that a line of `/etc/hosts` defines for `name`.
fn find_record<'a>(line: &'a str, name: &str) -> Option<RData<'a>> {
    let mut words = line.split_whitespace();
    let ip: IpAddr = words.next()?.parse().ok()?;
    if let IpAddr::V4(ip) = ip
        && let [a, b, c, d] = ip.octets()
        && name.eq_ignore_ascii_case(&format!("{d}.{c}.{b}.{a}.in-addr.arpa"))
    {
        return Some(RData::PTR(PTR(Name::new_unchecked(words.next()?))));
    }
    words
        .any(|word| word.eq_ignore_ascii_case(name))
        .then(|| match ip {
            IpAddr::V4(ip) => RData::A(ip.into()),
            IpAddr::V6(ip) => RData::AAAA(ip.into()),
        })
}
