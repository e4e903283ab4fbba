//! A table for each rule, with a row on either side of its thresholds. The pool has 96 MiB.

use super::*;

const KIB: usize = 1 << 10;
const MIB: usize = 1 << 20;

fn limits() -> Thresholds {
    Thresholds::of(&MemoryPool::new(96 * MIB))
}

fn room(bytes: usize, first_bytes: usize) -> Room {
    Room { bytes, first_bytes }
}

#[test]
fn chunks_are_a_small_part_of_any_pool() {
    for (pool_bytes, spill_bytes, output_bytes) in [
        (64 * KIB, 512, 512),
        (3 * MIB, 16 * KIB, 32 * KIB),
        (32 * MIB, 16 * KIB, 256 * KIB),
        (1024 * MIB, 16 * KIB, 256 * KIB),
    ] {
        let limits = Thresholds::of(&MemoryPool::new(pool_bytes));
        assert_eq!(limits.spill_chunk_bytes, spill_bytes);
        assert_eq!(limits.output_chunk_bytes, output_bytes);
    }
}

#[test]
fn read_ahead_needs_ample_room_or_a_reservation() {
    for (is_reserved, has_room, expected) in [
        (false, true, 128 * KIB),
        (true, false, 128 * KIB),
        (false, false, 4 * KIB),
    ] {
        assert_eq!(read_ahead_limit(is_reserved, has_room, &limits()), expected);
    }
}

#[test]
fn grown_buffers_get_a_small_part_of_the_pool() {
    for (has_room, all_bytes, expected) in [
        (true, 3 * MIB - 1, true),
        (true, 3 * MIB, false),
        (false, 0, false),
    ] {
        assert_eq!(
            may_grow(has_room, all_bytes, &limits()),
            expected,
            "{all_bytes}"
        );
    }
}

#[test]
fn lapsed_parts_cannot_fill_the_pool() {
    for (part_bytes, all_bytes, expected) in [
        (MIB, 15 * MIB, true),
        (MIB + 1, 15 * MIB, false),
        (16 * KIB, 30 * MIB, true),
        (16 * KIB + 1, 30 * MIB, false),
    ] {
        assert_eq!(
            may_lapse(part_bytes, all_bytes, &limits()),
            expected,
            "{part_bytes}"
        );
    }
}

#[test]
fn a_spill_gets_its_room_or_its_first_bytes() {
    use SpillLimit::{Pool, Short};
    let chunk = 16 * KIB;
    for row @ (limit, room, spilled_bytes, free_bytes, expected) in [
        (Pool, room(chunk, 0), 9 * MIB, 0, true),
        (Pool, room(chunk - 1, 0), 0, 0, false),
        (Short, room(9 * MIB, chunk), 0, 0, true),
        (Short, room(9 * MIB, 0), MIB, 70 * MIB, false),
        // Other connections have used up the room of the address.
        (Pool, room(0, 0), 0, 6 * MIB + chunk, true),
        (Pool, room(0, 0), 0, 6 * MIB, false),
        (Pool, room(0, 0), MIB - 2 * chunk, 70 * MIB, true),
        (Pool, room(0, 0), MIB - 1, 70 * MIB, false),
        (Short, room(0, 0), 0, 48 * MIB + chunk, true),
        (Short, room(0, 0), 0, 48 * MIB, false),
    ] {
        assert_eq!(
            may_spill(limit, room, spilled_bytes, free_bytes, &limits()),
            expected,
            "{row:?}"
        );
    }
}

#[test]
fn a_frame_reserves_what_its_opcode_may_need() {
    for row @ (op, frame_kib, reserved_kib, is_inflated) in [
        (None, 16, 16, false),
        (Some(OpCode::SetData), 16, 16, false),
        (Some(OpCode::SetWatches), 16, 160, true),
        (Some(OpCode::Create), 16, 160, true),
        (Some(OpCode::Create), 1000, 1250, false),
        (Some(OpCode::Multi), 500, 5000, true),
        (Some(OpCode::Multi), 12 << 10, 24 << 10, false),
        (Some(OpCode::Multi), 30 << 10, 30 << 10, false),
    ] {
        let size = FrameSize::new(op, frame_kib * KIB, &limits());
        assert_eq!(size.reserved_bytes / KIB, reserved_kib, "{row:?}");
        assert_eq!(size.is_inflated(), is_inflated, "{row:?}");
    }
}

#[test]
fn one_frame_that_is_due_may_exceed_its_room() {
    let size = FrameSize {
        bytes: 104,
        reserved_bytes: 1000,
    };
    for row @ (room, is_due, is_taken, expected) in [
        (room(1000, 0), false, true, Grant::WithinRoom),
        (room(100, 100), false, true, Grant::WithinRoom),
        (room(999, 99), true, false, Grant::Overdraft),
        (room(999, 99), true, true, Grant::Wait),
        (room(999, 99), false, false, Grant::Wait),
    ] {
        assert_eq!(
            grant_frame(size, room, is_due, is_taken),
            expected,
            "{row:?}"
        );
    }
}

#[test]
fn one_response_may_exceed_the_pool_but_a_huge_one_lets_the_others_drain() {
    let ordinary = MIB + 255;
    for (bytes, response_bytes, has_overdraft, is_overdrawn, expected) in [
        (30 * MIB, 24 * MIB, false, false, Some(usize::MAX)),
        (ordinary + 1, 24 * MIB + 1, false, false, None),
        (ordinary, 24 * MIB + 1, false, false, Some(ordinary)),
        (1, 0, false, true, Some(ordinary)),
        (1, 0, true, false, None),
    ] {
        let pool = PoolUsage {
            response_bytes,
            has_overdraft,
            is_overdrawn,
            ..PoolUsage::default()
        };
        assert_eq!(
            response_overdraft(bytes, &pool, &limits()),
            expected,
            "{pool:?}"
        );
    }
}

#[test]
fn a_wait_renews_a_session_for_forty_seconds() {
    assert_eq!([1, 400, 401].map(renews_session), [true, true, false]);
}

#[test]
fn a_slow_frame_lapses_before_it_is_late() {
    for row @ (bytes_per_review, is_inflated, lapses_at, late_at) in [
        (1, false, Some(3), 16),
        (4 * KIB, false, Some(3), 101),
        (8 * KIB, false, None, 101),
        (64 * KIB, true, Some(2), 101),
    ] {
        let mut pace = InputPace::default();
        let mut lapsed_at = None;
        for review in 1..=late_at {
            assert!(!pace.is_late(), "{row:?}");
            if pace.review(review * bytes_per_review, is_inflated) {
                lapsed_at.get_or_insert(review);
            }
        }
        assert!(pace.is_late(), "{row:?}");
        assert_eq!(lapsed_at, lapses_at, "{row:?}");
    }
}

#[test]
fn grants_postpone_a_lapse_but_not_the_deadline_of_an_idle_frame() {
    let mut pace = InputPace::default();
    for _ in 0..16 {
        pace.record_grant();
        assert!(!pace.review(1, true));
    }
    assert!(pace.is_late());
}

#[test]
fn a_reader_must_move_a_tenth_of_its_memory_in_three_seconds() {
    // The bytes are per review.
    for row @ (read_bytes, spilled_bytes, late_at) in [
        (0, 0, Some(31)),
        (99, 0, Some(31)),
        (100, 0, None),
        (0, 99, Some(31)),
        (50, 50, None),
    ] {
        let mut pace = OutputPace::default();
        let found = (1..200).find(|review| {
            pace.record_read(read_bytes);
            pace.review(30_000, review * spilled_bytes);
            pace.is_late()
        });
        assert_eq!(found, late_at, "{row:?}");
    }
}

const FRAME: Need = Need::Frame(FrameSize {
    bytes: 100,
    reserved_bytes: 1000,
});

fn claim(need: Need, reviews: u64, address_bytes: usize) -> Claim {
    Claim {
        need,
        reviews,
        address_bytes,
    }
}

fn shortage(bytes: usize, blameless_bytes: usize, poorest_bytes: Option<usize>) -> Shortage {
    Shortage {
        bytes,
        scarce: Scarce::Any,
        poorest_bytes,
        blameless_bytes,
    }
}

#[test]
fn a_shortage_needs_a_delayed_client_or_an_overdrawn_pool() {
    // The addresses of the two clients hold 5 and 7 bytes.
    for row @ (reviews, is_overdrawn, expected) in [
        ([2, 2], false, None),
        ([2, 3], false, Some(shortage(100, 7, None))),
        ([3, 100], false, Some(shortage(200, 5, None))),
        ([3, 101], false, Some(shortage(200, 5, Some(107)))),
        ([101, 101], false, Some(shortage(200, 5, Some(105)))),
        ([0, 0], true, Some(shortage(6 * MIB, 0, Some(0)))),
        ([0, 3], true, Some(shortage(6 * MIB + 100, 0, Some(0)))),
    ] {
        let claims = [claim(FRAME, reviews[0], 5), claim(FRAME, reviews[1], 7)];
        let pool = PoolUsage {
            is_overdrawn,
            ..PoolUsage::default()
        };
        assert_eq!(
            Shortage::assess(&claims, 0, &pool, &limits()),
            expected,
            "{row:?}"
        );
    }
}

#[test]
fn a_shortage_names_the_memory_that_would_help() {
    for row @ (need, free_bytes, arriving_bytes, expected) in [
        (FRAME, 6 * MIB, 50, Scarce::Requests),
        (FRAME, 6 * MIB, 51, Scarce::Reservations),
        (FRAME, 6 * MIB - 1, 51, Scarce::Any),
        (Need::Response(1), 6 * MIB, 51, Scarce::Any),
    ] {
        let pool = PoolUsage {
            free_bytes,
            input_bytes: 100,
            ..PoolUsage::default()
        };
        let found = Shortage::assess(&[claim(need, 3, 0)], arriving_bytes, &pool, &limits());
        assert_eq!(found.unwrap().scarce, expected, "{row:?}");
    }
}

fn late_reader(conn: u64, held_bytes: usize, address_bytes: usize) -> Holder {
    Holder {
        conn: ConnId(conn),
        held_bytes,
        input_bytes: 0,
        spilled_bytes: 0,
        address_bytes,
        is_refused: true,
        is_spill_full: false,
        is_late_sender: false,
        is_late_reader: true,
    }
}

#[test]
fn a_client_is_blamed_only_if_it_is_at_fault_and_its_memory_helps() {
    let late = |held_bytes| late_reader(1, held_bytes, MIB);
    let with_input = Holder {
        input_bytes: 64 * KIB,
        ..late(MIB)
    };
    let steady = |address_bytes| Holder {
        is_late_reader: false,
        ..late_reader(1, MIB, address_bytes)
    };
    let prompt = Holder {
        is_refused: false,
        ..steady(90 * MIB)
    };
    let sender = |held_bytes| Holder {
        is_late_sender: true,
        held_bytes,
        ..prompt
    };
    let delayed = shortage(1, MIB, None);
    let starved = shortage(1, 0, Some(MIB));
    let of = |scarce| Shortage { scarce, ..delayed };
    for row @ (holder, shortage, expected) in [
        (late(64 * KIB), delayed, Some(Eviction::LateReader)),
        (late(63 * KIB), delayed, None),
        (late(MIB), shortage(1, MIB + 1, None), None),
        (late(MIB), of(Scarce::Requests), None),
        (with_input, of(Scarce::Requests), Some(Eviction::LateReader)),
        (with_input, of(Scarce::Reservations), None),
        (steady(90 * MIB), delayed, None),
        (steady(8 * MIB), starved, None),
        (steady(8 * MIB + 1), starved, Some(Eviction::LargeAddress)),
        (prompt, starved, None),
        (
            sender(1),
            of(Scarce::Reservations),
            Some(Eviction::LateSender),
        ),
        (sender(0), delayed, None),
        (sender(1), shortage(1, 91 * MIB, None), None),
    ] {
        assert_eq!(shortage.blame(&holder, &limits()), expected, "{row:?}");
    }
}

#[test]
fn the_largest_holders_of_the_largest_address_go_first_and_small_ones_are_spared() {
    let holders = [
        late_reader(1, 6 * MIB, 6 * MIB),
        late_reader(2, MIB, 7 * MIB),
        late_reader(3, 2 * MIB, 7 * MIB),
        late_reader(4, 4 * MIB, 7 * MIB),
    ];
    for (bytes, expected) in [
        (4 * MIB, vec![4]),
        (4 * MIB + 1, vec![4, 3]),
        (90 * MIB, vec![4, 3, 1]),
    ] {
        let chosen = victims(&holders, &shortage(bytes, 0, None), &limits());
        assert_eq!(
            Vec::from_iter(chosen.iter().map(|(conn, _)| conn.0)),
            expected
        );
    }
}

#[test]
fn the_largest_spill_yields_to_the_first_bytes_of_another() {
    let spill = |conn, spilled_bytes| Holder {
        spilled_bytes,
        is_spill_full: true,
        ..late_reader(conn, 0, 0)
    };
    let still_read = Holder {
        is_spill_full: false,
        ..spill(1, 0)
    };
    let draining = Holder {
        is_refused: false,
        ..spill(2, 9 * MIB)
    };
    for (holders, expected) in [
        (vec![spill(1, 0), spill(2, 3 * MIB), spill(3, MIB)], Some(2)),
        (vec![spill(1, 0), draining, spill(3, MIB)], Some(3)),
        (vec![spill(1, 0), spill(2, MIB - 1)], None),
        (vec![spill(1, MIB), spill(2, 9 * MIB)], None),
        (vec![still_read, spill(2, 9 * MIB)], None),
    ] {
        assert_eq!(
            spill_victim(&holders, &limits()),
            expected.map(ConnId),
            "{holders:?}"
        );
    }
}

#[test]
fn output_that_cannot_wait_is_limited_more_as_memory_runs_out() {
    for row @ (frame_bytes, has_memory, overdrawn_room, expected) in [
        (30 * MIB, true, None, Some(16 * MIB)),
        (30 * MIB, false, None, Some(2 * MIB + 128 * KIB)),
        (256 * KIB, true, Some(0), Some(16 * MIB)),
        (256 * KIB + 1, true, Some(0), None),
        (MIB + 256, true, Some(MIB), Some(16 * MIB)),
        (MIB + 257, true, Some(MIB), None),
    ] {
        assert_eq!(
            backlog_limit(frame_bytes, has_memory, overdrawn_room, &limits()),
            expected,
            "{row:?}"
        );
    }
}
