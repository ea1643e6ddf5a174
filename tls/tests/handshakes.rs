//! Handshakes with certificates that are valid, replaced, revoked or missing.

mod chains;
mod lists;

use std::fs;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use kontiki_harness::certificates::rcgen::date_time_ymd;
use kontiki_harness::certificates::{Issuer, set_names};
use kontiki_tls::{
    Acceptor, Authority, ClientTls, Connector, Identity, PeerCertificate, Pem, Protocol, ServerTls,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

/// Longer than the interval at which files are checked.
const UNTIL_RELOADED: Duration = Duration::from_millis(1100);

/// Writes a certificate for `name`, with `serial` as its serial number.
fn write(dir: &Path, issuer: &Issuer, name: &str, serial: u64) -> Identity {
    write_until(2100, dir, issuer, name, serial)
}

/// Writes a certificate that is valid until this year.
fn write_until(year: i32, dir: &Path, issuer: &Issuer, name: &str, serial: u64) -> Identity {
    let [certificate, key] = issuer.issue(|params| {
        set_names(params, &format!("CN of {name}"), &[name]);
        params.serial_number = Some(serial.into());
        params.not_after = date_time_ymd(year, 1, 1);
    });
    let (path, key_path) = (dir.join(format!("{name}.crt")), dir.join(format!("{name}.key")));
    fs::write(&path, certificate).expect("written");
    fs::write(&key_path, key).expect("written");
    Identity { certificate: Pem::file(path), key: Pem::file(key_path) }
}

fn authority(issuer: &Issuer) -> Authority {
    Authority { certificates: Pem::text(issuer.pem()), revocations: None }
}

fn acceptor(identity: Identity, clients: Option<Authority>) -> Acceptor {
    let settings = ServerTls { identity, clients, protocol: Protocol::default() };
    Acceptor::new(settings).expect("valid certificates")
}

fn connector(issuer: &Issuer, identity: Option<Identity>) -> Connector {
    let settings =
        ClientTls { servers: Some(authority(issuer)), identity, protocol: Protocol::default() };
    Connector::new(settings).expect("valid certificates")
}

#[tokio::test]
async fn names_are_read_from_the_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("ours");
    let user = Some(write(dir.path(), &issuer, "user", 2));
    let acceptor = acceptor(write(dir.path(), &issuer, "node", 1), Some(authority(&issuer)));
    let (client, server) = duplex(1 << 14);
    let connector = connector(&issuer, user);
    let (served, called) = tokio::join!(acceptor.accept(server), connector.connect("node", client));
    let _open = called.expect("a valid certificate");
    let served = served.expect("a valid certificate");
    let certificate = PeerCertificate::of(served.get_ref().1).expect("a certificate");
    assert_eq!(certificate.common_name().as_deref(), Some("CN of user"));
    assert!(certificate.check_host("user").is_ok());
    assert!(certificate.check_host("node").is_err() && certificate.check_host("a b").is_err());
}

/// Sends a byte from the client to the server, and returns the errors of both sides.
async fn connect(acceptor: &Acceptor, connector: &Connector) -> Result<(), String> {
    let (client, server) = duplex(1 << 14);
    let serve = async {
        let mut stream = acceptor.accept(server).await.map_err(|error| error.to_string())?;
        stream.read_u8().await.map_err(|error| error.to_string())?;
        Ok::<_, String>(stream)
    };
    let call = async {
        let mut stream = connector.connect("node", client).await.map_err(|e| e.to_string())?;
        stream.write_u8(1).await.map_err(|error| error.to_string())?;
        stream.flush().await.map_err(|error| error.to_string())?;
        Ok::<_, String>(stream)
    };
    // Both streams stay open until both sides are done.
    let (served, called) = tokio::join!(serve, call);
    match (served, called) {
        (Ok(_), Ok(_)) => Ok(()),
        (served, called) => Err(format!("server: {:?}, client: {:?}", served.err(), called.err())),
    }
}

#[tokio::test]
async fn both_sides_check_the_other_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let (ours, theirs) = (Issuer::new("ours"), Issuer::new("theirs"));
    let node = write(dir.path(), &ours, "node", 1);
    let user = write(dir.path(), &ours, "user", 2);
    let stranger = write(dir.path(), &theirs, "stranger", 3);
    let expired = write_until(2020, dir.path(), &ours, "expired", 4);
    let mutual = acceptor(node.clone(), Some(authority(&ours)));
    let open = acceptor(node, None);

    assert_eq!(connect(&open, &connector(&ours, None)).await, Ok(()));
    assert_eq!(connect(&mutual, &connector(&ours, Some(user))).await, Ok(()));
    let anything = ClientTls { servers: None, identity: None, protocol: Protocol::default() };
    let anything = Connector::new(anything).expect("no certificates");
    assert_eq!(connect(&open, &anything).await, Ok(()));
    for (acceptor, connector, reason) in [
        (&open, connector(&theirs, None), "UnknownIssuer"),
        (&mutual, connector(&ours, None), "sent no certificates"),
        (&mutual, connector(&ours, Some(stranger)), "UnknownIssuer"),
        (&mutual, connector(&ours, Some(expired)), "certificate expired"),
    ] {
        let error = connect(acceptor, &connector).await.expect_err(reason);
        assert!(error.contains(reason), "{error}");
    }
}

#[tokio::test]
async fn changed_files_are_used_and_invalid_ones_are_not() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, new) = (Issuer::new("old"), Issuer::new("new"));
    let node = write(dir.path(), &old, "node", 1);
    let acceptor = acceptor(node, None);
    let (trusts_old, trusts_new) = (connector(&old, None), connector(&new, None));
    connect(&acceptor, &trusts_old).await.expect("the first certificate");

    write(dir.path(), &new, "node", 2);
    tokio::time::sleep(UNTIL_RELOADED).await;
    connect(&acceptor, &trusts_new).await.expect("the new certificate");
    connect(&acceptor, &trusts_old).await.expect_err("the old certificate is gone");

    fs::write(dir.path().join("node.crt"), "half a cert").expect("written");
    tokio::time::sleep(UNTIL_RELOADED).await;
    connect(&acceptor, &trusts_new).await.expect("the last valid certificate");
}

/// The cause may lie outside of the files, as when the process has no descriptor left.
#[tokio::test]
async fn a_failed_reload_is_retried() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, new) = (Issuer::new("old"), Issuer::new("new"));
    let identity = write(dir.path(), &old, "node", 1);
    let loads = AtomicUsize::new(0);
    let fails_once = move |_: &PeerCertificate| match loads.fetch_add(1, Ordering::Relaxed) {
        1 => Err("too many open files".to_owned()),
        _ => Ok(()),
    };
    let settings = ServerTls { identity, clients: None, protocol: Protocol::default() };
    let acceptor = Acceptor::new_if(settings, fails_once).expect("valid certificates");

    write(dir.path(), &new, "node", 2);
    tokio::time::sleep(UNTIL_RELOADED).await;
    connect(&acceptor, &connector(&new, None)).await.expect_err("the reload has failed");
    tokio::time::sleep(UNTIL_RELOADED).await;
    connect(&acceptor, &connector(&new, None)).await.expect("the second attempt");
}

#[tokio::test]
async fn an_unfinished_renewal_does_not_hold_up_a_revocation() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("ours");
    let file = dir.path().join("crl.pem");
    fs::write(&file, issuer.revoke(&[])).expect("written");
    let clients = Authority { revocations: Some(Pem::file(&file)), ..authority(&issuer) };
    let acceptor = acceptor(write(dir.path(), &issuer, "node", 1), Some(clients));
    let connector = connector(&issuer, Some(write(dir.path(), &issuer, "user", 2)));

    fs::remove_file(dir.path().join("node.key")).expect("removed");
    fs::write(&file, issuer.revoke(&[2])).expect("written");
    tokio::time::sleep(UNTIL_RELOADED).await;
    let error = connect(&acceptor, &connector).await.expect_err("revoked");
    assert!(error.contains("Revoked"), "{error}");
}

#[cfg(unix)]
#[tokio::test]
async fn a_file_with_the_same_size_and_time_is_reloaded() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, new) = (Issuer::new("old"), Issuer::new("new"));
    let (path, next) = (dir.path().join("ca.crt"), dir.path().join("next"));
    let install = |issuer: &Issuer| {
        fs::write(&next, format!("{:\n<2000}", issuer.pem())).expect("written");
        fs::File::open(&next).and_then(|file| file.set_modified(UNIX_EPOCH)).expect("changed");
        fs::rename(&next, &path).expect("renamed");
    };
    install(&old);
    let clients = Authority { certificates: Pem::file(&path), revocations: None };
    let acceptor = acceptor(write(dir.path(), &new, "node", 1), Some(clients));
    let connector = connector(&new, Some(write(dir.path(), &new, "user", 2)));
    install(&new);
    tokio::time::sleep(UNTIL_RELOADED).await;
    connect(&acceptor, &connector).await.expect("the new authority");
}

#[tokio::test]
async fn revoked_certificates_are_refused_once_the_list_has_changed() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("ours");
    let file = dir.path().join("crl.pem");
    // One list in each of the two formats.
    fs::write(&file, issuer.revocations(&[7]).der()).expect("written");
    let revocations = Some(Pem::file(&file));
    let node = write(dir.path(), &issuer, "node", 1);
    let user = write(dir.path(), &issuer, "user", 2);
    let acceptor = acceptor(node, Some(Authority { revocations, ..authority(&issuer) }));
    let connector = connector(&issuer, Some(user));
    connect(&acceptor, &connector).await.expect("not revoked");

    fs::write(&file, issuer.revoke(&[7, 2])).expect("written");
    tokio::time::sleep(UNTIL_RELOADED).await;
    let error = connect(&acceptor, &connector).await.expect_err("revoked");
    assert!(error.contains("Revoked"), "{error}");
}

/// The authority has changed its key and kept its name. Each of the keys revokes its own
/// certificates only, on both sides of a connection.
#[tokio::test]
async fn a_list_applies_to_the_certificates_of_its_own_key() {
    let dir = tempfile::tempdir().expect("a directory");
    let (old, new) = (Issuer::new("same name"), Issuer::new("same name"));
    let other = tempfile::tempdir().expect("a directory");
    let certificates = [
        ("old 2", write(dir.path(), &old, "node", 2)),
        ("new 2", write(other.path(), &new, "node", 2)),
        ("new 3", write(dir.path(), &new, "user", 3)),
    ];
    let node = write(other.path(), &old, "other", 9);
    for (authorities, lists, revoked) in [
        (vec![&old, &new], vec![(&old, 2)], vec!["old 2"]),
        // Nothing tells that the list is of another key than the trusted one with its name.
        (vec![&new], vec![(&old, 2)], vec!["old 2", "new 2"]),
        (vec![&old, &new], vec![(&old, 2), (&new, 3)], vec!["old 2", "new 3"]),
        (vec![&new, &old], vec![(&new, 3), (&old, 2)], vec!["old 2", "new 3"]),
        (vec![&old, &new], vec![(&old, 3), (&new, 2)], vec!["new 2"]),
    ] {
        let lists: String =
            lists.iter().map(|(issuer, serial)| issuer.revoke(&[*serial])).collect();
        let trusted = Authority {
            certificates: Pem::text(authorities.iter().map(|it| it.pem()).collect::<String>()),
            revocations: Some(Pem::text(lists)),
        };
        let server = acceptor(node.clone(), Some(trusted.clone()));
        for (name, identity) in &certificates {
            let refused = revoked.contains(name);
            let client = ClientTls {
                servers: None,
                identity: Some(identity.clone()),
                protocol: Protocol::default(),
            };
            let client = Connector::new(client).expect("valid certificates");
            let answer = connect(&server, &client).await;
            assert_eq!(answer.is_err(), refused, "client {name}, {revoked:?}: {answer:?}");

            let client = ClientTls {
                servers: Some(trusted.clone()),
                identity: None,
                protocol: Protocol::default(),
            };
            let client = Connector::new(client).expect("valid certificates");
            let (near, far) = duplex(1 << 14);
            let server = acceptor(identity.clone(), None);
            let accept = |_: &PeerCertificate| Ok::<_, String>(());
            let (_, answer) =
                tokio::join!(server.accept(far), client.connect_if("node", near, accept));
            assert_eq!(answer.is_err(), refused, "server {name}, {revoked:?}");
        }
    }
}

#[test]
fn invalid_settings_name_the_file() {
    let dir = tempfile::tempdir().expect("a directory");
    let issuer = Issuer::new("ours");
    let (node, other) = (write(dir.path(), &issuer, "node", 1), write(dir.path(), &issuer, "o", 2));
    let missing = Identity { certificate: Pem::file(dir.path().join("none")), ..node.clone() };
    let swapped = Identity { certificate: node.key.clone(), key: node.key.clone() };
    let encrypted = |label: &str, headers: &str| Identity {
        key: Pem::text(format!("-----BEGIN {label}-----\n{headers}AAAA\n-----END {label}-----\n")),
        ..node.clone()
    };
    let pkcs8 = encrypted("ENCRYPTED PRIVATE KEY", "");
    let older = encrypted("EC PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n");
    let foreign = Identity { key: other.key, ..node };
    for (identity, expected) in [
        (pkcs8, ["is encrypted", "openssl pkey"]),
        (older, ["is encrypted", "openssl pkey"]),
        (missing, ["none", "No such file"]),
        (swapped, ["node.key", "contains no certificate"]),
        (foreign, ["node.crt", "does not belong to the private key"]),
    ] {
        let settings = ServerTls { identity, clients: None, protocol: Protocol::default() };
        let error = Acceptor::new(settings).expect_err("invalid").to_string();
        assert!(expected.iter().all(|part| error.contains(part)), "{error}");
    }
}
