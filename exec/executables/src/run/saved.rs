//! Reads the scenarios that earlier versions have saved.

use gamekeeper_runner::scenario::add_defaults;
use toml::{Table, Value};

/// See [`gamekeeper_runner::System::ADDED_KEYS`]. Add every new key of a scenario here, with the value
/// that gives the behaviour from before that key. Only a test has a `schedule`, so add its keys in
/// [`upgrade`].
pub const ADDED_KEYS: &str = "";

/// The keys that the first run directories of version 2 lack.
const KEYS_BEFORE_0_2: &str = "
minority_outage = 'none'
overtime_ms = 0
pauses_interrupt = false
site_faults = []
tcp_backoff = false
network.silent_half_open = false
";

/// Converts the scenario of a run directory.
pub fn upgrade(saved: &mut Table) {
    add_defaults(saved, KEYS_BEFORE_0_2);
    if let Some(Value::Table(schedule)) = saved.get_mut("schedule") {
        if let Some(Value::Boolean(spares_parents)) = schedule.remove("spares_parents") {
            schedule.insert("parent_factor".into(), i64::from(!spares_parents).into());
        }
        let defaults = "first_point = 0\novertakes = false\nper_thread = false";
        add_defaults(schedule, defaults);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gamekeeper_linux::schedule::Schedule;

    #[test]
    fn first_form_of_a_schedule_keeps_its_meaning() {
        for (spares_parents, parent_factor) in [(true, 0), (false, 1)] {
            let mut saved = toml::toml! {
                [schedule]
                one_in = 4
                passes = 2
                revisits = 0
                longest_us = 90
                shortest_us = 9
                scope = "all"
                spares_parents = spares_parents
                from_hit = 0
                to_hit = 100
            };
            upgrade(&mut saved);
            let schedule: Schedule = saved["schedule"].clone().try_into().unwrap();
            assert_eq!(schedule.parent_factor, parent_factor);
            assert!(!schedule.overtakes && !schedule.per_thread);
            let today = Value::try_from(schedule).unwrap();
            assert_eq!(today, saved["schedule"], "add each new key in `upgrade`");
        }
    }
}
