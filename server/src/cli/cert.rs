//! The command `kontiki cert`: makes the certificates of a cluster.
//!
//! ```text
//! DIR/ca.crt  ca.key       the authority; its key signs the other certificates
//! DIR/ca.crl               the revoked certificates
//! DIR/NAME.crt  NAME.key   a member or a client
//! ```

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Subcommand};
use kontiki::NodeId;
use tempfile::NamedTempFile;

use super::ids::member_id;
use super::{Failure, show};
use crate::certificates::{Authority, CertificateAndKey, Holder, member_in, new_authority};
use crate::config::{HttpUrl, MemberList, WordList, check_name, member_id as derived_id};

/// The file names of the authority without the extension.
const AUTHORITY: &str = "ca";
/// The validity of the certificates of a local cluster.
const LOCAL_DAYS: u32 = 3650;
/// The hosts in each member's certificate, for clients on the same machine.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Subcommand)]
pub(super) enum CertCommand {
    /// Make a certificate authority, which signs the certificates of members and clients
    Ca(CaArgs),
    /// Make the certificates of members
    Node(NodeArgs),
    /// Make the certificates of clients
    Client(ClientArgs),
    /// Make certificates that allow only the commands and queries of an embedded service
    Caller(ClientArgs),
    /// Revoke certificates; nodes with --peer-crl-file or --client-crl-file notice it within a second
    Revoke(RevokeArgs),
}

#[derive(Args)]
struct Directory {
    /// Directory for the files
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
}

#[derive(Args)]
pub(super) struct CaArgs {
    #[command(flatten)]
    directory: Directory,
    /// Name of the authority in its certificate [default: Kontiki authority and a random number]
    #[arg(long)]
    name: Option<String>,
    /// Validity in days
    #[arg(long, default_value = "3650", value_parser = days())]
    days: u32,
}

#[derive(Args)]
pub(super) struct NodeArgs {
    /// Members as in --initial-cluster: NAME=https://HOST:PORT,…
    #[arg(value_name = "MEMBERS")]
    members: MemberList,
    #[command(flatten)]
    directory: Directory,
    /// Id of a member that was not founded with these URLs; kontiki member list prints it. With
    /// --force, the default is the id in the replaced certificate
    #[arg(long, value_name = "ID", value_parser = member_id)]
    id: Option<u64>,
    /// Name hosts only, no id; the certificate stays valid if the member is replaced by another one
    /// on the same host
    #[arg(long, conflicts_with = "id")]
    any_id: bool,
    /// Value of --initial-cluster-token, from which ids are derived
    #[arg(long, value_name = "TEXT", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Additional host names and addresses at which clients reach the members, comma-separated
    #[arg(long, value_name = "HOSTS", default_value = "")]
    hosts: WordList,
    #[command(flatten)]
    issue: IssueArgs,
}

#[derive(Args)]
pub(super) struct ClientArgs {
    /// Names of the users
    #[arg(value_name = "USER", required = true)]
    users: Vec<String>,
    #[command(flatten)]
    directory: Directory,
    #[command(flatten)]
    issue: IssueArgs,
}

#[derive(Args)]
struct IssueArgs {
    /// Validity in days
    #[arg(long, default_value = "365", value_parser = days())]
    days: u32,
    /// Replace existing certificates, for example before they expire
    #[arg(long)]
    force: bool,
}

#[derive(Args)]
pub(super) struct RevokeArgs {
    /// Certificate files
    #[arg(value_name = "FILE", required = true)]
    certificates: Vec<PathBuf>,
    #[command(flatten)]
    directory: Directory,
}

fn days() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..=36_500)
}

pub(super) fn run(command: CertCommand) -> Result<ExitCode, Failure> {
    let output = match command {
        CertCommand::Ca(args) => make_authority(args)?,
        CertCommand::Node(args) => make_members(args)?,
        CertCommand::Client(args) => make_clients(args)?,
        CertCommand::Caller(args) => make_callers(args)?,
        CertCommand::Revoke(args) => revoke(args)?,
    };
    show(output.as_bytes())
}

/// Makes the certificates of a local cluster, unless they exist.
pub(crate) fn make_for_cluster(
    dir: &Path,
    members: MemberList,
    token: &str,
    user: &str,
) -> Result<(), Failure> {
    let directory = || Directory { dir: dir.to_owned() };
    if !file(dir, AUTHORITY, "crt").exists() {
        let name = "Kontiki local cluster".to_owned();
        make_authority(CaArgs { directory: directory(), name: Some(name), days: LOCAL_DAYS })?;
    }
    if members.0.iter().any(|(name, _)| !file(dir, name, "crt").exists()) {
        make_members(NodeArgs {
            members,
            directory: directory(),
            id: None,
            any_id: false,
            initial_cluster_token: token.to_owned(),
            hosts: WordList(Vec::new()),
            issue: IssueArgs { days: LOCAL_DAYS, force: true },
        })?;
    }
    if !file(dir, user, "crt").exists() {
        make_clients(ClientArgs {
            users: vec![user.to_owned()],
            directory: directory(),
            issue: IssueArgs { days: LOCAL_DAYS, force: true },
        })?;
    }
    Ok(())
}

fn make_authority(args: CaArgs) -> Result<String, Failure> {
    let dir = args.directory.dir;
    if let Some(path) = [file(&dir, AUTHORITY, "crt"), file(&dir, AUTHORITY, "key")]
        .into_iter()
        .find(|path| path.exists())
    {
        return Err(Failure::new(format!(
            "{} exists; nodes and clients trust this authority, so make another one in another \
             --dir",
            path.display()
        )));
    }
    // Programs other than Kontiki may confuse authorities with the same name.
    let unique = || format!("Kontiki authority {:08x}", rand::random::<u32>());
    let made = new_authority(&args.name.unwrap_or_else(unique), args.days).map_err(failed)?;
    let authority = Authority::load(&made.certificate, &made.key).map_err(failed)?;
    let list = authority.revoke_none().map_err(failed)?;
    write(&dir, AUTHORITY, "key", &made.key)?;
    write(&dir, AUTHORITY, "crt", &made.certificate)?;
    write(&dir, AUTHORITY, "crl", &list)?;
    let name = |extension| file(&dir, AUTHORITY, extension).display().to_string();
    Ok(format!(
        "{}  certificate of the authority, valid until {}; copy it to all nodes and clients\n\
         {}  revoked certificates, none yet; copy it to all nodes\n\
         {}  private key; keep it secret and away from the nodes\n\
         \n\
         next: kontiki cert node NAME=https://HOST:2380,…\n",
        name("crt"),
        made.valid_until,
        name("crl"),
        name("key"),
    ))
}

fn make_members(args: NodeArgs) -> Result<String, Failure> {
    let mut members = BTreeMap::<String, Vec<HttpUrl>>::new();
    for (name, url) in args.members.0 {
        if !url.is_https() {
            let message = format!("{name}={url}: certificates are for https:// URLs only");
            return Err(Failure::usage(message));
        }
        members.entry(name).or_default().push(url);
    }
    if members.len() > 1 && args.id.is_some() {
        return Err(Failure::usage("--id is the id of one member; pass one member only"));
    }
    let dir = &args.directory.dir;
    let output = Output::new(dir, members.keys(), &args.issue)?;
    let mut lines = String::new();
    for (name, urls) in &members {
        let replaced = file(dir, name, "crt");
        let id = match args.id.and_then(NodeId::new) {
            Some(id) => Some(id),
            None if args.any_id => None,
            // The id of a member stays the same for its whole life, also when its URLs change.
            None if replaced.exists() => member_in(&read(&replaced)?).map_err(|error| {
                let path = replaced.display();
                Failure::new(format!("cannot read the id in {path}: {error}; pass it as --id"))
            })?,
            None => Some(derived_id(&args.initial_cluster_token, urls)),
        };
        let mut hosts: Vec<String> = urls.iter().map(|url| url.host().to_owned()).collect();
        hosts.extend(args.hosts.0.iter().cloned());
        hosts.extend(LOCAL_HOSTS.map(str::to_owned));
        hosts.sort();
        hosts.dedup();
        let id_text = id.map_or("any id".to_owned(), |id| format!("id {id}"));
        let holder = Holder::Member { name: name.clone(), id, hosts };
        lines += &output.issue(name, holder, &format!("member {name} with {id_text}"))?;
    }
    let path = |extension| file(dir, AUTHORITY, extension).display().to_string();
    Ok(format!(
        "{lines}\nstart each member with its own certificate:\n  kontiki serve --name=NAME \
         --peer-cert-file={0}/NAME.crt --peer-key-file={0}/NAME.key --peer-trusted-ca-file={1} \
         --peer-crl-file={2} …\n\nand, if its clients use TLS too, with:\n  \
         --cert-file={0}/NAME.crt --key-file={0}/NAME.key --trusted-ca-file={1} \
         --client-crl-file={2}\n",
        dir.display(),
        path("crt"),
        path("crl"),
    ))
}

fn make_clients(args: ClientArgs) -> Result<String, Failure> {
    let dir = &args.directory.dir;
    let output = Output::new(dir, args.users.iter(), &args.issue)?;
    let mut lines = String::new();
    for user in &args.users {
        lines += &output.issue(user, Holder::Client(user.clone()), &format!("user {user}"))?;
    }
    let user = args.users.first().map_or("", String::as_str);
    Ok(format!(
        "{lines}\nuse it with kontiki and etcdctl:\n  --endpoints=https://HOST:2379 --cacert={} \
         --cert={} --key={}\n",
        file(dir, AUTHORITY, "crt").display(),
        file(dir, user, "crt").display(),
        file(dir, user, "key").display(),
    ))
}

fn make_callers(args: ClientArgs) -> Result<String, Failure> {
    let output = Output::new(&args.directory.dir, args.users.iter(), &args.issue)?;
    let mut lines = String::new();
    for name in &args.users {
        let issued = output.authority.issue_for_caller(name, output.days).map_err(failed)?;
        lines += &output.save(name, issued, &format!("caller {name}"))?;
    }
    Ok(format!("{lines}\nuse it with Caller::builder(…).tls(PeerTls::files(…))\n"))
}

fn revoke(args: RevokeArgs) -> Result<String, Failure> {
    let dir = &args.directory.dir;
    let authority = load_authority(dir)?;
    let serial = |certificate: &PathBuf| {
        let path = certificate.display();
        let serial = authority.serial(&read(certificate)?);
        serial.map_err(|reason| Failure::new(format!("{path} {reason}")))
    };
    let serials = args.certificates.iter().map(serial).collect::<Result<_, _>>()?;
    let path = file(dir, AUTHORITY, "crl");
    let list = authority.revoke(serials, &read(&path)?).map_err(|error| {
        Failure::new(format!("cannot add to the revocation list {}: {error}", path.display()))
    })?;
    write(dir, AUTHORITY, "crl", &list)?;
    Ok(format!("{}  copy it to all nodes\n", path.display()))
}

/// Issues certificates after all names were checked, so that an error changes nothing.
struct Output<'a> {
    dir: &'a Path,
    authority: Authority,
    days: u32,
}

impl<'a> Output<'a> {
    fn new<'n>(
        dir: &'a Path,
        names: impl Iterator<Item = &'n String>,
        args: &IssueArgs,
    ) -> Result<Self, Failure> {
        for name in names {
            check_name(name)?;
            if name == AUTHORITY {
                let message =
                    format!("{name} is the name of the authority's files; choose another");
                return Err(Failure::usage(message));
            }
            let path = file(dir, name, "crt");
            if path.exists() && !args.force {
                let message = format!("{} exists; pass --force to replace it", path.display());
                return Err(Failure::new(message));
            }
        }
        Ok(Self { dir, authority: load_authority(dir)?, days: args.days })
    }

    /// Writes the certificate and the key of `holder`. Returns a line that describes them.
    fn issue(&self, name: &str, holder: Holder, description: &str) -> Result<String, Failure> {
        self.save(name, self.authority.issue(holder, self.days).map_err(failed)?, description)
    }

    fn save(
        &self,
        name: &str,
        issued: CertificateAndKey,
        description: &str,
    ) -> Result<String, Failure> {
        let CertificateAndKey { certificate, key, valid_until } = issued;
        // A node that reads the files between the two writes keeps its previous certificate.
        write(self.dir, name, "key", &key)?;
        write(self.dir, name, "crt", &certificate)?;
        let [certificate, key] = ["crt", "key"].map(|extension| file(self.dir, name, extension));
        let (certificate, key) = (certificate.display(), key.display());
        Ok(format!("{certificate}, {key}  {description}, valid until {valid_until}\n"))
    }
}

fn load_authority(dir: &Path) -> Result<Authority, Failure> {
    let path = file(dir, AUTHORITY, "crt");
    if !path.exists() {
        let message = "make an authority first: kontiki cert ca, or pass its --dir";
        return Err(Failure::new(format!("{} does not exist; {message}", path.display())));
    }
    Authority::load(&read(&path)?, &read(&file(dir, AUTHORITY, "key"))?)
        .map_err(|error| Failure::new(format!("invalid authority {}: {error}", path.display())))
}

fn file(dir: &Path, name: &str, extension: &str) -> PathBuf {
    dir.join(format!("{name}.{extension}"))
}

fn read(path: &Path) -> Result<String, Failure> {
    let text = fs::read(path).map_err(|error| error.to_string());
    text.and_then(|text| kontiki_client::tls::normalize_pem(&text))
        .map_err(|error| Failure::new(format!("cannot read {}: {error}", path.display())))
}

/// Replaces a file at once, so that a node never reads a half. Only its owner may read it.
fn write(dir: &Path, name: &str, extension: &str, text: &str) -> Result<(), Failure> {
    let path = file(dir, name, extension);
    let written = || -> io::Result<()> {
        fs::create_dir_all(dir)?;
        let mut new = NamedTempFile::new_in(dir)?;
        new.write_all(text.as_bytes())?;
        new.as_file().sync_all()?;
        new.persist(&path)?;
        Ok(())
    };
    written().map_err(|error| Failure::new(format!("cannot write {}: {error}", path.display())))
}

fn failed(error: impl std::fmt::Display) -> Failure {
    Failure::new(format!("cannot make the certificate: {error}"))
}
