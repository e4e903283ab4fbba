//! Sets to which every element is added once and from which none is removed.
//!
//! Such a history has only one candidate order. Reads are ordered by size, and an add goes between
//! the last read without its element and the first read with it. Operations between the same two
//! reads can be ordered by call time.

use super::{Access, Decision, Timed, contradiction};
use rustc_hash::FxHashMap;

pub(super) fn decide(history: &[Timed]) -> Decision {
    // Maps each element to the operation that added it, and to whether a read has observed it.
    let mut additions: FxHashMap<u32, (u32, bool)> = FxHashMap::default();
    let mut reads: Vec<(&[u32], u32)> = Vec::new();
    for (index, one) in (0..).zip(history) {
        match &one.access {
            Access::Add(element) => {
                if additions.insert(*element, (index, false)).is_some() {
                    return Decision::NotApplicable;
                }
            }
            Access::Elements(elements) => reads.push((elements, index)),
            Access::Nothing if one.ret.is_none() => {}
            _ => return Decision::NotApplicable,
        }
    }
    reads.sort_unstable_by_key(|(elements, index)| (elements.len(), *index));

    // A read is sorted by the size of its result, and an add by the size of the first result that
    // contains its element. At equal sizes, adds come before reads.
    let mut order: Vec<(usize, bool, i64, u32)> = Vec::with_capacity(history.len());
    let mut place = |size: usize, reads: bool, index: u32| {
        order.push((size, reads, history[index as usize].call, index));
    };
    let mut known = 0;
    let mut last = None;
    for (elements, read) in reads {
        let mut repeated = 0;
        for element in elements {
            match additions.get_mut(element) {
                None => {
                    let reason = "the read returned an element that was never added";
                    return Decision::Violation(vec![read], reason);
                }
                Some((_, true)) => repeated += 1,
                Some((addition, seen)) => {
                    *seen = true;
                    place(elements.len(), false, *addition);
                }
            }
        }
        if let Some(last) = last.filter(|_| repeated < known) {
            let reason = "each of two reads returned an element that the other did not";
            return Decision::Violation(vec![read, last], reason);
        }
        place(elements.len(), true, read);
        known = elements.len();
        last = Some(read);
    }
    for (addition, seen) in additions.into_values() {
        if !seen && history[addition as usize].ret.is_some() {
            place(usize::MAX, false, addition);
        }
    }
    order.sort_unstable();

    let mut latest = (i64::MIN, 0);
    for (.., call, index) in &order {
        latest = latest.max((*call, *index));
        let ret = history[*index as usize].ret;
        if ret.is_some_and(|ret| ret < latest.0) {
            let reason =
                "the reads require an order of these two operations that contradicts real time";
            return contradiction(history, [*index, latest.1], reason);
        }
    }
    Decision::Linearization(order.into_iter().map(|(.., index)| index).collect())
}
