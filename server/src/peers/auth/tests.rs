//! Tests of the authentication between servers.

use super::*;
use crate::peers::hello::{HelloError, Versions};
use crate::peers::records::RecordReader;
use gamekeeper_core::base::{LinkKind, ServerId};
use gamekeeper_core::service::clients::throttle::BURST_MS;
use tokio::io::{DuplexStream, duplex, split};

const HELLO: Hello = Hello {
    dialled: true,
    from: ServerId(1),
    to: ServerId(2),
    kind: LinkKind::Learner,
    authenticates: false,
    versions: Versions::SUPPORTED,
    is_guess: false,
};

/// The length of each message of the handshake.
const MESSAGE_BYTES: [usize; 4] = [HELLO_BYTES, HELLO_BYTES + 32, 96, 32];

fn login(user: &str, password: &str) -> Login {
    let user = user.into();
    let key = hash_of(password);
    Login { user, key }
}

/// The settings after this step of the rolling switch to password authentication.
fn at_step(step: u8, seed: u8) -> Option<PeerAuth> {
    let mut auth = PeerAuth::new([login("old", "before"), login("zk", "secret")], [seed; 32]);
    auth.login = (step >= 2).then(|| login("zk", "secret"));
    auth.is_required = step == 3;
    (step > 0).then_some(auth)
}

struct Outcome {
    dialler: Result<LinkKeys, LinkError>,
    acceptor: Result<LinkKeys, LinkError>,
    /// The messages as they were sent.
    messages: Vec<Vec<u8>>,
}

/// Runs a handshake through a relay that may change each message, given its index.
async fn relayed(
    dialler: Option<&PeerAuth>,
    acceptor: Option<&PeerAuth>,
    change: impl FnMut(usize, &mut Vec<u8>),
) -> Outcome {
    relayed_from(Versions::SUPPORTED, dialler, acceptor, change).await
}

/// Like [`relayed`], with a dialler that speaks these protocol versions.
async fn relayed_from(
    versions: Versions,
    dialler: Option<&PeerAuth>,
    acceptor: Option<&PeerAuth>,
    mut change: impl FnMut(usize, &mut Vec<u8>),
) -> Outcome {
    let (near, relay_near) = duplex(256);
    let (far, relay_far) = duplex(256);
    let dialling = async {
        let (mut read, mut write) = split(near);
        let hello = Hello {
            authenticates: dialler.is_some_and(|auth| auth.login.is_some()),
            versions,
            ..HELLO
        };
        let (_, keys) = dial(&mut read, &mut write, hello, dialler, Now::default()).await?;
        Ok(keys)
    };
    let accepting = async {
        let (mut read, mut write) = split(far);
        let hello = Hello::decode(&receive(&mut read).await?)?;
        let failures = Failures::default();
        let source = [10, 0, 0, 1].into();
        accept(
            &mut read,
            &mut write,
            hello,
            acceptor,
            &failures,
            source,
            Now::default,
        )
        .await
    };
    let relaying = async {
        let mut ends: [DuplexStream; 2] = [relay_near, relay_far];
        let mut messages = Vec::new();
        for (index, bytes) in MESSAGE_BYTES.into_iter().enumerate() {
            let mut message = Vec::new();
            let mut from = (&mut ends[index % 2]).take(bytes as u64);
            from.read_to_end(&mut message).await.unwrap();
            messages.push(message.clone());
            change(index, &mut message);
            let sent = ends[1 - index % 2].write_all(&message).await;
            if sent.is_err() || message.len() < bytes {
                break;
            }
        }
        messages
    };
    let (dialler, acceptor, messages) = tokio::join!(dialling, accepting, relaying);
    Outcome {
        dialler,
        acceptor,
        messages,
    }
}

async fn handshake(dialler: Option<&PeerAuth>, acceptor: Option<&PeerAuth>) -> Outcome {
    relayed(dialler, acceptor, |_, _| ()).await
}

#[track_caller]
fn auth_error(result: Result<LinkKeys, LinkError>) -> AuthError {
    match result {
        Err(LinkError::Auth(error)) => error,
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn adjacent_steps_of_the_quorum_auth_rollout_connect_without_a_downgrade() {
    for dialler in 0..=3 {
        for acceptor in 0..=3 {
            let done = handshake(at_step(dialler, 1).as_ref(), at_step(acceptor, 2).as_ref()).await;
            let expected = match (dialler, acceptor) {
                (0 | 1, 3) | (2 | 3, 0) => None,
                _ => Some(dialler >= 2),
            };
            for end in [done.dialler, done.acceptor] {
                let has_keys = end.ok().map(|keys| keys.send.and(keys.receive).is_some());
                assert_eq!(has_keys, expected, "step {dialler} dials step {acceptor}");
            }
        }
    }
}

#[tokio::test]
async fn a_wrong_login_gets_no_proof_even_if_authentication_is_optional() {
    let peer = HELLO.from;
    let user = "zk".to_string();
    for (wrong, expected) in [
        (
            login("zk", "before"),
            AuthError::WrongPassword { peer, user },
        ),
        (login("other", "secret"), AuthError::UnknownUser(peer)),
    ] {
        let mut dialler = at_step(3, 1).unwrap();
        dialler.login = Some(wrong.clone());
        let done = handshake(Some(&dialler), at_step(1, 2).as_ref()).await;
        assert_eq!(auth_error(done.acceptor), expected);
        assert_eq!(auth_error(done.dialler), AuthError::Rejected(wrong.user));
        assert!(done.messages[3].is_empty());
    }
}

#[tokio::test]
async fn recorded_messages_cannot_be_replayed_to_either_end() {
    let one = at_step(3, 1);
    let two = at_step(3, 2);
    let recorded = handshake(one.as_ref(), two.as_ref()).await.messages;
    let replay = |side| {
        let recorded = &recorded;
        relayed(one.as_ref(), two.as_ref(), move |index, message| {
            if index % 2 == side {
                message.clone_from(&recorded[index]);
            }
        })
    };
    let error = auth_error(replay(0).await.acceptor);
    assert!(matches!(error, AuthError::WrongPassword { .. }));
    let error = auth_error(replay(1).await.dialler);
    assert!(matches!(error, AuthError::Impostor(_)));
}

#[tokio::test]
async fn the_diallers_proof_cannot_be_reflected() {
    let mut proof = Vec::new();
    let reflect = |index, message: &mut Vec<u8>| match index {
        2 => proof = message[64..].to_vec(),
        3 => message.clone_from(&proof),
        _ => {}
    };
    let done = relayed(at_step(3, 1).as_ref(), at_step(3, 2).as_ref(), reflect).await;
    assert!(matches!(auth_error(done.dialler), AuthError::Impostor(_)));
}

#[tokio::test]
async fn a_relay_cannot_change_the_servers_or_the_kind_of_a_link() {
    let other = ServerId(3);
    let kind = LinkKind::Election;
    let sent = Hello {
        authenticates: true,
        ..HELLO
    };
    for forged in [
        Hello {
            from: other,
            ..sent
        },
        Hello { to: other, ..sent },
        Hello { kind, ..sent },
    ] {
        let forge = |index, message: &mut Vec<u8>| match index {
            0 => message.copy_from_slice(&forged.encode()),
            1 => message[..HELLO_BYTES].copy_from_slice(&sent.reply().encode()),
            _ => {}
        };
        let done = relayed(at_step(3, 1).as_ref(), at_step(3, 2).as_ref(), forge).await;
        let error = auth_error(done.acceptor);
        assert!(
            matches!(error, AuthError::WrongPassword { .. }),
            "{forged:?}"
        );
    }
}

/// The versions of a release that still speaks this release's newest version.
const NEXT_RELEASE: Versions = Versions {
    oldest: Versions::SUPPORTED.newest,
    newest: Versions::SUPPORTED.newest + 1,
};

#[tokio::test]
async fn a_later_release_connects_if_it_has_a_version_in_common() {
    for step in [0, 3] {
        let dialler = at_step(step, 1);
        let acceptor = at_step(step, 2);
        let dialler = dialler.as_ref();
        let acceptor = acceptor.as_ref();
        let done = relayed_from(NEXT_RELEASE, dialler, acceptor, |_, _| ()).await;
        assert!(done.dialler.is_ok() && done.acceptor.is_ok());
        let too_new = Versions {
            oldest: NEXT_RELEASE.newest,
            ..NEXT_RELEASE
        };
        let done = relayed_from(too_new, dialler, acceptor, |_, _| ()).await;
        for end in [done.dialler, done.acceptor] {
            let is_explained = matches!(end, Err(LinkError::Hello(HelloError::Version { .. })));
            assert!(is_explained, "{:?}", end.err());
        }
    }
}

/// Version 14 skips the flag, so the two ends may disagree on it.
#[tokio::test]
async fn the_flag_of_a_guess_is_not_in_the_transcript() {
    let set_flag = |index, message: &mut Vec<u8>| {
        if index == 0 {
            let bytes = message.first_chunk_mut().expect("it is a hello");
            let sent = Hello::decode(bytes).expect("it is valid");
            let is_guess = true;
            *bytes = Hello { is_guess, ..sent }.encode();
        }
    };
    let done = relayed(at_step(3, 1).as_ref(), at_step(3, 2).as_ref(), set_flag).await;
    assert!(done.dialler.is_ok() && done.acceptor.is_ok());
}

#[tokio::test]
async fn a_relay_cannot_change_the_versions_in_either_hello() {
    for (forged, versions) in [(0, Versions::SUPPORTED), (1, NEXT_RELEASE)] {
        let forge = |index, message: &mut Vec<u8>| {
            if index == forged {
                let bytes = message.first_chunk_mut().expect("it begins with a hello");
                let sent = Hello::decode(bytes).expect("it is valid");
                *bytes = Hello { versions, ..sent }.encode();
            }
        };
        let dialler = at_step(3, 1);
        let acceptor = at_step(3, 2);
        let done = relayed_from(NEXT_RELEASE, dialler.as_ref(), acceptor.as_ref(), forge).await;
        let error = auth_error(done.acceptor);
        assert!(matches!(error, AuthError::WrongPassword { .. }), "{error}");
    }
}

#[tokio::test]
async fn a_record_is_valid_only_in_its_own_direction_of_its_own_link() {
    let one = at_step(3, 1);
    let two = at_step(3, 2);
    for (sender, is_valid) in [("dialler", true), ("acceptor", false), ("earlier", false)] {
        let earlier = handshake(one.as_ref(), two.as_ref()).await.dialler.unwrap();
        let done = handshake(one.as_ref(), two.as_ref()).await;
        let dialler = done.dialler.unwrap();
        let acceptor = done.acceptor.unwrap();
        let cipher = match sender {
            "dialler" => dialler.send,
            "acceptor" => acceptor.send,
            _ => earlier.send,
        };
        let mut record = b"message".to_vec();
        cipher.unwrap().encrypt(&mut record, 0);
        let mut reader = RecordReader::new(&record[..], acceptor.receive);
        let read = reader.read_to_end(&mut Vec::new()).await;
        assert_eq!(read.is_ok(), is_valid, "{sender}");
    }
}

#[test]
fn authentication_failures_are_throttled_per_address() {
    let failures = Failures::default();
    let wrong = AuthError::UnknownUser(HELLO.from);
    let attempt = |host, ms, result: Result<(), AuthError>| {
        let in_one_subnet = [0xfd00_u16, 0, 0, 0, 0, 0, 0, host].into();
        failures.throttle(in_one_subnet, Mono(0).plus_ms(ms), || result)
    };
    for _ in 0..=BURST_MS / FAILURE_MS {
        assert_eq!(attempt(1, 0, Ok(())), Ok(()));
        assert_eq!(attempt(1, 0, Err(wrong.clone())), Err(wrong.clone()));
    }
    assert_eq!(
        attempt(1, FAILURE_MS - 1, Ok(())),
        Err(AuthError::Throttled)
    );
    assert_eq!(attempt(2, 0, Ok(())), Ok(()));
    assert_eq!(attempt(1, FAILURE_MS, Ok(())), Ok(()));
}
