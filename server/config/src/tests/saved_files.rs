//! The server's files, in the forms in which people save them.

use crate::{Diagnostics, ZooCfg};
use gamekeeper_testing::forms::assert_read_as;
use std::fs;
use std::os::unix::fs::symlink;
use tempfile::TempDir;

/// The files of a server. `DIR` stands for their directory.
const FILES: [(&str, &str); 6] = [
    (
        "zoo.cfg",
        "dynamicConfigFile=DIR/dynamic\ndataDir=DIR\njava.security.auth.login.config=DIR/jaas\n\
         java.security.krb5.conf=DIR/krb5.conf\n",
    ),
    ("dynamic", "server.1=a:1:2;3\nserver.2=b:1:2;4\n"),
    ("myid", "2\n"),
    (
        "jaas",
        "Server {\n a.Krb5LoginModule required\n keyTab=\"/k\" principal=\"zk/b\";\n};\n",
    ),
    ("krb5.conf", "[libdefaults]\ndefault_realm = A\n"),
    ("java.env", "D=7\nJVMFLAGS=-Djute.maxbuffer=${D}000\n"),
];

struct Site(TempDir);

impl Site {
    fn new() -> Site {
        let site = Site(tempfile::tempdir().unwrap());
        for (name, text) in FILES {
            site.write(name, site.expand(text));
        }
        site
    }

    fn expand(&self, text: &str) -> String {
        text.replace("DIR", self.0.path().to_str().unwrap())
    }

    fn write(&self, name: &str, bytes: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), bytes).unwrap();
    }

    fn read(&self) -> Result<ZooCfg, String> {
        let path = self.0.path().join("zoo.cfg");
        ZooCfg::read(&path, &mut Diagnostics::default()).map_err(|error| error.0)
    }
}

#[test]
fn each_file_is_read_in_each_form() {
    for (name, text) in FILES {
        let site = Site::new();
        assert_read_as(&site.expand(text), "2 of 2, zk/b@A, 7000", |bytes| {
            site.write(name, bytes);
            let cfg = site.read()?;
            let principal = cfg.kerberos.expect(name).principal;
            let count = cfg.servers.len();
            let frame = cfg.frame_bytes_max;
            Ok(format!("{} of {count}, {principal}, {frame}", cfg.me))
        });
    }
}

#[test]
fn users_are_read_in_each_form() {
    let site = Site::new();
    let text = "Server {\n a.DigestLoginModule required\n user_ann=\"hibou à 東\";\n};\n";
    assert_read_as(text, r#"{"ann": "hibou à 東"}"#, |bytes| {
        site.write("jaas", bytes);
        Ok(format!("{:?}", site.read()?.accounts.passwords))
    });
}

#[test]
fn script_with_crlf_may_continue_a_line() {
    let site = Site::new();
    site.write("java.env", "JVMFLAGS=-Djute.maxbuffer=7\\\r\n000\r\n");
    assert_eq!(site.read().unwrap().frame_bytes_max, 7000);
}

#[test]
fn id_of_a_standalone_server_is_read_in_each_form() {
    let site = Site::new();
    site.write("zoo.cfg", site.expand("dataDir=DIR"));
    assert_read_as("2\n", "2", |bytes| {
        site.write("myid", bytes);
        Ok(site.read()?.me.to_string())
    });
    for text in ["", "two", "2\u{3000}"] {
        site.write("myid", text);
        let error = site.read().expect_err(text);
        assert!(error.contains("does not begin with a server id"), "{error}");
    }
}

#[test]
fn malformed_byte_is_an_error_that_names_its_line() {
    for name in ["myid", "jaas", "krb5.conf", "java.env"] {
        let site = Site::new();
        site.write(name, b"\n# caf\xe9\n");
        let error = site.read().expect_err(name);
        let expected = format!("{name}: line 2 is not valid UTF-8");
        assert!(error.contains(&expected), "{error}");
    }
}

#[test]
fn each_file_has_a_size_limit() {
    for (name, _) in FILES {
        let site = Site::new();
        let path = site.0.path().join(name);
        fs::remove_file(&path).unwrap();
        symlink("/dev/zero", &path).unwrap();
        let error = site.read().expect_err(name);
        let expected = format!("{name}: the file is larger than the limit");
        assert!(error.contains(&expected), "{error}");
    }
}

#[test]
fn dynamic_file_may_contain_only_members() {
    let site = Site::new();
    for line in [
        "foo=1",
        "clientPort=2181",
        "version=1",
        "zookeeper.server.3=c:1:2",
        "\u{feff}server.3=c:1:2",
    ] {
        site.write("dynamic", format!("server.2=b:1:2\n{line}"));
        let error = site.read().expect_err(line);
        assert!(error.contains("dynamic: line 2: "), "{error}");
    }
}

/// Another reading of the same bytes would open an empty directory.
#[test]
fn directory_is_iso_8859_1_with_and_without_a_mark() {
    let site = Site::new();
    for mark in [&b""[..], b"\xef\xbb\xbf"] {
        for (name, expected) in [
            (&b"/caf\xc3\xa9"[..], "/caf\u{c3}\u{a9}"),
            (b"/caf\xe9", "/caf\u{e9}"),
            (b"/\x80\x9f", "/\u{80}\u{9f}"),
            (b"/voil\xc3\xa0/", "/voil\u{c3}\u{a0}/"),
            (br"/\u6771", "/東"),
        ] {
            site.write("zoo.cfg", [mark, b"dataDir=", name].concat());
            assert_eq!(site.read().unwrap().data_dir.to_str(), Some(expected));
        }
    }
}

#[test]
fn directory_whose_end_may_be_a_space_is_rejected() {
    let site = Site::new();
    for line in [
        &b"dataDir=/voil\xc3\xa0"[..],
        b"dataLogDir=/a\x85 ",
        b"zookeeper.dataLogDir=\xa0/a",
        br"dataLogDir=/a\u3000",
        b"dataLogDir=/a\x1a",
        b"\x01dataLogDir=/a",
        b"\xa0dataLogDir=/a",
        b"\xa0zookeeper.dataLogDir=/a",
    ] {
        site.write("zoo.cfg", [b"dataDir=/d\n", line].concat());
        let error = site.read().expect_err("is ambiguous");
        assert!(error.contains("line 2: "), "{error}");
    }
}
