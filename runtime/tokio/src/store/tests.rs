//! Reads the stores that `tests/stores/generate.sh` has made with keytool and OpenSSL.

use super::*;
use gamekeeper_testing::forms;
use std::fs;

impl Store {
    fn key(&self) -> std::result::Result<CertifiedKey, String> {
        self.key_in(&self.read()?)
    }

    pub(crate) fn trusted(&self) -> std::result::Result<Vec<CertificateDer<'static>>, String> {
        self.trusted_in(&self.read()?, false)
    }
}

fn path(name: &str) -> String {
    format!("{}/tests/stores/{name}", env!("CARGO_MANIFEST_DIR"))
}

fn store(name: &str, password: &str) -> Store {
    Store::new(&path(name), Some(password), None)
}

/// The common names of the certificates.
fn names(certificates: &[CertificateDer<'_>]) -> String {
    let name = |der| Certificate::parse(der).unwrap().subject().unwrap();
    let names: Vec<String> = certificates.iter().map(name).collect();
    names.join(" ").replace("CN=", "")
}

/// Each store with its password, its certificate chain and its trusted certificates.
const STORES: [(&str, &str, &str, &str); 14] = [
    ("java-8.jks", "secret", "own issuer root", "other own"),
    ("java-8.p12", "secret", "own issuer root", "other own"),
    ("java-17.p12", "secret", "own issuer root", "other own"),
    ("java-p256.jks", "secret", "own", "own"),
    ("java-p384.jks", "secret", "own", "own"),
    ("java-p521.jks", "secret", "own", "own"),
    ("openssl.p12", "secret", "own issuer root", "own"),
    ("openssl-1.p12", "sécret", "own issuer root", "own"),
    ("openssl-empty-password.p12", "", "own issuer root", "own"),
    ("openssl-pbmac1.p12", "sécret", "own issuer root", "own"),
    ("openssl-unprotected.p12", "", "own issuer root", "own"),
    ("pkcs8.pem", "secret", "own issuer", "issuer own"),
    ("pkcs8-3des.pem", "secret", "own issuer", "issuer own"),
    ("traditional.pem", "secret", "own issuer", "issuer own"),
];

#[test]
#[ignore = "slow: cargo test --workspace -- --ignored stores_yield_their_chain_and_trust_only_marked_certificates"]
fn stores_yield_their_chain_and_trust_only_marked_certificates() {
    for (name, password, chain, trusted) in STORES {
        let store = store(name, password);
        assert_eq!(names(&store.key().unwrap().cert), chain, "{name}");
        let mut found = store.trusted().unwrap();
        found.sort_by_key(|one| names(std::slice::from_ref(one)));
        assert_eq!(names(&found), trusted, "{name}");
    }
    let unmarked = store("openssl-no-key.p12", "secret").trusted().unwrap();
    assert_eq!(names(&unmarked), "root other issuer");
}

#[test]
fn wrong_password_is_reported() {
    let protected = STORES
        .iter()
        .filter(|(name, ..)| !name.contains("unprotected"));
    for (name, ..) in protected {
        let error = store(name, "wrong").key().unwrap_err();
        assert!(
            error.starts_with(&path(name)) && error.contains("passwordPath"),
            "{error}"
        );
    }
}

#[test]
fn unusable_stores_are_explained() {
    for (name, expected) in [
        ("java-key-password.jks", "does not decrypt the private key"),
        ("java-dsa.jks", "use RSA"),
        ("pkcs8-scrypt.pem", "encrypt the store with PBKDF2"),
        ("openssl-no-key.p12", "no private key"),
        ("generate.sh", "not a valid PEM, JKS or PKCS12 store"),
        ("missing", "cannot read"),
    ] {
        let error = store(name, "secret").key().unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn password_is_read_from_a_file_without_its_line_end() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let store = Store::new(&path("java-8.jks"), Some("unused"), file.path().to_str());
    for form in forms::all("secret\n") {
        fs::write(&file, form.bytes).unwrap();
        let cause = match form.name {
            "trailing blanks" => "ends with a space or a tab",
            "UTF-16 without a mark" => "UTF-16",
            _ => "accepted",
        };
        let result = store.key().err().unwrap_or("accepted".into());
        assert!(result.contains(cause), "{}: {result}", form.name);
    }
    fs::write(&file, "secret").unwrap();
    store.key().unwrap();
}

#[test]
fn pem_file_is_read_in_each_form() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let store = Store::new(file.path().to_str().unwrap(), Some("secret"), None);
    let text = fs::read_to_string(path("traditional.pem")).unwrap();
    forms::assert_read_as(&text, "own issuer", |bytes| {
        fs::write(&file, bytes).unwrap();
        Ok(names(&store.key()?.cert))
    });
}

/// A reload can read a truncated store if a tool is rewriting the file at that moment.
#[test]
fn truncated_or_modified_stores_are_rejected() {
    for (name, password) in [
        ("java-8.jks", "secret"),
        ("java-8.jks", ""),
        ("java-17.p12", "secret"),
    ] {
        let bytes = fs::read(path(name)).unwrap();
        assert!(Contents::parse(&bytes, password).is_ok());
        for length in 0..bytes.len() {
            assert!(
                Contents::parse(&bytes[..length], password).is_err(),
                "{name} {length}"
            );
        }
        // Flip a bit in the last certificate. Only the store's hash or MAC can detect that, and it
        // is not verified if the password is empty.
        let mut modified = bytes.clone();
        modified[bytes.len() - 150] ^= 1;
        let rejected = Contents::parse(&modified, password).err();
        assert_eq!(
            rejected,
            (!password.is_empty()).then_some(Error::Password),
            "{name}"
        );
    }
}

#[test]
fn store_and_password_file_have_a_size_limit() {
    for store in [
        Store::new("/dev/zero", None, None),
        Store::new(&path("java-8.jks"), None, Some("/dev/zero")),
    ] {
        let error = store.key().unwrap_err();
        assert!(error.contains("larger than the limit"), "{error}");
    }
}
