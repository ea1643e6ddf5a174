//! Chains of certificates, generated from seeds and judged by Go's `crypto/x509` too.

mod changes;
mod draft;

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::LazyLock;

use kontiki_harness::certificates::rcgen::{KeyPair, PKCS_ED25519};
use kontiki_tls::{
    Acceptor, Authority, ClientTls, Connector, Identity, PeerCertificate, Pem, Protocol, ServerTls,
};
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64;
use tokio::io::{AsyncWriteExt, duplex};

use changes::{Change, STRICTER};
use draft::{Draft, Holder};

const JUDGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/chains/judge");
/// The subjects of a chain, from the other side's own certificate upwards.
const NAMES: [&str; 4] = ["node", "first", "second", "third"];
/// The number of random chains, unless `KONTIKI_CHAINS` names another one.
const SEEDS: u64 = 150;

/// One key for each name, and a further one.
static KEYS: LazyLock<[KeyPair; 5]> =
    LazyLock::new(|| [(); 5].map(|()| KeyPair::generate_for(&PKCS_ED25519).expect("a key")));

/// A chain, and what is trusted. Without changes and twins, it is valid.
#[derive(Debug, Default)]
struct Case {
    /// The names of the changes of each certificate. The last certificate is self-signed.
    chain: Vec<Vec<&'static str>>,
    /// The position of the trusted certificate. All below it are presented.
    trusted: usize,
    /// True if the certificates from the trusted one upwards are presented too.
    presents_all: bool,
    /// Further certificates with the subject of the trusted one, which come before it in the file.
    twins: Vec<Twin>,
}

#[derive(Debug)]
struct Twin {
    has_same_key: bool,
    changes: Vec<&'static str>,
}

impl Case {
    fn new(chain: &[&[&'static str]]) -> Self {
        let chain: Vec<_> = chain.iter().map(|changes| changes.to_vec()).collect();
        Self { trusted: chain.len() - 1, chain, ..Self::default() }
    }

    fn random(seed: u64) -> Self {
        fn changes(dice: &mut Pcg64) -> Vec<&'static str> {
            let all: Vec<_> = changes::all().map(|change| change.name).collect();
            let count = *[0, 0, 1, 1, 2].choose(dice).expect("a count");
            (0..count).map(|_| *all.choose(dice).expect("a change")).collect()
        }
        let dice = &mut Pcg64::seed_from_u64(seed);
        let len = dice.random_range(1..=NAMES.len());
        let chain = (0..len).map(|_| changes(dice)).collect();
        let trusted = if dice.random_bool(0.7) { len - 1 } else { dice.random_range(0..len) };
        let twins = (0..dice.random_range(0..3))
            .map(|_| Twin { has_same_key: dice.random(), changes: changes(dice) })
            .collect();
        Self { chain, trusted, twins, presents_all: dice.random_bool(0.2) }
    }

    /// Returns each change at each position, and each name below name constraints.
    fn systematic() -> Vec<Self> {
        let each = |&Change { name, .. }: &Change| {
            [
                Self::new(&[&[name]]),
                Self::new(&[&[name], &[]]),
                Self::new(&[&[], &[name], &[]]),
                Self::new(&[&[], &[], &[name]]),
                Self::new(&[&["CA:TRUE"], &[name]]),
                Self::new(&[&[name], &["excludes the host"]]),
                Self::new(&[&[name], &["permits the network"]]),
                Self::new(&[&["policy"], &[name], &[]]),
            ]
        };
        changes::all().flat_map(each).collect()
    }

    /// Returns whether we may refuse the chain although Go accepts it.
    fn may_differ(&self) -> bool {
        let twins = self.twins.iter().map(|twin| &twin.changes);
        let mut names = self.chain.iter().chain(twins).flatten();
        names.any(|name| STRICTER.iter().any(|change| change.name == *name))
    }

    /// Returns the presented and the trusted certificates.
    fn texts(&self) -> [String; 2] {
        let holder = |at: usize| Holder { name: NAMES[at], key: &KEYS[at] };
        let certificate = |at: usize| {
            let issuer = (at + 1).min(self.chain.len() - 1);
            let draft = if at == 0 { Draft::leaf() } else { Draft::authority() };
            draft.with(&self.chain[at]).sign(holder(at), holder(issuer))
        };
        let twin = |twin: &Twin| {
            let key = &KEYS[if twin.has_same_key { self.trusted } else { NAMES.len() }];
            let subject = Holder { key, ..holder(self.trusted) };
            Draft { serial: 2, ..Draft::authority() }.with(&twin.changes).sign(subject, subject)
        };
        let presented = if self.presents_all { self.chain.len() } else { self.trusted.max(1) };
        let trusted = self.twins.iter().map(twin).chain([certificate(self.trusted)]);
        [(0..presented).map(certificate).collect(), trusted.collect()]
    }

    /// Returns the outcomes of presenting the chain as a client, and as a server.
    async fn handshakes(&self) -> [Result<(), String>; 2] {
        let [presented, trusted] = self.texts().map(Pem::text);
        let key = Pem::text(KEYS[0].serialize_pem());
        let [sound, _] = Self::new(&[&[]]).texts().map(Pem::text);
        let sound = Identity { certificate: sound, key: key.clone() };
        let identity = Identity { certificate: presented, key };
        let authority = Authority { certificates: trusted, revocations: None };
        [
            handshake(sound, Some(authority.clone()), Some(identity.clone()), None).await,
            handshake(identity, None, None, Some(authority)).await,
        ]
    }
}

/// Returns the error of the side that verifies.
async fn handshake(
    server: Identity,
    clients: Option<Authority>,
    client: Option<Identity>,
    servers: Option<Authority>,
) -> Result<(), String> {
    let server = ServerTls { identity: server, clients, protocol: Protocol::default() };
    let client = ClientTls { servers, identity: client, protocol: Protocol::default() };
    let acceptor = Acceptor::new(server).map_err(|error| error.to_string())?;
    let connector = Connector::new(client).map_err(|error| error.to_string())?;
    let (near, far) = duplex(1 << 14);
    let any_name = |_: &PeerCertificate| Ok::<_, String>(());
    let connect = async {
        let mut stream = connector.connect_if("node", near, any_name).await?;
        // A server that refuses waits for the end of the stream.
        let _ = stream.shutdown().await;
        Ok(stream)
    };
    let (served, called) = tokio::join!(acceptor.accept(far), connect);
    called.and(served).map(drop).map_err(|error| error.to_string())
}

/// Returns two verdicts of Go for each case, or `None` if Go is not installed.
fn judge(cases: &[Case]) -> Option<Vec<String>> {
    let root = tempfile::tempdir().expect("a directory");
    let write = |(at, case): (usize, &Case)| {
        let dir = root.path().join(at.to_string());
        fs::create_dir(&dir).expect("created");
        for (name, text) in ["presented.crt", "trusted.crt"].into_iter().zip(case.texts()) {
            fs::write(dir.join(name), text).expect("written");
        }
        dir
    };
    let dirs: Vec<PathBuf> = cases.iter().enumerate().map(write).collect();
    let output = match Command::new("go").args(["run", "-C", JUDGE, "."]).args(dirs).output() {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return None,
        output => output.expect("go starts"),
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect())
}

#[tokio::test]
#[ignore = "slow"]
async fn no_chain_is_accepted_that_go_refuses() {
    let seeds = std::env::var("KONTIKI_CHAINS").map_or(SEEDS, |it| it.parse().expect("a number"));
    let mut cases: Vec<Case> = (0..seeds).map(Case::random).collect();
    cases.extend(Case::systematic());
    let Some(verdicts) = judge(&cases) else {
        return kontiki_harness::skip("go is not installed");
    };
    assert_eq!(verdicts.len(), 2 * cases.len());
    let mut wrong = Vec::new();
    let mut accepted = 0;
    for (at, (case, verdicts)) in cases.iter().zip(verdicts.chunks(2)).enumerate() {
        let outcomes = case.handshakes().await;
        for ((side, ours), go) in ["client", "server"].iter().zip(outcomes).zip(verdicts) {
            accepted += usize::from(ours.is_ok());
            if ours.is_ok() != (go == "ok") && (ours.is_ok() || !case.may_differ()) {
                wrong.push(format!("case {at}, as {side}: we {ours:?}, Go {go}: {case:?}"));
            }
        }
    }
    println!("{accepted} of {} handshakes succeeded", verdicts.len());
    assert!(wrong.is_empty(), "{} verdicts differ:\n{}", wrong.len(), wrong.join("\n"));
}

#[tokio::test]
async fn the_limits_of_authorities_count() {
    for (case, reason) in [
        (Case::new(&[&[], &["CA:FALSE"]]), "CN=first has signed another one, but is no auth"),
        (Case::new(&[&[], &["no basic constraints"]]), "it lacks CA:TRUE"),
        (
            Case::new(&[&[], &["expired"]]),
            "CN=first cannot serve as an authority: certificate expired",
        ),
        (
            Case::new(&[&["version 1"], &["expired"]]),
            "cannot serve as an authority: certificate expired",
        ),
        (Case::new(&[&[], &["codeSigning"]]), "cannot serve as an authority: InvalidPurpose"),
        (Case::new(&[&[], &["unknown critical extension"]]), "UnhandledCriticalExtension"),
        (Case::new(&[&[], &[], &["pathlen:0"]]), "CN=second has more intermediate certificates"),
        (Case::new(&[&[], &["digitalSignature"], &[]]), "lacks keyCertSign"),
        (Case::new(&[&["valid from 1960"], &["excludes the host"]]), "NameConstraintViolation"),
        (Case::new(&[&["URN"], &["permits the domain"]]), "a URI without a host name"),
    ] {
        for outcome in case.handshakes().await {
            let error = outcome.expect_err(reason);
            assert!(error.contains(reason), "{case:?}: {error}");
        }
    }
}

#[tokio::test]
async fn unusual_but_valid_chains_are_accepted() {
    let renewed = Twin { has_same_key: true, changes: vec!["expired"] };
    for case in [
        Case::new(&[&["CA:FALSE"]]),
        Case::new(&[&["valid from 1960"], &["valid from the year 1"], &["permits the domain"]]),
        Case::new(&[&["version 1"], &["version 1"]]),
        Case::new(&[&[], &[], &["version 1"]]),
        Case::new(&[&["CA:TRUE"], &["pathlen:0"]]),
        Case::new(&[&[], &["pathlen:0"], &["pathlen:1"]]),
        Case::new(&[&[], &["any purpose", "critical policy"]]),
        Case::new(&[&["policy"], &["names and requires a policy"], &[]]),
        Case { twins: vec![renewed], ..Case::new(&[&[], &[]]) },
        Case { presents_all: true, ..Case::new(&[&[], &["pathlen:0"]]) },
    ] {
        assert_eq!(case.handshakes().await, [Ok(()), Ok(())], "{case:?}");
    }
}
