//! The switches of random mutants. This module exists only in the temporary copy of `core`.
//!
//! `MUTANTS=3,17` enables mutants. Enabled or not, each one reports on standard error when its code
//! first runs (`reached`), and when it first can behave differently from the original (`active`).

#![allow(unused)]

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

static REACHED: [AtomicBool; COUNT] = [const { AtomicBool::new(false) }; COUNT];
static ACTIVE: [AtomicBool; COUNT] = [const { AtomicBool::new(false) }; COUNT];
static ENABLED: LazyLock<[bool; COUNT]> = LazyLock::new(|| {
    let mut enabled = [false; COUNT];
    for id in std::env::var("MUTANTS").unwrap_or_default().split_terminator(',') {
        enabled[id.parse::<usize>().expect("MUTANTS is a list of numbers")] = true;
    }
    enabled
});

#[inline]
fn report_once(reported: &AtomicBool, id: usize, what: &str) {
    if !reported.load(Relaxed) {
        reported.store(true, Relaxed);
        eprintln!("mutant {id} {what}");
    }
}

/// Decides whether to execute the mutated code.
pub fn choose(id: usize) -> bool {
    choose_value(id, false, true)
}

pub fn choose_value(id: usize, original: bool, mutated: bool) -> bool {
    report_once(&REACHED[id], id, "reached");
    if original != mutated {
        report_once(&ACTIVE[id], id, "active");
    }
    if ENABLED[id] { mutated } else { original }
}

macro_rules! comparison {
    ($id:literal, $old:tt, $new:tt, $left:expr, $right:expr) => {
        match (&$left, &$right) {
            (left, right) => crate::switch::choose_value($id, *left $old *right, *left $new *right),
        }
    };
}

macro_rules! operator {
    ($id:literal, $old:tt, $new:tt, $left:expr, $right:expr) => {
        if crate::switch::choose($id) { $left $new $right } else { $left $old $right }
    };
}

macro_rules! negation {
    ($id:literal, $operand:expr) => {
        match !$operand {
            value => if crate::switch::choose($id) { !value } else { value },
        }
    };
}

macro_rules! condition {
    ($id:literal, negated, $condition:expr) => {
        match $condition {
            value => crate::switch::choose_value($id, value, !value),
        }
    };
    ($id:literal, $forced:literal, $condition:expr) => {
        crate::switch::choose_value($id, $condition, $forced)
    };
}

pub(crate) use {comparison, condition, negation, operator};
