//! A lost update and its correct twin. Build with `rustc --test counter.rs`.

use std::sync::Mutex;

fn count(increment: fn(&Mutex<u32>)) {
    let hits = Mutex::new(0);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| (0..20_000).for_each(|_| increment(&hits)));
        }
    });
    assert_eq!(*hits.lock().unwrap(), 40_000);
}

#[test]
fn racy() {
    count(|hits| {
        let seen = *hits.lock().unwrap();
        *hits.lock().unwrap() = seen + 1;
    });
}

#[test]
fn fixed() {
    count(|hits| *hits.lock().unwrap() += 1);
}
