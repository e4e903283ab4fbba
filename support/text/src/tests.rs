use super::*;
use std::io::BufReader;

fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(to_bytes).collect()
}

#[test]
fn byte_order_mark_selects_the_encoding_and_is_dropped() {
    let text = "é東\r\n😀\u{feff}\n".repeat(9000);
    let marked = format!("\u{feff}{text}");
    for bytes in [
        text.clone().into_bytes(),
        marked.clone().into_bytes(),
        utf16(&marked, u16::to_le_bytes),
        utf16(&marked, u16::to_be_bytes),
    ] {
        assert!(decode(&bytes).unwrap() == text);
        let trickle = Reader::new(BufReader::with_capacity(1, &bytes[..100]));
        let line = trickle.lines().next().unwrap().unwrap();
        assert_eq!(line, "é東");
    }
    assert_eq!(decode(b"").unwrap(), "");
}

#[test]
fn malformed_text_is_an_error_that_names_the_line() {
    let cases: [(&[u8], &str); 6] = [
        (b"a\ncaf\xe9\n", "line 2 is not valid UTF-8"),
        (b"a\n\n\xe6\x9d", "line 3 ends within a character"),
        (b"\xff\xfea\0\n\0\0\xd8a\0", "line 2 is not valid UTF-16LE"),
        (b"\xfe\xff\0a\0", "line 1 ends within a character"),
        (b"a\0\n\0", "line 1 has a NUL character, as in UTF-16"),
        (b"\xff\xfe\0\0a\0\0\0", "line 1 has a NUL character"),
    ];
    for (bytes, expected) in cases {
        let error = decode(bytes).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
}

#[test]
fn lines_before_a_malformed_one_are_returned() {
    let mut lines = Reader::new(&b"a\n\xff\nb\n"[..]).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "a");
    assert!(lines.next().unwrap().is_err());
}

#[test]
fn source_may_reach_its_limit_but_not_exceed_it() {
    assert_eq!(read_to_end(&b"abc"[..], 3).unwrap(), b"abc");
    let error = read_to_end(&b"abcd"[..], 3).unwrap_err().to_string();
    assert!(error.contains("limit of 3 bytes"), "{error}");
    let error = read("/dev/zero", MIB).unwrap_err().to_string();
    assert!(error.contains("limit of 1 MiB"), "{error}");
}
