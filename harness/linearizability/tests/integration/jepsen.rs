//! Tests that every form of log that Jepsen and Knossos print can be read.
//!
//! Spec: the workloads of Jepsen and Knossos.

use crate::formats::parse_error;
use gamekeeper_linearizability::Verdict;
use gamekeeper_linearizability::formats::{Format, FormatError, Report, Settings, check};

fn checked_from(text: &str, start: Option<&str>) -> Result<Report, FormatError> {
    let start = start.map(str::to_owned);
    let settings = Settings {
        start,
        ..Settings::default()
    };
    check(text.as_bytes(), &settings)
}

/// Returns the verdict for a history whose objects start empty.
fn verdict(text: &str) -> &'static str {
    let report = checked_from(text, Some("nil"));
    let report = report.unwrap_or_else(|error| panic!("{error}: {text}"));
    report.verdict.word()
}

#[test]
fn every_printed_form_of_an_event_is_read() {
    let plain = "{:process 0 :type :invoke :f :write :value 1}{:process 0 :type :ok :f :write :value 1}\
                 {:process 1 :type :invoke :f :read :value nil}{:process 1 :type :ok :f :read :value 1}";
    assert_eq!(verdict(plain), "valid");
    let broken = |text: &str| text.replace(":f :read, :value 1", ":f :read, :value 2");
    for text in [
        // Operations as `jepsen.history` prints them, with an index and a time.
        "#jepsen.history.Op{:index 0, :time 3, :type :invoke, :process 0, :f :write, :value 1}\n\
         #jepsen.history.Op{:index 1, :time 5, :type :ok, :process 0, :f :write, :value 1}\n\
         #jepsen.history.Op{:index 2, :time 6, :type :invoke, :process 1, :f :read, :value nil}\n\
         #jepsen.history.Op{:index 3, :time 7, :type :ok, :process 1, :f :read, :value 1}\n",
        // A list with comments, commas, metadata and discarded forms.
        "; a history\n({:type :invoke, :f :write, :value 1, :process 0, :time 9}\n #_ {:nothing 1}\n \
         ^{:line 4} {:type :ok, :f :write, :value 1N, :process 0, :time 10N} ; done\n,,,\n \
         {:type :invoke, :f :read, :value nil, :process 1, :error nil}\n\
         {:type :ok, :f :read, :value 1, :process 1, :node \"n1\", :at #inst \"2020-01-01\", :e #error {:a 1/2}})",
        // Interleaved nemesis events and printed Java objects.
        "[{:process :nemesis, :type :info, :f :start, :value nil}\n\
         {:process 0, :type :invoke, :f :write, :value 1}\n\
         {:process :nemesis, :type :info, :f :start, :value [:isolated {\"n1\" #{\"n2\" \"n3\"}}]}\n\
         {:process 0, :type :ok, :f :write, :value 1, :jepsen.x/latency 1.5}\n\
         {:process 1, :type :invoke, :f :read, :value nil}\n\
         {:process 1, :type :ok, :f :read, :value 1, :error [:timeout #object[a.B 0x1f \"x\"]]}\n\
         {:process :nemesis, :type :info, :f :stop, :value ##NaN}]",
    ] {
        assert_eq!(
            Format::recognise(text.as_bytes()),
            Some(Format::Edn),
            "{text}"
        );
        assert_eq!(verdict(text), "valid", "{text}");
        assert_eq!(verdict(&broken(text)), "invalid", "{text}");
    }
    let json = "{\"process\":0,\"type\":\"invoke\",\"f\":\"write\",\"value\":1}\n{\"process\":0,\"type\":\"ok\",\"f\":\"write\",\"value\":1}\n\
                {\"process\":0,\"type\":\"invoke\",\"f\":\"read\"}\n{\"process\":0,\"type\":\"ok\",\"f\":\"read\",\"value\":1}\n";
    assert_eq!(verdict(json), "valid");
    let broken = json.replace("\"read\",\"value\":1", "\"read\",\"value\":2");
    assert_eq!(verdict(&broken), "invalid");
}

#[test]
fn values_of_every_type_are_compared() {
    for value in [
        "nil", "1", "-7", "1/2", "1.5", "\"a b\"", ":k", ":n/k", "x", "\\c", "[1 2]", "{:a 1}",
    ] {
        let text = requests(&[("write", value, value), ("read", "nil", value)]);
        assert_eq!(verdict(&text), "valid", "{text}");
        let other = requests(&[("write", "other", "other"), ("read", "nil", value)]);
        assert_eq!(verdict(&other), "invalid", "{other}");
    }
}

/// A completed request: its function, its argument and its result.
type Request<'a> = (&'a str, &'a str, &'a str);

/// Formats a request of `process` as two EDN events.
fn request(process: u32, (f, argument, result): Request<'_>) -> String {
    format!(
        "{{:process {process}, :type :invoke, :f :{f}, :value {argument}}}\n\
         {{:process {process}, :type :ok, :f :{f}, :value {result}}}\n"
    )
}

/// Formats sequential requests of one process as EDN events.
fn requests(list: &[Request<'_>]) -> String {
    list.iter().map(|one| request(0, *one)).collect()
}

/// A request whose result repeats its argument, as Jepsen records most updates.
fn update<'a>(f: &'a str, value: &'a str) -> Request<'a> {
    (f, value, value)
}

#[test]
fn jepsen_workloads_are_checked_with_and_without_keys() {
    // After `prefix`, the requests in `valid` are linearizable and the request `invalid` is not.
    let case = |prefix: &[Request<'_>], valid: &[Request<'_>], invalid: Request<'_>| {
        let text = requests(prefix) + &requests(valid);
        assert_eq!(verdict(&text), "valid", "{text}");
        let text = requests(prefix) + &request(0, invalid);
        assert_eq!(verdict(&text), "invalid", "{text}");
    };
    let register = [update("write", "1"), update("cas", "[1 2]")];
    case(&register, &[("read", "nil", "2")], ("read", "nil", "1"));
    let registers = [update("write", "[:x 1]"), update("cas", "[:x [1 2]]")];
    let stale = ("read", "[:x nil]", "[:x 1]");
    case(&registers, &[update("read", "[:y nil]")], stale);
    let set = [update("add", "1"), update("add", "2")];
    case(&set, &[("read", "nil", "[2 1]")], ("read", "nil", "#{2}"));
    let sets = [update("add", "[7 1]"), update("add", "[8 2]")];
    let mixed = ("read", "[7 nil]", "[7 #{1 2}]");
    case(&sets, &[("read", "[7 nil]", "[7 #{1}]")], mixed);
    let queue = [update("enqueue", "1"), update("enqueue", "2")];
    case(&queue, &[("dequeue", "nil", "1")], ("dequeue", "nil", "2"));
    let drained = [("drain", "nil", "[1 2]"), update("dequeue", "nil")];
    case(&queue, &drained, ("drain", "nil", "[1 1]"));
    let queues = [update("enqueue", "[0 1]"), update("enqueue", "[1 2]")];
    let mixed = ("dequeue", "[0 nil]", "[0 2]");
    case(&queues, &[("dequeue", "[1 nil]", "[1 2]")], mixed);
    let acquire = update("acquire", "nil");
    case(&[acquire], &[update("release", "nil"), acquire], acquire);
    let acquire = update("acquire", "[3 nil]");
    case(&[acquire], &[update("acquire", "[4 nil]")], acquire);
}

#[test]
fn a_completion_without_its_invocation_is_an_error() {
    let invoke = "{:process 0 :type :invoke :f :write :value 1}";
    let ok = "{:process 0 :type :ok :f :write :value 1}";
    let stray = "{:process 7 :type :ok :f :read :value 1}";
    for (lines, line) in [
        ([invoke, ok, stray], 3),
        ([invoke, stray, ok], 2),
        ([stray, invoke, ok], 1),
    ] {
        let (number, field, reason) = parse_error(&lines.join("\n"));
        assert_eq!((number, field.as_str()), (line, ":type"), "{reason}");
        assert!(
            reason.contains("process 7 has no pending invocation"),
            "{reason}"
        );
    }
    // A process may report `:info` at any time.
    let info = "{:process 7 :type :info :f :read :value 1}";
    for lines in [[info, invoke, ok], [invoke, info, ok], [invoke, ok, info]] {
        assert_eq!(verdict(&lines.join("\n")), "valid");
    }
}

#[test]
fn unknown_operation_is_rejected_with_a_list_of_models() {
    let (_, field, reason) =
        parse_error("{:process 0 :type :invoke :f :transfer :value {:from 1}}");
    assert_eq!(field, ":f");
    for name in ["register", "kv", "set", "queue", "mutex", "lock", "counter"] {
        assert!(reason.contains(name), "{reason}");
    }
    assert_eq!(
        parse_error("INFO  jepsen.util - 0\t:ok\t:read\t1").1,
        ":type"
    );
    let (_, _, reason) = parse_error("{:process 0 :type :invoke :f :txn :value [[:w 1 2]]}");
    assert!(reason.contains("[:append key element]"), "{reason}");
}

/// The checker tells a counter from a set by its reads, which return a number instead of a list.
#[test]
fn a_counter_that_lost_an_increment_is_found() {
    let one = ("increment", "nil", "1");
    let two = ("increment", "nil", "2");
    let add = update("add", "2");
    let subtract = update("add", "-1");
    for (list, expected) in [
        (vec![one, two, ("read", "nil", "2")], "valid"),
        (vec![one, one], "invalid"),
        (vec![add, subtract, ("read", "nil", "1")], "valid"),
        (vec![add, add, ("read", "nil", "2")], "invalid"),
    ] {
        assert_eq!(verdict(&requests(&list)), expected, "{list:?}");
    }
    assert_eq!(
        parse_error(&requests(&[("increment", "nil", ":x")])).1,
        ":value"
    );
}

/// Only the end of the holder's own session frees a lock.
#[test]
fn a_lock_is_released_when_its_holders_session_expires() {
    let [first, second] = [":a", ":b"].map(|holder| update("acquire", holder));
    let expire = |holder| update("expire", holder);
    let release = |holder| update("release", holder);
    for (list, expected) in [
        (vec![first, expire(":a"), second], "valid"),
        (vec![first, release(":a"), second, expire(":a")], "valid"),
        (vec![first, expire(":b"), second], "invalid"),
        (vec![first, release(":b"), expire(":c"), second], "invalid"),
    ] {
        assert_eq!(verdict(&requests(&list)), expected, "{list:?}");
    }
}

/// If an acquire has no value, its process or its result identifies the holder.
#[test]
fn a_lock_acquired_without_a_value_is_released_when_its_session_expires() {
    // The argument and result of the acquire, then the process and argument of the expiry.
    for (argument, result, process, holder, expected) in [
        ("nil", "nil", 0, "nil", "valid"),
        ("nil", "nil", 7, "0", "valid"),
        ("nil", "\"0x1f\"", 7, "\"0x1f\"", "valid"),
        (":a", ":a", 0, "nil", "valid"),
        ("nil", "nil", 7, "1", "invalid"),
    ] {
        let text = request(0, ("acquire", argument, result))
            + &request(process, update("expire", holder))
            + &request(1, update("acquire", "nil"));
        assert_eq!(verdict(&text), expected, "{text}");
    }
}

/// Only the author of a history knows whether a non-empty initial state is a violation.
#[test]
fn non_empty_initial_state_is_not_reported_as_invalid() {
    for (first, second, start) in [
        (("read", "nil", "0"), update("cas", "[0 3]"), "0"),
        (("read", "[7 nil]", "[7 0]"), update("write", "[8 2]"), "0"),
        (update("increment", "1"), ("read", "nil", "101"), "100"),
        (update("add", "1"), ("read", "nil", "#{0 1}"), "#{0}"),
        (("dequeue", "nil", "5"), ("dequeue", "nil", "4"), "[5 4]"),
        (update("release", "nil"), update("acquire", "nil"), "held"),
    ] {
        let text = requests(&[first, second]);
        let word = |start| checked_from(&text, start).expect(&text).verdict;
        let Verdict::Unknown(reason) = word(None) else {
            panic!("{:?}: {text}", word(None));
        };
        assert!(
            reason.to_string().contains(&format!("--start '{start}'")),
            "{reason}"
        );
        assert_eq!(word(Some(start)).word(), "valid", "{text}");
        assert_eq!(word(Some("nil")).word(), "invalid", "{text}");
    }
    let text = requests(&[("read", "nil", "0"), ("read", "nil", "1")]);
    assert_eq!(checked_from(&text, None).unwrap().verdict.word(), "invalid");
    for start in ["1 2", "]", ""] {
        assert_eq!(
            checked_from(&text, Some(start)).unwrap_err().field,
            "--start"
        );
    }
}

#[test]
fn events_are_put_in_the_order_of_their_times() {
    let event = |process: u32, time: &str, kind: &str, f: &str, value: &str| {
        format!("{{:process {process}, :time {time}, :type :{kind}, :f :{f}, :value {value}}}\n")
    };
    // Events are grouped by client, as if per-client logs had been concatenated.
    let [begin, end] =
        [("10", "invoke"), ("20", "ok")].map(|(at, kind)| event(0, at, kind, "write", "1"));
    let read = |from: &str, until: &str, value: &str| {
        event(1, from, "invoke", "read", "nil") + &event(1, until, "ok", "read", value)
    };
    for (read, result) in [
        (read("1", "2", "nil"), "valid"),
        (read("1", "2", "1"), "invalid"),
        (read("1.5", "20", "1"), "valid"),
        (read("30", "40", "nil"), "invalid"),
    ] {
        for text in [format!("{begin}{end}{read}"), format!("{read}{end}{begin}")] {
            assert_eq!(verdict(&text), result, "{text}");
        }
    }
    let early = read("1", "2", "nil");
    let untimed = format!("{begin}{early}{}", end.replace(":time 20, ", ""));
    let (line, field, _) = parse_error(&untimed);
    assert_eq!((line, field.as_str()), (4, ":time"));
    assert_eq!(parse_error(&begin.replace("10", "noon")).1, ":time");
}

#[test]
fn clients_may_have_names() {
    let text = "{:process 0, :type :invoke, :f :write, :value 1}\n\
                {:process 0, :type :ok, :f :write, :value 1}\n\
                {:process \"alice\", :type :invoke, :f :write, :value 2}\n\
                {:process :nemesis, :type :info, :f :kill, :value nil}\n\
                {:process \"alice\", :type :ok, :f :write, :value 2}\n\
                {:process 4294967295, :type :invoke, :f :read, :value nil}\n\
                {:process 4294967295, :type :ok, :f :read, :value 2}\n";
    assert_eq!(verdict(text), "valid");
    let stale = text.replace(":read, :value 2", ":read, :value 1");
    assert_eq!(verdict(&stale), "invalid");
    let log = "INFO  jepsen.util - alice\t:invoke\t:write\t1\nINFO  jepsen.util - alice\t:ok\t:write\t1\n\
               INFO  jepsen.util - 0\t:invoke\t:read\tnil\nINFO  jepsen.util - 0\t:ok\t:read\t1\n";
    assert_eq!(verdict(log), "valid");
}

#[test]
fn indeterminate_drain_may_have_taken_any_element() {
    let drain = "{:process 9, :type :invoke, :f :drain, :value nil}\n\
                 {:process 9, :type :info, :f :drain, :value :timeout}\n";
    let before = requests(&[("enqueue", "1", "1"), ("enqueue", "2", "2")]);
    for (after, result) in [
        (("dequeue", "nil", "1"), "valid"),
        (("dequeue", "nil", "2"), "valid"),
        (("dequeue", "nil", "nil"), "valid"),
        (("dequeue", "nil", "3"), "invalid"),
    ] {
        let after = requests(&[after]);
        let text = format!("{before}{drain}{after}");
        assert_eq!(verdict(&text), result, "{text}");
        // A drain cannot take effect before its invocation.
        if !after.contains(":value 1}") {
            let text = format!("{before}{after}{drain}");
            assert_eq!(verdict(&text), "invalid", "{text}");
        }
    }
}

/// A read matches a write if the values are equal, regardless of notation.
#[test]
fn equal_values_are_equal_however_they_were_written() {
    let seen = |written: &str, read: &str| {
        verdict(&requests(&[
            update("write", written),
            ("read", "nil", read),
        ]))
    };
    for (left, right) in [
        ("{:a 1 :b #{2 1}}", "{:b #{1 2}, :a 1}"),
        ("(1 2)", "[1N +2]"),
        ("1.5", "1.50"),
        ("-1e3", "-1000.0"),
        (
            "{\"a\":[1,null], \"b\" : true}",
            "{\"a\" [1 nil] \"b\" true}",
        ),
        ("\"a\\\"b\\n\"", "\"a\\\"b\r\n\""),
        (r#""caf\u00E9""#, r#""café""#),
        (r#""\ud83d\uDE00""#, r#""😀""#),
        (r#""\/\b\f\101""#, r#""/\u0008\u000cA""#),
        (r#""\uD800x""#, r#""\ud800\u0078""#),
        (r#""\uffff""#, "\"\u{ffff}\""),
        (r#"{"\u0061" 1}"#, r#"{"a" 1}"#),
        (r"[\u0061 \u000A]", r"[\a \newline]"),
        (
            "+123456789012345678901234567890N",
            "123456789012345678901234567890",
        ),
        ("#app.Put{:a 1 :b 2}", "#app.Put {:b 2, :a 1}"),
        ("#:app{:a 1 :x/b 2}", "{:app/a 1 :x/b 2}"),
        (r#"#uuid "0A-B""#, r#"#uuid "0a-b""#),
        (
            r#"#inst "2020-01-01T01:00:00+01:00""#,
            r#"#inst "2020-01-01T00:00:00.000-00:00""#,
        ),
        ("[\\( ##NaN #'a/b]", "[#_ #_ x y \\( ##NaN ^:a #'a/b ; ]\n]"),
    ] {
        assert_eq!(seen(left, right), "valid", "{left} {right}");
    }
    for (left, right) in [
        ("1", "1.0"),
        ("12345678901234567890", "12345678901234567891"),
        ("1.5M", "1.50M"),
        ("inf", "NaN"),
        (r#""\u0061""#, r#""\\u0061""#),
        (r#""\ud800""#, r#""\ud801""#),
        (r#""\ud800""#, r#""\\ud800""#),
        (r#""\ud800""#, r#""\ufffd""#),
        (r#""\ud800""#, r#""\uffffud800""#),
        ("#app.Put{:v 1}", "#app.Tombstone{:v 1}"),
        ("[#a 1]", "[1]"),
        ("{:a 1 :b 2}", "{:a 2 :b 1}"),
    ] {
        assert_eq!(seen(left, right), "invalid", "{left} {right}");
    }
}

#[test]
fn only_the_fields_that_are_compared_must_be_well_formed() {
    let log = |value: &str| {
        let ignored = r#""error": "\ud800 \x", "latency": NaN"#;
        [("invoke", "write"), ("ok", "write")]
            .map(|(kind, f)| {
                format!(
                    r#"{{"process" :0, "type": "{kind}", "f": "{f}", {ignored}, "value" :{value}}}"#
                )
            })
            .join("\n")
            + &request(1, ("read", "nil", "7"))
    };
    assert_eq!(verdict(&log("7")), "valid");
    let (line, field, reason) = parse_error(&log(r#"["\x41"]"#));
    assert_eq!((line, &*field), (1, ":value"));
    assert!(reason.contains(r"`\x`"), "{reason}");
}

#[test]
fn a_tag_on_a_list_of_results_is_no_part_of_its_elements() {
    let id = r#"#uuid "0a""#;
    let all = format!("#app/list [{id}]");
    for (add, read) in [("add", "read"), ("enqueue", "drain")] {
        let text = requests(&[update(add, id), (read, "nil", &all)]);
        assert_eq!(verdict(&text), "valid", "{text}");
    }
}

#[test]
fn an_argument_or_a_result_must_not_be_missing() {
    // The operation, its value, and the lines on which that is required.
    for (f, value, required) in [
        ("write", "nil", &[1][..]),
        ("cas", "[nil 1]", &[1]),
        ("read", "nil", &[2]),
        ("put", "nil", &[1]),
        ("append", "nil", &[1]),
        ("get", "nil", &[2]),
        ("add", "nil", &[1]),
        ("remove", "nil", &[1]),
        ("contains", "false", &[1, 2]),
        ("enqueue", "nil", &[1]),
        ("dequeue", "nil", &[2]),
        ("drain", "nil", &[2]),
        ("increment", "nil", &[]),
        ("acquire", "nil", &[]),
        ("expire", "nil", &[]),
    ] {
        for (end, line) in [(":ok", 1), (":ok", 2), (":fail", 2), (":info", 2)] {
            let text = request(0, update(f, value)).replace(":ok", end);
            let mut lines =
                Vec::from_iter(text.lines().map(|line| line.replace(":f ", ":key 1, :f ")));
            lines[line - 1] = lines[line - 1].replace(":value", ":val");
            let error = checked_from(&lines.join("\n"), None).err();
            let expected = (end == ":ok" && required.contains(&line)).then_some((line, true));
            let found =
                error.map(|error| (error.line, error.to_string().contains(":value: is missing")));
            assert_eq!(found, expected, "{lines:?}");
        }
    }
}

#[test]
fn edn_nesting_depth_is_bounded() {
    for deep in ["[", "#_", "#a ", "^a ", "^"] {
        let settings = Settings {
            format: Some(Format::Edn),
            ..Settings::default()
        };
        let error = check(deep.repeat(100_000).as_bytes(), &settings).expect_err(deep);
        assert!(error.reason.contains("deeper"), "{deep}: {error}");
    }
}

/// Formats a request that failed as two EDN events.
fn failed(f: &str, value: &str) -> String {
    request(2, update(f, value)).replace(":ok", ":fail")
}

/// Returns the report on a history without a stated initial state.
fn report(text: &str) -> String {
    checked_from(text, None).expect(text).to_string()
}

#[test]
fn observed_effect_of_a_failed_write_is_a_violation_that_names_the_write() {
    let keyed = |text: String| text.replace(":value", ":key 1, :value");
    let read = |value| request(0, ("read", "nil", value));
    let dequeue = |value| request(0, ("dequeue", "nil", value));
    for text in [
        failed("write", "3") + &read("3"),
        failed("write", "3") + &request(0, update("cas", "[3 4]")),
        failed("write", "3") + &request(0, update("write", "1")) + &read("3"),
        failed("write", "[:k 3]") + &request(0, ("read", "[:k nil]", "[:k 3]")),
        failed("cas", "[nil 3]") + &read("3"),
        failed("cas", "[1 3]") + &request(0, update("write", "1")) + &read("3"),
        failed("add", "3") + &read("#{0 3}"),
        failed("add", "3") + &request(0, ("contains", "3", "true")),
        failed("add", "3") + &request(0, update("add", "3")) + &read("6"),
        failed("increment", "nil") + &read("1"),
        failed("enqueue", "3") + &dequeue("0") + &dequeue("3"),
        keyed(failed("put", "\"a\"") + &request(0, ("get", "nil", "\"a\""))),
        keyed(failed("append", "\"a\"") + &request(0, ("get", "nil", "\"a\""))),
        keyed(
            failed("append", "\"a\"")
                + &failed("append", "\"b\"")
                + &request(0, ("get", "nil", "\"ab\"")),
        ),
    ] {
        let report = report(&text);
        let is_named = report.contains(" on line 1 failed, but ");
        assert!(report.starts_with("invalid") && is_named, "{text}{report}");
    }
    let twice = failed("add", "2").repeat(2) + &read("4");
    assert!(report(&twice).contains("line 3 failed"), "{twice}");
    // These failed operations cannot be the source of the value.
    for text in [
        read("3") + &failed("write", "3") + &read("3"),
        failed("cas", "[1 3]") + &read("3"),
        failed("write", "[:a 3]") + &request(0, ("read", "[:b nil]", "[:b 3]")),
    ] {
        assert!(report(&text).starts_with("unknown"), "{text}");
    }
    let text = failed("write", "3") + &read("3");
    assert_eq!(
        checked_from(&text, Some("3")).unwrap().verdict.word(),
        "valid"
    );
}

#[test]
fn each_key_may_have_its_own_initial_state() {
    let any_start = Settings {
        any_start: true,
        ..Settings::default()
    };
    let inferred = |text: &str| {
        check(text.as_bytes(), &any_start)
            .expect(text)
            .verdict
            .word()
    };
    let get = |key, value| request(0, ("get", "nil", value)).replace(":f", key);
    let append = request(0, update("append", "\"y\"")).replace(":f", ":key 1, :f");
    let both = |f, a, b| requests(&[(f, "[:a nil]", a), (f, "[:b nil]", b)]);
    for text in [
        both("read", "[:a 1]", "[:b 2]"),
        both("read", "[:a 1]", "[:b nil]"),
        both("read", "[:a 1]", "[:b 2]") + &request(0, update("add", "[:a 1]")),
        both("read", "[:a #{1}]", "[:b #{2}]") + &request(0, update("add", "[:a 3]")),
        both("dequeue", "[:a 1]", "[:b 2]"),
        requests(&[update("release", "[:a nil]"), update("acquire", "[:b nil]")]),
        append + &get(":key 1, :f", "\"xy\"") + &get(":key 2, :f", "\"z\""),
        "#\n0\t1\t2\tr\ta\t-\t-\tx\t-1\n0\t3\t4\tr\tb\t-\t-\ty\t-1\n".to_owned(),
    ] {
        let report = report(&text);
        let has_hint = report.contains("--any-start");
        assert!(report.starts_with("unknown") && has_hint, "{text}{report}");
        assert_eq!(
            (inferred(&text), verdict(&text)),
            ("valid", "invalid"),
            "{text}"
        );
    }
    // The report cites the key that is invalid with every initial state.
    let text = both("read", "[:a 1]", "[:b 2]") + &request(0, ("read", "[:b nil]", "[:b 3]"));
    let report = report(&text);
    assert_eq!(inferred(&text), "invalid");
    assert!(report.contains("\n  line 3: "), "{report}");
    assert!(report.contains("line 5 is invalid instead"), "{report}");
}

#[test]
fn compare_and_set_may_have_its_key_in_either_form() {
    let write = update("write", "[:a 1]");
    let read = ("read", "[:a nil]", "[:a 2]");
    for cas in ["[:a 1 2]", "[:a [1 2]]"].map(|value| update("cas", value)) {
        assert_eq!(verdict(&requests(&[write, cas, read])), "valid");
        assert_eq!(verdict(&requests(&[write, cas])), "valid");
        assert_eq!(verdict(&requests(&[write, cas, cas])), "invalid");
    }
}

#[test]
fn read_of_nil_observes_an_empty_set_or_counter() {
    let nil = ("read", "nil", "nil");
    for write in [update("add", "1"), update("increment", "1")] {
        assert_eq!(verdict(&requests(&[nil, write])), "valid");
        assert_eq!(verdict(&requests(&[write, nil])), "invalid");
    }
}

#[test]
fn unusable_or_ambiguous_value_is_reported_on_its_own_line() {
    let keyed = update("read", "[1 nil]");
    let increment = update("increment", "1");
    for (list, line) in [
        ([keyed, ("read", "[1 nil]", "3")], 4),
        ([keyed, ("read", "[1 nil]", "[2 3]")], 4),
        ([keyed, ("write", "3", "[1 3]")], 3),
        ([keyed, update("read", "nil")], 3),
        ([update("write", "[1 2]"), update("read", "[1 2]")], 3),
        ([increment, ("read", "nil", "\"x\"")], 4),
        ([increment, update("add", ":x")], 3),
        ([update("add", "1"), ("contains", "1", "1")], 4),
        ([update("enqueue", "1"), ("drain", "nil", "3")], 4),
        ([update("enqueue", "1"), ("enqueue", "nil", "2")], 4),
        ([update("write", "1"), ("cas", "[2 3]", "false")], 4),
    ] {
        let (number, field, reason) = parse_error(&requests(&list));
        assert_eq!((number, &*field), (line, ":value"), "{list:?}: {reason}");
    }
    let good = request(0, update("write", "1"));
    for (bad, line) in [
        ("{:process 0\n", 3),
        ("{:process 0 :type :info :f :x :value \"\n", 3),
        ("{:process 0 :type :info :f :x :value \"\\\n\"}\n7\n", 5),
        ("{:process 1 :type :invoke :f :read :time NaN}\n", 3),
        (
            "{:process 1 :type :invoke :f :read :key 1}\n{:process 1 :type :ok :f :read :key 2}\n",
            4,
        ),
    ] {
        assert_eq!(parse_error(&format!("{good}{bad}{good}")).0, line, "{bad}");
    }
    let error = checked_from(&good, Some("]")).unwrap_err().to_string();
    assert!(error.starts_with("--start: "), "{error}");
}
