//! Tests of whole exchanges. `ci/e2e/test_kerberos.py` tests with a real KDC and real clients.

use crate::testing::{Client, NOW_S, Part, acceptor, check_edit, keytab_file, service};
use crate::{Acceptor, Exchange, Keytab, KeytabError, Principal, Reason, Step, TOKEN_BYTES_MAX};
use proptest::prelude::*;

const LONG_AGO_S: i64 = NOW_S - 1000;

fn client(change: impl FnOnce(&mut Client)) -> Client {
    let mut client = Client::default();
    change(&mut client);
    client
}

fn run(acceptor: &mut Acceptor, client: &Client) -> Result<String, Reason> {
    let result = client.authenticate(acceptor, |_, _| {});
    result.map_err(|rejection| rejection.reason)
}

#[test]
fn every_encryption_type_authenticates_the_name_in_the_ticket() {
    for kind in 17..=20 {
        for (is_mutual, has_subkey) in [(false, false), (false, true), (true, false), (true, true)]
        {
            let client = Client {
                kind,
                is_mutual,
                has_subkey,
                ..Client::default()
            };
            let id = run(&mut acceptor(LONG_AGO_S), &client);
            assert_eq!(id.as_deref(), Ok("hbase"), "{client:?}");
        }
    }
}

#[test]
fn ticket_validation_has_exact_limits_and_reports_each_rejection_reason() {
    let long = "x".repeat(256).leak();
    let transited = |flags| {
        client(|c| {
            c.transited = "B";
            c.ticket_flags = flags;
        })
    };
    let named = |components: &[&'static str]| client(|c| c.components = components.to_vec());
    for (client, expected) in [
        (client(|c| c.clock_s = 300), Ok("hbase")),
        (client(|c| c.clock_s = -300), Ok("hbase")),
        (client(|c| c.clock_s = 301), Err(Reason::ClockSkew)),
        (client(|c| c.clock_s = -301), Err(Reason::ClockSkew)),
        (client(|c| c.end_s = -300), Ok("hbase")),
        (client(|c| c.end_s = -301), Err(Reason::Expired)),
        (client(|c| c.start_s = 300), Ok("hbase")),
        (client(|c| c.start_s = 301), Err(Reason::InvalidTicket)),
        (
            client(|c| c.ticket_flags = 1 << 24),
            Err(Reason::InvalidTicket),
        ),
        (transited(1 << 19), Ok("hbase")),
        (transited(0), Err(Reason::InvalidTicket)),
        (client(|c| c.realm = "B"), Ok("hbase/n1@B")),
        (
            client(|c| c.claimed_realm = Some("B")),
            Err(Reason::InvalidTicket),
        ),
        (client(|c| c.service_host = "ZK1"), Ok("hbase")),
        (
            client(|c| c.service_host = "zk2"),
            Err(Reason::WrongService),
        ),
        (
            client(|c| c.key_version = 2),
            Err(Reason::UnknownKeyVersion),
        ),
        (client(|c| c.label = Some((18, 2))), Ok("hbase")),
        (client(|c| c.label = Some((20, 1))), Err(Reason::Integrity)),
        (
            client(|c| c.label = Some((23, 1))),
            Err(Reason::UnsupportedEncryptionType),
        ),
        (
            named(&["WELLKNOWN", "ANONYMOUS"]),
            Err(Reason::InvalidTicket),
        ),
        (named(&["hbase/n1"]), Err(Reason::UnsupportedPrincipal)),
        (named(&["hbase@A"]), Err(Reason::UnsupportedPrincipal)),
        (
            named(&["hbase", "n1", "x"]),
            Err(Reason::UnsupportedPrincipal),
        ),
        (named(&["hbase", ""]), Err(Reason::UnsupportedPrincipal)),
        (named(&["hbase\n"]), Err(Reason::UnsupportedPrincipal)),
        (named(&[long]), Err(Reason::UnsupportedPrincipal)),
        (named(&[]), Err(Reason::UnsupportedPrincipal)),
        (named(&["nobody"]), Err(Reason::UnsupportedPrincipal)),
    ] {
        let id = run(&mut acceptor(LONG_AGO_S), &client);
        assert_eq!(id, expected.map(str::to_string), "{client:?}");
    }
}

#[test]
fn a_recorded_exchange_fails_before_and_after_a_restart() {
    for (is_mutual, after_restart) in [(false, Reason::PossibleReplay), (true, Reason::Integrity)] {
        let mut first = acceptor(LONG_AGO_S);
        let mut tokens = Vec::new();
        let recorded = client(|c| c.is_mutual = is_mutual).authenticate(
            &mut first,
            |part, token| match part {
                Part::FirstToken | Part::LastToken => tokens.push(token.clone()),
                Part::Choice if is_mutual => tokens.push(Vec::new()),
                Part::Ticket | Part::Authenticator | Part::Choice => {}
            },
        );
        assert_eq!(recorded.as_deref(), Ok("hbase"));
        for (mut acceptor, expected) in [
            (first, Reason::Replay),
            (acceptor(NOW_S + 1), after_restart),
        ] {
            let mut exchange = Exchange::default();
            let step = |token: &Vec<u8>| acceptor.step(&mut exchange, token, (NOW_S + 2) * 1000);
            let steps: Result<Vec<Step>, _> = tokens.iter().map(step).collect();
            assert_eq!(steps.map_err(|rejection| rejection.reason), Err(expected));
        }
    }
}

#[test]
fn every_bit_of_the_last_token_is_protected() {
    for bit in 0..8 * (16 + 9 + 12) {
        let result = Client::default().authenticate(&mut acceptor(LONG_AGO_S), |part, token| {
            if part == Part::LastToken {
                token[bit / 8] ^= 1 << (bit % 8);
            }
        });
        assert!(result.is_err(), "bit {bit}");
    }
}

#[test]
fn a_rotated_last_token_is_accepted_and_a_security_layer_is_not() {
    let rotated = Client::default().authenticate(&mut acceptor(LONG_AGO_S), |part, token| {
        if part == Part::LastToken {
            token[7] = 12;
            token[16..].rotate_right(12);
        }
    });
    assert_eq!(rotated.as_deref(), Ok("hbase"));
    let sealed = Client::default().authenticate(&mut acceptor(LONG_AGO_S), |part, choice| {
        if part == Part::Choice {
            choice[0] = 4;
        }
    });
    assert!(sealed.unwrap_err().detail.contains("security layer"));
}

#[test]
fn an_oversized_token_is_not_decrypted() {
    let result = Client::default().authenticate(&mut acceptor(LONG_AGO_S), |part, ticket| {
        if part == Part::Ticket {
            ticket.resize(TOKEN_BYTES_MAX, 0);
        }
    });
    assert!(result.unwrap_err().detail.contains("exceed the limit"));
}

#[test]
fn keytab_rotation_keeps_the_listed_key_versions_and_the_replay_cache() {
    let mut acceptor = acceptor(LONG_AGO_S);
    let mut run_with = |versions: &[u32], key_version, clock_s| {
        acceptor.set_keytab(Keytab::parse(&keytab_file(versions, &[18]), &service()).unwrap());
        let client = client(|c| {
            c.key_version = key_version;
            c.clock_s = clock_s;
        });
        run(&mut acceptor, &client).err()
    };
    assert_eq!(run_with(&[1], 1, 0), None);
    assert_eq!(run_with(&[1, 2], 1, 0), Some(Reason::Replay));
    assert_eq!(run_with(&[1, 2, 3, 4, 5], 1, 1), None);
    assert_eq!(run_with(&[1, 2], 2, 2), None);
    assert_eq!(run_with(&[2], 1, 3), Some(Reason::UnknownKeyVersion));
}

#[test]
fn a_keytab_needs_an_aes_key_of_the_service() {
    let file = keytab_file(&[300], &[23, 17]);
    let versions =
        |file: &[u8], service| Keytab::parse(file, service).map(|keytab| keytab.versions());
    let service = service();
    let other = Principal::parse("other", "A").unwrap();
    assert_eq!(versions(&file, &service), Ok([300].into()));
    let truncated = versions(&file[..file.len() - 1], &service);
    assert_eq!(truncated, Err(KeytabError::Malformed));
    let rc4 = versions(&keytab_file(&[1], &[23]), &service);
    assert_eq!(rc4, Err(KeytabError::NoAesKey(service.clone())));
    let error = versions(&file, &other).unwrap_err().to_string();
    assert!(
        error.contains(r#"no key for other@A, only for {"zookeeper/zk1@A"}"#),
        "{error}"
    );
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    #[test]
    fn a_mutated_token_never_causes_a_panic_or_changes_the_identity(
        variant: u8,
        part in prop::sample::select(&Part::ALL[..]),
        at: usize,
        inserted in prop::collection::vec(any::<u8>(), 0..4),
        extra in prop_oneof![3 => Just(0), 1 => 0..400usize],
    ) {
        check_edit(variant, part, at, inserted.len() + extra, &inserted);
    }

    #[test]
    fn a_mutated_keytab_never_causes_a_panic(at: prop::sample::Index, byte: u8) {
        let mut file = keytab_file(&[1, 2], &[17, 18]);
        *at.get_mut(&mut file) = byte;
        let _ = Keytab::parse(&file, &service());
    }
}
