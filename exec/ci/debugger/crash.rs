//! One thread counts through a pointer, which another thread clears after the twentieth tick.
#![allow(non_upper_case_globals)]

use std::thread;
use std::time::Duration;

static mut ticks: i64 = 0;
static mut target: *mut i64 = &raw mut ticks;

fn tick(round: i64) {
    let doubled = 2 * round;
    unsafe { *target += 1 + doubled % 2 };
}

fn clear() {
    let limit = std::hint::black_box(20);
    while unsafe { ticks } < limit {
        thread::sleep(Duration::from_millis(10));
    }
    unsafe { target = std::ptr::null_mut() };
    loop {
        thread::park();
    }
}

fn main() {
    thread::spawn(clear);
    for round in 0.. {
        thread::sleep(Duration::from_millis(100));
        tick(round);
    }
}
