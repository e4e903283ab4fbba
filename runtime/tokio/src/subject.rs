//! Formats a certificate's subject as text.
//!
//! ACLs of the scheme `x509` contain this text, so it must match what Java's
//! `X500Principal.getName()` returns: RFC 2253, with Java's choices where the RFC leaves any.

use rustls::pki_types::CertificateDer;
use webpki::EndEntityCert;

/// The attribute types that have a name. Others are written as numbers.
const TYPES: [(&str, &str); 9] = [
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

/// The tags of UTF8String, PrintableString, TeletexString, IA5String, GeneralString,
/// UniversalString and BMPString. Java reads them all as UTF-8.
const TEXTS: [u8; 7] = [0x0c, 0x13, 0x14, 0x16, 0x1b, 0x1c, 0x1e];

/// `None` if the certificate is malformed.
pub(crate) fn subject(certificate: &CertificateDer<'_>) -> Option<String> {
    text(EndEntityCert::try_from(certificate).ok()?.subject())
}

/// Formats a DER-encoded name. RFC 2253 lists its components in reverse order.
fn text(mut name: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    while !name.is_empty() {
        let mut set = element(&mut name)?.content;
        let mut attributes = Vec::new();
        while !set.is_empty() {
            attributes.push(attribute(element(&mut set)?.content)?);
        }
        parts.push(attributes.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn attribute(mut der: &[u8]) -> Option<String> {
    let number = numbers(element(&mut der)?.content)?;
    let value = element(&mut der)?;
    let known = TYPES.iter().find(|(known, _)| *known == number);
    Some(match known {
        Some((_, name)) if TEXTS.contains(&value.tag) => {
            format!(
                "{name}={}",
                escaped(&String::from_utf8_lossy(value.content))
            )
        }
        _ => {
            let hex = value.whole.iter().map(|byte| format!("{byte:02x}"));
            let name = known.map_or(&*number, |(_, name)| name);
            format!("{name}=#{}", hex.collect::<String>())
        }
    })
}

fn escaped(value: &str) -> String {
    let blank = |letter: char| letter == ' ' || letter == '\r';
    let first = value.find(|letter| !blank(letter)).unwrap_or(value.len());
    let end = value.trim_end_matches(blank).len();
    let mut out = String::new();
    for (at, letter) in value.char_indices() {
        match letter {
            '\0' => out.push_str("\\00"),
            _ => {
                if at < first || at >= end || ",=+<>#;\"\\".contains(letter) {
                    out.push('\\');
                }
                out.push(letter);
            }
        }
    }
    out
}

/// Formats an object identifier in dotted notation.
fn numbers(der: &[u8]) -> Option<String> {
    let mut numbers = Vec::new();
    let mut number = 0_u128;
    for byte in der {
        number = number.checked_mul(128)? + u128::from(byte & 0x7f);
        if byte & 0x80 == 0 {
            numbers.push(std::mem::take(&mut number));
        }
    }
    // The first two arcs are encoded as one number.
    let first = numbers.first_mut()?;
    let top = (*first / 40).min(2);
    *first -= top * 40;
    let rest = numbers.iter().map(|number| format!(".{number}"));
    Some(format!("{top}{}", rest.collect::<String>()))
}

#[derive(Clone, Copy)]
pub(crate) struct Element<'a> {
    pub(crate) tag: u8,
    pub(crate) content: &'a [u8],
    /// With tag and length.
    whole: &'a [u8],
}

/// The elements of DER, up to the first that is malformed.
pub(crate) fn elements(mut der: &[u8]) -> impl Iterator<Item = Element<'_>> {
    std::iter::from_fn(move || element(&mut der))
}

/// Takes the next element from DER.
fn element<'a>(der: &mut &'a [u8]) -> Option<Element<'a>> {
    let (tag, length) = (*der.first()?, *der.get(1)?);
    let (begin, length) = match length {
        0x80.. => {
            let begin = 2 + usize::from(length & 0x7f);
            let digits = der.get(2..begin).filter(|digits| digits.len() <= 4)?;
            let length = digits
                .iter()
                .fold(0, |sum, byte| sum << 8 | usize::from(*byte));
            (begin, length)
        }
        _ => (2, usize::from(length)),
    };
    let whole = der.get(..begin.checked_add(length)?)?;
    *der = &der[whole.len()..];
    Some(Element {
        tag,
        content: &whole[begin..],
        whole,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn der(tag: u8, content: &[u8]) -> Vec<u8> {
        let length = content.len() as u8;
        let long: &[u8] = if length < 128 { &[] } else { &[0x81] };
        [&[tag], long, &[length], content].concat()
    }

    /// Encodes one name component from its attributes: type, value tag and value.
    fn part(attributes: &[(&[u8], u8, &str)]) -> Vec<u8> {
        let attributes = attributes.iter().map(|(kind, tag, value)| {
            der(0x30, &[der(6, kind), der(*tag, value.as_bytes())].concat())
        });
        der(0x31, &attributes.collect::<Vec<_>>().concat())
    }

    /// The texts are those that Java 17 prints.
    #[test]
    fn names_are_formatted_as_in_java() {
        let (cn, o, title): (&[u8], &[u8], &[u8]) = (&[85, 4, 3], &[85, 4, 10], &[85, 4, 12]);
        let email: &[u8] = &[42, 134, 72, 134, 247, 13, 1, 9, 1];
        let uid: &[u8] = &[9, 146, 38, 137, 147, 242, 44, 100, 1, 1];
        let long = "x".repeat(130);
        for (name, expected) in [
            (part(&[(cn, 12, "a")]), "CN=a"),
            (
                [
                    part(&[(o, 19, "An Org")]),
                    part(&[(cn, 12, "é"), (uid, 22, "7")]),
                ]
                .concat(),
                "CN=é+UID=7,O=An Org",
            ),
            (
                part(&[(cn, 12, " #a, b=\"c\"+<d>;\\\0 \r")]),
                "CN=\\ \\#a\\, b\\=\\\"c\\\"\\+\\<d\\>\\;\\\\\\00\\ \\\r",
            ),
            (part(&[(cn, 12, "  ")]), "CN=\\ \\ "),
            (part(&[(cn, 18, "12")]), "CN=#12023132"),
            (part(&[(title, 12, "Dr")]), "2.5.4.12=#0c024472"),
            (
                part(&[(email, 22, "a@b")]),
                "1.2.840.113549.1.9.1=#1603614062",
            ),
            (part(&[(cn, 12, &long)]), &format!("CN={long}")),
            (Vec::new(), ""),
        ] {
            assert_eq!(text(&name).as_deref(), Some(expected));
            for end in 1..name.len() {
                // Truncated input must not cause a panic.
                text(&name[..end]);
            }
        }
        assert_eq!(text(&[0x31, 0x84, 255, 255, 255, 255]), None);
    }
}
