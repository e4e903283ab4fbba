//! Queues in which every element is enqueued once.
//!
//! Such a history is linearizable if and only if it has none of these patterns, where `a < b` means
//! that a returned before b was called:
//!
//! 1. An element is dequeued without being enqueued, or before its enqueue was called.
//! 2. An element is dequeued twice.
//! 3. `enqueue x < enqueue y`, but `dequeue y < dequeue x`, or y is dequeued and x never is.
//! 4. A dequeue finds the queue empty, although at every instant of its interval some element has
//!    definitely been enqueued and not yet been dequeued.
//!
//! Indeterminate operations are handled as follows:
//!
//! * An enqueue whose element was never dequeued is omitted, which can only remove constraints.
//! * A dequeue may have taken any element that no other dequeue took. The earlier an element's
//!   enqueue returned, the earlier the element may have to be removed. The checker therefore sorts
//!   the remaining elements by the return time of their enqueue, and assigns them to the
//!   indeterminate dequeues in call order. This choice is optimal for all patterns simultaneously.
//!
//! The order is constructed as in the proof of the theorem cited below. The history is split at
//! each dequeue that found the queue empty. Between two splits, the elements are put in an order
//! that respects both their enqueues and their dequeues. Such an order exists unless the third
//! pattern occurs.
//!
//! Spec: the theorem in Henzinger, Sezgin and Vafeiadis, *Aspect-oriented linearizability proofs*
//! (2013).

use super::{Access, Decision, Timed};
use rustc_hash::FxHashMap;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

/// A time type that is wide enough for the two sentinels below.
type Time = i128;

/// The return time of an indeterminate operation.
const NEVER_RETURNS: Time = i64::MAX as Time + 1;

/// The dequeue time of an element that stays in the queue.
const STAYS: Time = NEVER_RETURNS + 1;

/// An element, with the call and return times of its enqueue and its dequeue.
#[derive(Debug, Clone, Copy)]
struct Element {
    enqueue: u32,
    dequeue: Option<u32>,
    enqueued: (Time, Time),
    dequeued: (Time, Time),
}

impl Element {
    /// Returns the time by which both operations were called, which is the earliest time at which
    /// the element can have left the queue.
    fn both_called(&self) -> Time {
        self.enqueued.0.max(self.dequeued.0)
    }
}

pub(super) fn decide(history: &[Timed]) -> Decision {
    let times = |index: u32| {
        let Timed { call, ret, .. } = history[index as usize];
        (Time::from(call), ret.map_or(NEVER_RETURNS, Time::from))
    };
    let mut enqueues: FxHashMap<u32, u32> = FxHashMap::default();
    let mut dequeues: FxHashMap<u32, u32> = FxHashMap::default();
    let mut twice = None;
    let mut found_empty = Vec::new();
    let mut indeterminate = Vec::new();
    for (index, one) in (0..).zip(history) {
        match one.access {
            Access::Enqueue(element) => {
                if enqueues.insert(element, index).is_some() {
                    return Decision::NotApplicable;
                }
            }
            Access::Dequeue(element) => {
                if let Some(other) = dequeues.insert(element, index) {
                    twice.get_or_insert([index, other]);
                }
            }
            Access::FindEmpty => found_empty.push(index),
            Access::TakeAny if one.ret.is_none() => indeterminate.push(index),
            _ => return Decision::NotApplicable,
        }
    }
    if let Some(both) = twice {
        return Decision::Violation(both.to_vec(), "one element was dequeued twice");
    }
    let mut elements = Vec::with_capacity(enqueues.len());
    for (element, enqueue) in enqueues {
        let dequeue = dequeues.remove(&element);
        if dequeue.is_some() || history[enqueue as usize].ret.is_some() {
            elements.push(Element {
                enqueue,
                dequeue,
                enqueued: times(enqueue),
                dequeued: dequeue.map_or((STAYS, STAYS), times),
            });
        }
    }
    if let Some(dequeue) = dequeues.into_values().min() {
        return Decision::Violation(vec![dequeue], "the dequeued element was never enqueued");
    }
    elements.sort_unstable_by_key(|element| (element.enqueued.1, element.enqueue));
    for element in &elements {
        if let Some(dequeue) = element.dequeue
            && element.dequeued.1 < element.enqueued.0
        {
            let reason = "the element was dequeued before its enqueue was called";
            return Decision::Violation(vec![dequeue, element.enqueue], reason);
        }
    }
    indeterminate.sort_unstable_by_key(|index| (times(*index), *index));
    for (element, dequeue) in elements
        .iter_mut()
        .filter(|one| one.dequeue.is_none())
        .zip(indeterminate)
    {
        element.dequeue = Some(dequeue);
        element.dequeued = times(dequeue);
    }

    // The times at which the queue was empty, each with the dequeue that observed it.
    let mut splits: Vec<(Time, u32)> = Vec::with_capacity(found_empty.len());
    let held = non_empty_intervals(&elements);
    for index in found_empty {
        let (call, ret) = times(index);
        let before = held.partition_point(|held| held.from < call);
        let then = before.checked_sub(1).map(|last| held[last]);
        match then.filter(|held| held.until > call) {
            None => splits.push((call, index)),
            Some(NonEmpty { until, .. }) if until <= ret => splits.push((until, index)),
            Some(NonEmpty { enqueue, .. }) => {
                let reason =
                    "the queue was found empty, but it held an element throughout the dequeue";
                return Decision::Violation(vec![index, enqueue], reason);
            }
        }
    }
    splits.sort_unstable();
    let mut spans: Vec<Vec<Element>> = vec![Vec::new(); splits.len() + 1];
    for element in elements {
        let span = splits.partition_point(|(time, _)| *time < element.both_called());
        spans[span].push(element);
    }
    let mut order = Vec::with_capacity(history.len());
    for (span, elements) in spans.iter().enumerate() {
        match first_in_first_out(elements) {
            Ok(sorted) => interleave(&sorted, &mut order),
            Err(pair) => {
                let [first, second] = pair.map(|at| elements[at]);
                let operations = [second.dequeue, Some(first.enqueue), Some(second.enqueue)];
                let operations = operations.into_iter().chain([first.dequeue]);
                let reason = "the element that was enqueued first was not dequeued first";
                return Decision::Violation(operations.flatten().collect(), reason);
            }
        }
        order.extend(splits.get(span).map(|(_, index)| index));
    }
    Decision::Linearization(order)
}

/// An open interval in which the queue was definitely non-empty.
#[derive(Clone, Copy)]
struct NonEmpty {
    from: Time,
    until: Time,
    /// The first enqueue of the interval.
    enqueue: u32,
}

/// Returns the disjoint open intervals in which the queue was definitely non-empty, each with its
/// first enqueue. `elements` must be sorted by the return of their enqueue.
fn non_empty_intervals(elements: &[Element]) -> Vec<NonEmpty> {
    let mut held: Vec<NonEmpty> = Vec::new();
    for element in elements {
        let from = element.enqueued.1;
        let until = element.dequeued.0;
        match held.last_mut() {
            _ if from >= until => {}
            Some(last) if from < last.until => last.until = until.max(last.until),
            _ => held.push(NonEmpty {
                from,
                until,
                enqueue: element.enqueue,
            }),
        }
    }
    held
}

/// Returns the elements in an order that is consistent with both their enqueues and their dequeues.
/// If there is no such order, returns two elements that violate FIFO order: the first was enqueued
/// before the second, but was not dequeued before it.
///
/// An element can go next if no other element must precede it: no other enqueue returned before its
/// enqueue was called, and no other dequeue returned before its enqueue or dequeue was called. If
/// no element qualifies, then the element whose enqueue returned first and the element whose
/// dequeue returned first must each precede the other. `elements` must be sorted by the return of
/// their enqueue.
fn first_in_first_out(elements: &[Element]) -> Result<Vec<Element>, [usize; 2]> {
    let mut by_call: Vec<usize> = (0..elements.len()).collect();
    let mut by_dequeue = by_call.clone();
    by_call.sort_by_key(|at| elements[*at].enqueued.0);
    by_dequeue.sort_by_key(|at| elements[*at].dequeued.1);
    let mut gone = vec![false; elements.len()];
    let mut called = 0;
    let mut enqueued = 0;
    let mut dequeued = 0;
    let mut ready: BinaryHeap<Reverse<(Time, usize)>> = BinaryHeap::new();
    let mut order = Vec::with_capacity(elements.len());
    while order.len() < elements.len() {
        while gone[enqueued] {
            enqueued += 1;
        }
        while gone[by_dequeue[dequeued]] {
            dequeued += 1;
        }
        let first_enqueued = elements[enqueued];
        let first_dequeued = elements[by_dequeue[dequeued]];
        while let Some(at) = by_call.get(called)
            && elements[*at].enqueued.0 <= first_enqueued.enqueued.1
        {
            ready.push(Reverse((elements[*at].both_called(), *at)));
            called += 1;
        }
        match ready.pop() {
            Some(Reverse((both_called, at))) if both_called <= first_dequeued.dequeued.1 => {
                gone[at] = true;
                order.push(elements[at]);
            }
            _ => return Err([enqueued, by_dequeue[dequeued]]),
        }
    }
    Ok(order)
}

/// Appends the enqueues and dequeues of sorted elements to `order`, each as early as it can have
/// happened.
fn interleave(sorted: &[Element], order: &mut Vec<u32>) {
    let mut enqueued = Time::MIN;
    let mut dequeued = Time::MIN;
    let mut steps: Vec<(Time, bool, u32)> = Vec::with_capacity(sorted.len() * 2);
    for element in sorted {
        enqueued = enqueued.max(element.enqueued.0);
        dequeued = dequeued.max(enqueued).max(element.dequeued.0);
        steps.push((enqueued, false, element.enqueue));
        steps.extend(element.dequeue.map(|dequeue| (dequeued, true, dequeue)));
    }
    steps.sort_by_key(|(time, dequeues, _)| (*time, *dequeues));
    order.extend(steps.into_iter().map(|(.., index)| index));
}
