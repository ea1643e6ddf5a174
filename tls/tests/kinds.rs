//! The kinds of keys, signatures and certificates that `openssl` makes.

use std::fs;

use kontiki_harness::certificates::OpenSsl;
use kontiki_tls::{
    Acceptor, Authority, ClientTls, Connector, Identity, PeerCertificate, Pem, Protocol, ServerTls,
    Version,
};
use tokio::io::duplex;

const HOST: &str = "subjectAltName=DNS:node";

fn identity(OpenSsl(dir): OpenSsl<'_>, name: &str) -> Identity {
    let file = |extension| Pem::file(dir.join(name).with_extension(extension));
    Identity { certificate: file("crt"), key: file("key") }
}

/// Returns `ca.crt`, with `ca.crl` if that exists.
fn authority(OpenSsl(dir): OpenSsl<'_>) -> Authority {
    let revocations = dir.join("ca.crl").exists().then(|| Pem::file(dir.join("ca.crl")));
    Authority { certificates: Pem::file(dir.join("ca.crt")), revocations }
}

/// Connects with both versions of TLS. Returns the client's common name, or the errors.
async fn connect(files: OpenSsl<'_>, server: &str, client: &str) -> Result<String, String> {
    let mut outcomes = Vec::new();
    for version in [Version::Tls12, Version::Tls13] {
        let protocol = || Protocol::new(version, version, Vec::new()).expect("one version");
        let trusted = || Some(authority(files));
        let server = ServerTls {
            identity: identity(files, server),
            clients: trusted(),
            protocol: protocol(),
        };
        let identity = Some(identity(files, client));
        let client = ClientTls { servers: trusted(), identity, protocol: protocol() };
        let acceptor = Acceptor::new(server).map_err(|error| error.to_string())?;
        let connector = Connector::new(client).map_err(|error| error.to_string())?;
        let (near, far) = duplex(1 << 14);
        outcomes.push(match tokio::join!(acceptor.accept(far), connector.connect("node", near)) {
            (Ok(served), Ok(_)) => {
                let certificate = PeerCertificate::of(served.get_ref().1).expect("a certificate");
                Ok(certificate.common_name().expect("a name"))
            }
            (served, called) => Err(format!("{:?} {:?}", served.err(), called.err())),
        });
    }
    assert_eq!(outcomes[0].is_ok(), outcomes[1].is_ok(), "{outcomes:?}");
    outcomes.swap_remove(1)
}

#[track_caller]
fn assert_refused(outcome: Result<String, String>, reason: &str) {
    let error = outcome.expect_err(reason);
    assert!(error.contains(reason), "not {reason:?} in {error}");
}

#[tokio::test]
async fn an_algorithm_works_or_is_refused_at_the_start() {
    if OpenSsl::is_missing() {
        return;
    }
    let further = (!cfg!(feature = "all-curves")).then_some("needs the feature all-curves");
    for (issuer, hash, key, refusal) in [
        ("P-384", "-sha256", "ed25519", None),
        ("P-256", "-sha512", "P-256", further),
        ("P-384", "-sha512", "P-256", further),
        ("P-521", "-sha256", "P-256", further),
        ("P-521", "-sha384", "P-256", further),
        ("P-521", "-sha512", "P-521", further),
        ("P-256", "-sha1", "P-256", Some("node.crt is invalid: the certificate CN=node is signed")),
        ("P-256", "-sha256", "P-224", Some("CN=node is P-224, which is not supported")),
        ("rsa:1024", "-sha256", "P-256", Some("CN=ca is RSA with 1024 bits")),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let files = OpenSsl(dir.path());
        files.authority("ca", issuer, "");
        files.issue("node", key, "ca", HOST, hash);
        let checked = authority(files).check_algorithms(&identity(files, "node"));
        let checked = checked.map(|()| "node".to_owned()).map_err(|error| error.to_string());
        let connected = connect(files, "node", "node").await;
        match refusal {
            None => assert_eq!([checked, connected], [(); 2].map(|()| Ok("node".to_owned()))),
            Some(reason) => {
                assert_refused(checked, reason);
                connected.expect_err(reason);
            }
        }
    }
}

#[tokio::test]
async fn one_certificate_may_be_authority_server_and_client() {
    if OpenSsl::is_missing() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let files = OpenSsl(dir.path());
    let more = format!("-addext {HOST} -subj /CN=first/CN=last");
    files.authority("ca", "P-256", &more);
    assert_eq!(connect(files, "ca", "ca").await.as_deref(), Ok("last"));
    // The names are the same, but the key is another one.
    files.authority("twin", "P-256", &more);
    assert_refused(connect(files, "twin", "ca").await, "UnknownIssuer");
    assert_refused(connect(files, "ca", "twin").await, "UnknownIssuer");
    files.authority("ca", "P-256", "-addext subjectAltName=DNS:other");
    assert_refused(connect(files, "ca", "ca").await, "NotValidForName");
    files.authority("ca", "P-256", &format!("{more} -addext extendedKeyUsage=serverAuth"));
    assert_refused(connect(files, "ca", "ca").await, "InvalidPurpose");
    files.authority("ca", "P-256", &format!("{more} -addext 1.2.3.4=critical,ASN1:NULL"));
    connect(files, "ca", "ca").await.expect_err("an unknown critical extension");
}

#[tokio::test]
async fn a_client_may_have_version_1_or_be_marked_as_an_authority() {
    if OpenSsl::is_missing() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let files = OpenSsl(dir.path());
    for extensions in ["", "basicConstraints=CA:TRUE"] {
        files.authority("ca", "P-256", "");
        files.authority("other", "P-256", "-subj /CN=ca");
        files.issue("node", "P-256", "ca", HOST, "");
        files.issue("user", "P-256", "ca", extensions, "");
        assert_eq!(connect(files, "node", "user").await.as_deref(), Ok("user"), "{extensions}");
        files.issue("user", "P-256", "other", extensions, "");
        connect(files, "node", "user").await.expect_err("another authority with the same name");
        files.issue("user", "P-256", "node", extensions, "");
        connect(files, "node", "user").await.expect_err("the issuer is no authority");
        fs::copy(dir.path().join("node.key"), dir.path().join("user.key")).expect("copied");
        assert_refused(connect(files, "node", "user").await, "does not belong to the private key");
    }
    files.authority("ca", "P-256", "-addext nameConstraints=permitted;DNS:node");
    files.issue("node", "P-256", "ca", HOST, "");
    files.issue("user", "P-256", "ca", "basicConstraints=CA:TRUE\nsubjectAltName=DNS:other", "");
    connect(files, "node", "user").await.expect_err("a name that the authority may not issue");
}

#[tokio::test]
async fn common_names_may_have_the_encodings_of_older_tools() {
    if OpenSsl::is_missing() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let files = OpenSsl(dir.path());
    files.authority("ca", "P-256", &format!("-addext {HOST}"));
    // The masks select TeletexString and BMPString.
    for mask in ["nombstr", "MASK:0x800"] {
        let config = format!("[req]\ndistinguished_name=dn\nstring_mask={mask}\n[dn]\n");
        fs::write(dir.path().join("old.cnf"), config).expect("written");
        files.run("req -config old.cnf -new -key ca.key -utf8 -subj /CN=zoë_1 -out user.csr");
        files.run("x509 -req -in user.csr -CA ca.crt -CAkey ca.key -set_serial 1 -out user.crt");
        fs::copy(dir.path().join("ca.key"), dir.path().join("user.key")).expect("copied");
        assert_eq!(connect(files, "ca", "user").await.as_deref(), Ok("zoë_1"), "{mask}");
    }
}

#[tokio::test]
async fn dates_and_revocations_apply_to_every_kind() {
    if OpenSsl::is_missing() {
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let files = OpenSsl(dir.path());
    files.authority("ca", if cfg!(feature = "all-curves") { "P-521" } else { "P-256" }, "");
    files.issue("node", "P-256", "ca", HOST, "");
    files.issue("user", "P-256", "ca", "", "");
    fs::write(dir.path().join("index"), "").expect("written");
    let config = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n\
        new_certs_dir=.\nrand_serial=yes\npolicy=any\n[any]\ncommonName=supplied\n";
    fs::write(dir.path().join("ca.cnf"), config).expect("written");
    let ca = "ca -batch -config ca.cnf -cert ca.crt -keyfile ca.key";
    files.run(&format!("{ca} -revoke user.crt"));
    files.run(&format!("{ca} -gencrl -crldays 1 -out ca.crl"));
    assert_refused(connect(files, "node", "user").await, "Revoked");
    let dates = "-startdate 20200101000000Z -enddate 20210101000000Z";
    files.run(&format!("{ca} -in user.csr -notext -out user.crt {dates}"));
    assert_refused(connect(files, "node", "user").await, "Expired");
}

#[tokio::test]
async fn extensions_that_fail_in_the_handshake_are_refused_at_the_start() {
    if OpenSsl::is_missing() {
        return;
    }
    for (extension, reason) in [
        ("extendedKeyUsage=anyExtendedKeyUsage", "has neither serverAuth nor clientAuth"),
        ("certificatePolicies=critical,1.2.3.4", "has the critical extension"),
    ] {
        let dir = tempfile::tempdir().expect("a directory");
        let files = OpenSsl(dir.path());
        files.authority("ca", "P-256", "");
        files.issue("node", "P-256", "ca", &format!("{HOST}\n{extension}"), "-sha256");
        let checked = authority(files).check_algorithms(&identity(files, "node"));
        assert_refused(checked.map(|()| String::new()).map_err(|error| error.to_string()), reason);
        connect(files, "node", "node").await.expect_err(reason);
    }
}
