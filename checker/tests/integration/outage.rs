//! Tests the search on an outage, after which many unanswered writes compete for the zxids at the end
//! of an epoch.

use crate::rng::Rng;
use crate::{handwritten, op};
use gamekeeper_checker::history::*;
use gamekeeper_checker::{Options, check_with_certificate};
use gamekeeper_testing::size;
use handwritten::*;

const EPOCH: i64 = 1 << 32;

/// Each session sends three ephemeral creates below `/q`, and a third of them also a close. The
/// servers commit a prefix of each session's requests without responding. A client then lists `/q`.
fn outage(sessions: i64, seed: u64) -> History {
    let mut rng = Rng(seed);
    let mut lines = Vec::new();
    let mut children: Vec<(i64, String)> = Vec::new();
    let mut zxid = 4;
    let mut creates = 3;
    let mut queues: Vec<(i64, Vec<Op>)> = Vec::new();
    for session in 10..10 + sessions {
        let connecting = SessionEvent::Connecting {
            session: 0,
            last_zxid_seen: 0,
        };
        lines.extend([
            session_event(session, 0, connecting),
            connected(session, 1, 30_000),
        ]);
        let mut ops: Vec<Op> = (0..3)
            .map(|serial| create_with(&format!("/q/e{session}-{serial}-"), true, rng.one_in(3)))
            .collect();
        if rng.one_in(3) {
            ops.push(Op::Close);
        }
        lines.extend(
            ops.iter()
                .map(|op| indeterminate(session, (10, 20), op.clone())),
        );
        ops.truncate(1 + rng.below(5));
        queues.push((session, ops));
    }
    while !queues.is_empty() {
        let next = rng.below(queues.len().min(3));
        let session = queues[next].0;
        zxid += 1;
        if let Op::Create {
            path, sequential, ..
        } = queues[next].1.remove(0)
        {
            let number = if sequential {
                format!("{creates:010}")
            } else {
                String::new()
            };
            children.push((session, format!("{}{number}", &path[3..])));
            creates += 1;
        } else {
            children.retain(|(owner, _)| *owner != session);
        }
        queues.retain(|(_, ops)| !ops.is_empty());
    }
    let num_children = children.len() as i32;
    let stat = Stat {
        cversion: 2 * creates - num_children,
        num_children,
        pzxid: zxid,
        ..stat(4, 4, 0, "")
    };
    let names = children
        .iter()
        .map(|(_, name)| name.as_str().into())
        .collect();
    let listing = Reply::NamesStat { names, stat };
    lines.push(request(
        1,
        (100, 101),
        op::children2("/q"),
        EPOCH + 1,
        Ok(listing),
    ));
    history(start(), &lines)
}

#[test]
fn search_takes_few_steps_for_each_unanswered_write() {
    for (sessions, seeds) in [(3, 0..10), size((10, 0..2), (30, 0..10))] {
        for seed in seeds {
            let history = outage(sessions, seed);
            let options = Options {
                tries_max: 2000,
                ..Options::default()
            };
            let mut steps = 0;
            let (verdict, _) = check_with_certificate(&history, &options, &mut steps);
            assert_eq!(
                verdict.word(),
                "valid",
                "{sessions} sessions, seed {seed}: {verdict}"
            );
            assert!(
                steps < 1000 * sessions as u64,
                "{sessions} sessions, seed {seed}: {steps}"
            );
        }
    }
}

/// The number of sessions in [`owners`].
const OWNERS: i64 = 20;

/// Each of the sessions from 10 on creates an ephemeral node below `/q`, and does not expire.
fn owners() -> Vec<Line> {
    let owner = |index| {
        let (session, path) = (10 + index, format!("/q/e{index}"));
        let connecting = SessionEvent::Connecting {
            session: 0,
            last_zxid_seen: 0,
        };
        let create = create_with(&path, true, false);
        [
            session_event(session, 0, connecting),
            connected(session, 1, 30_000),
            request(
                session,
                (2, 3),
                create,
                5 + index,
                Ok(Reply::Path(path.into())),
            ),
        ]
    };
    (0..OWNERS).flat_map(owner).collect()
}

fn assert_valid_within(steps_max: u64, lines: &[Line]) {
    let mut steps = 0;
    let (verdict, _) =
        check_with_certificate(&history(start(), lines), &Options::default(), &mut steps);
    assert_eq!(verdict.word(), "valid", "{verdict}");
    assert!(steps < steps_max, "{steps}");
}

#[test]
fn session_end_yields_its_zxid_to_one_that_cannot_be_earlier() {
    let mut lines = owners();
    // The last three sessions can end only at 97 to 99, which the search first gives to others.
    let close = |index| {
        let time = if index < OWNERS - 3 {
            (10, 11)
        } else {
            (30, 31)
        };
        indeterminate(10 + index, time, Op::Close)
    };
    lines.extend((0..OWNERS).map(close));
    let empty = Reply::Names(Vec::new());
    lines.extend([
        exists(1, (20, 21), "/a", 96, Ok(A0)),
        request(1, (40, 41), op::children("/q"), 99, Ok(empty)),
    ]);
    assert_valid_within(6000, &lines);
}

#[test]
fn session_ends_are_not_tried_at_the_only_zxid_of_a_create() {
    let mut lines = owners();
    lines.extend((0..OWNERS).map(|index| indeterminate(10 + index, (10, 11), Op::Close)));
    let numbered = format!("s-{:010}", 3 + OWNERS);
    let path = format!("/q/{numbered}");
    let create = create_with("/q/s-", false, true);
    let stat = Stat {
        cversion: 2 * (5 + OWNERS as i32) - 2,
        num_children: 2,
        pzxid: 99,
        ..stat(4, 4, 0, "")
    };
    let names = vec![numbered.into(), "last".into()];
    lines.extend([
        request(1, (20, 21), create, 98, Ok(Reply::Path(path.into()))),
        indeterminate(2, (10, 11), op::create("/q/last", "")),
        request(
            1,
            (40, 41),
            op::children2("/q"),
            99,
            Ok(Reply::NamesStat { names, stat }),
        ),
    ]);
    assert_valid_within(1500, &lines);
}

#[test]
fn epoch_may_end_with_any_number_of_unseen_writes() {
    let count = 100;
    let mut lines: Vec<Line> = (0..count)
        .map(|_| indeterminate(1, (1, 2), op::set("/x", "1", -1)))
        .collect();
    lines.push(set(
        2,
        (10, 11),
        "/x",
        "2",
        stat(2, EPOCH + 1, count + 1, "2"),
    ));
    assert_valid(&lines);
}
