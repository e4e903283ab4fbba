//! Tests of delta debugging.

use gamekeeper_linearizability::reduce::{Budget, Part, Reducer};

/// Reduces the items 0 to 19 and returns those that remain.
fn left(fails: impl Fn(&[u32]) -> bool) -> Vec<u32> {
    let whole = Part {
        kept: (0..20).collect(),
        rest: (),
    };
    let fails = |part: &Part<()>, _| (fails(&part.kept), 1);
    let mut reducer = Reducer::new(whole, Vec::new(), Budget::default(), fails).unwrap();
    reducer.remove_singles();
    reducer.part.kept
}

#[test]
fn keeps_exactly_the_necessary_items() {
    assert_eq!(
        left(|kept| [3, 11, 12].iter().all(|one| kept.contains(one))),
        [3, 11, 12]
    );
    assert!(left(|_| true).is_empty());
    assert_eq!(left(|kept| kept.len() == 20).len(), 20);
}

#[test]
fn removes_adjacent_pairs() {
    let balanced = |kept: &[u32]| kept.len().is_multiple_of(2) && kept.contains(&7);
    assert_eq!(left(balanced).len(), 2);
}
