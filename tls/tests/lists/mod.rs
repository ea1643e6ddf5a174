//! Revocation lists as other tools write them. Each is applied, or refused with the reason.

use std::fs;

use kontiki_harness::certificates::OpenSsl;
use kontiki_tls::{Acceptor, Authority, Identity, Pem, Protocol, ServerTls};
use tempfile::TempDir;

use super::connect;

const AUTHORITY: &str = "basicConstraints=critical,CA:TRUE";

/// A root, an intermediate authority with the serial number 1, and a client of each with the number 2.
struct Files(TempDir);

impl Files {
    fn new() -> Self {
        let files = Self(tempfile::tempdir().expect("a directory"));
        let openssl = files.openssl();
        openssl.authority("root", "P-256", "");
        openssl.issue("middle", "P-256", "root", AUTHORITY, "-set_serial 1");
        openssl.issue("node", "P-256", "root", "subjectAltName=DNS:node", "-set_serial 2");
        openssl.issue("below", "P-256", "middle", "subjectAltName=DNS:below", "-set_serial 2");
        files
    }

    fn openssl(&self) -> OpenSsl<'_> {
        OpenSsl(self.0.path())
    }

    fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.path().join(name)).expect("a file")
    }

    /// Returns a list that the key of `signer` has signed under another name, with `PrintableString`.
    fn list(&self, signer: &str, subject: &str, serial: u8, digest: &str) -> Vec<u8> {
        let config = "[req]\ndistinguished_name=n\nstring_mask=default\n[n]\n\
                      [ca]\ndefault_ca=c\n[c]\ndatabase=index\n";
        let index = format!("R\t491231000000Z\t200101000000Z\t0{serial}\tunknown\t/CN=x\n");
        fs::write(self.0.path().join("config"), config).expect("written");
        fs::write(self.0.path().join("index"), index).expect("written");
        let openssl = self.openssl();
        openssl.run(&format!(
            "req -config config -x509 -key {signer}.key -subj {subject} -out alias.crt"
        ));
        openssl.run(&format!(
            "ca -config config -gencrl -crldays 2 -md {digest} -cert alias.crt -keyfile {signer}.key -out list"
        ));
        self.read("list")
    }

    fn identity(&self, name: &str) -> Identity {
        let file = |extension| Pem::text(self.read(&format!("{name}.{extension}")));
        Identity { certificate: file("crt"), key: file("key") }
    }

    /// Returns the clients that a server with these lists refuses. It trusts both authorities.
    async fn refused(&self, lists: &[u8]) -> Result<Vec<&'static str>, String> {
        let certificates = Pem::text([self.read("root.crt"), self.read("middle.crt")].concat());
        let clients = Some(Authority { certificates, revocations: Some(Pem::text(lists)) });
        let protocol = Protocol::default;
        let server = ServerTls { identity: self.identity("node"), clients, protocol: protocol() };
        let acceptor = Acceptor::new(server).map_err(|error| error.to_string())?;
        let mut refused = Vec::new();
        for name in ["node", "below"] {
            let identity = Some(self.identity(name));
            let client = kontiki_tls::ClientTls { servers: None, identity, protocol: protocol() };
            let connector = kontiki_tls::Connector::new(client).expect("valid certificates");
            if let Err(error) = connect(&acceptor, &connector).await {
                assert!(error.contains("Revoked"), "{error}");
                refused.push(name);
            }
        }
        Ok(refused)
    }
}

#[tokio::test]
async fn a_list_applies_however_it_names_its_authority() {
    let files = Files::new();
    files.openssl().authority("stranger", "P-256", "");
    for (signer, subject, serial, digest, expected) in [
        ("root", "/CN=root", 2, "sha256", &["node"][..]),
        ("root", "/O=renamed", 2, "sha256", &["node"]),
        ("middle", "/CN=root", 2, "sha256", &["below"]),
        // The client does not present the revoked intermediate certificate.
        ("root", "/CN=root", 1, "sha256", &["below"]),
        ("stranger", "/CN=ROOT", 2, "sha256", &["node"]),
        ("stranger", "/CN=stranger", 2, "sha256", &[]),
        ("root", "/O=renamed", 2, "sha1", &["node", "below"]),
    ] {
        let refused = files.refused(&files.list(signer, subject, serial, digest)).await;
        assert_eq!(refused.as_deref(), Ok(expected), "{signer} as {subject}, with {digest}");
    }
}

#[tokio::test]
async fn no_list_of_a_file_is_skipped() {
    let files = Files::new();
    let lists = ["root", "middle"].map(|name| files.list(name, "/CN=any", 2, "sha256"));
    let ders = lists.each_ref().map(|list| pem::parse(list).expect("a list").into_contents());
    assert_eq!(files.refused(&ders.concat()).await, Ok(vec!["node", "below"]));
    files.refused(&[&ders[0][..], &ders[1][..20]].concat()).await.expect_err("half a list");
    let mixed = files.refused(&[&lists[0][..], &ders[1]].concat()).await;
    assert!(mixed.expect_err("the parser does not see the second list").contains("openssl crl"));
    let marked = ["\u{feff}".as_bytes(), &lists[0], &lists[1]].concat();
    assert_eq!(files.refused(&marked).await, Ok(vec!["node", "below"]));
    let renamed = String::from_utf8_lossy(&lists[0]).replace("X509 CRL", "CRL");
    let renamed = [renamed.as_bytes(), &lists[1]].concat();
    let error = files.refused(&renamed).await.expect_err("the parser does not see the first list");
    assert!(error.contains("a revocation list cannot be read"), "{error}");
}

#[tokio::test]
async fn a_revoked_certificate_may_have_the_serial_number_of_its_root() {
    let files = Files::new();
    files.openssl().run("x509 -in root.crt -signkey root.key -set_serial 2 -out root.crt");
    assert_eq!(files.refused(&files.list("root", "/CN=root", 2, "sha256")).await, Ok(vec!["node"]));
}

#[tokio::test]
async fn no_authority_of_a_bundle_is_skipped() {
    let files = Files::new();
    files.openssl().authority("other", "P-256", "");
    let text = |name| String::from_utf8(files.read(name)).expect("text");
    let [root, other] = ["root.crt", "other.crt"].map(text);
    let trusts_root = |bundle: String| {
        let clients = Some(Authority { certificates: Pem::text(bundle), revocations: None });
        let identity = files.identity("node");
        let acceptor =
            Acceptor::new(ServerTls { identity, clients, protocol: Protocol::default() });
        let node = pem::parse(files.read("node.crt")).expect("a certificate").into_contents();
        acceptor
            .map(|acceptor| acceptor.verify(&[node.into()]).is_ok())
            .map_err(|error| error.to_string())
    };
    for bundle in [
        format!("{}{root}", other.trim_end()),
        format!("{}{other}", root.trim_end()),
        format!("\u{feff}{root}{other}"),
        format!("{other}  {}", root.replace('\n', "\n  ")),
    ] {
        assert_eq!(trusts_root(bundle.clone()), Ok(true), "{bundle}");
    }
    assert_eq!(trusts_root(format!("{other}#{}", root.replace('\n', "\n#"))), Ok(false));
    let line = format!("{}\n", root.lines().nth(2).expect("a line"));
    for (damaged, cause) in [
        (root.replace(&line, ""), "certificate 2 has lost or gained lines"),
        (root.replace(" CERTIFICATE", " TRUSTED CERTIFICATE"), "openssl x509"),
        (root[1..].to_owned(), "a block that cannot be read"),
    ] {
        let error = trusts_root(format!("{other}{damaged}")).expect_err(cause);
        assert!(error.contains(cause), "{error}");
    }
}
