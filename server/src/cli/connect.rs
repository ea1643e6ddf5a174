//! The flags of all commands that connect to a cluster.

mod etcdctl;

use std::fs::File;
use std::io::{self, BufRead, BufReader, IsTerminal, stdin};
use std::os::fd::AsFd;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use kontiki::Secret;
use kontiki_client::tls::{Authority, ClientTls, Connector, Identity, Pem, Protocol};
use kontiki_client::{Client, ClientUrl, Options, Timeouts, TlsMismatch, User};

use super::embedded::Group;
use super::secret::{self, SecretFile};
use super::{Failure, seconds};
use crate::cluster::process::quote_flag;

/// The endpoints and the time limits of a command, and how it proves who it is.
#[derive(Clone, Debug)]
pub(crate) struct Connect(Flags);

/// The settings of [`Connect`], before the variables of etcdctl complete them.
#[derive(Args, Clone, Debug)]
#[group(skip)]
struct Flags {
    /// Client addresses of the store, or peer addresses of an embedded group; comma-separated and
    /// tried in this order. ETCDCTL_ENDPOINTS and etcdctl's other variables apply where ours are not set
    #[arg(
        long,
        env = "KONTIKI_ENDPOINTS",
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        default_value = "127.0.0.1:2379"
    )]
    endpoints: Vec<ClientUrl>,
    /// Timeout for connecting, in seconds
    #[arg(long, value_name = "S", default_value = "2", value_parser = seconds)]
    dial_timeout: Duration,
    /// Timeout for a response, in seconds; a node without a leader answers within 7 s by default
    #[arg(long, value_name = "S", default_value = "8", value_parser = seconds)]
    command_timeout: Duration,
    #[command(flatten)]
    access: Access,
}

/// The flags for TLS and users.
#[derive(Args, Clone, Debug, Default)]
pub struct Access {
    /// Authorities of the servers' certificates, in PEM format [default: those of the system]
    #[arg(long, env = "KONTIKI_CACERT", value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Certificate to identify with, in PEM format
    #[arg(long, env = "KONTIKI_CERT", value_name = "FILE", requires = "key_file")]
    cert: Option<PathBuf>,
    /// Private key of --cert, in PEM format
    #[arg(long = "key", env = "KONTIKI_KEY", value_name = "FILE", requires = "cert")]
    key_file: Option<PathBuf>,
    /// Accept any certificate of a server, for tests only
    #[arg(long, env = "KONTIKI_INSECURE_SKIP_TLS_VERIFY")]
    insecure_skip_tls_verify: bool,
    /// File with the secret of an embedded group, for its operators or its members
    #[arg(
        long,
        env = "KONTIKI_SECRET_FILE",
        value_name = "FILE",
        value_parser = secret::Reader,
        hide_env_values = true,
        conflicts_with_all = ["cacert", "cert", "insecure_skip_tls_verify"]
    )]
    secret_file: Option<SecretFile>,
    /// User name; without a password, the command asks for it or reads a line of standard input
    #[arg(long, env = "KONTIKI_USER", value_name = "NAME[:PASSWORD]", hide_env_values = true)]
    user: Option<String>,
    /// Password of --user
    #[arg(
        long,
        env = "KONTIKI_PASSWORD",
        value_name = "PASSWORD",
        hide_env_values = true,
        requires = "user"
    )]
    password: Option<String>,
    /// Uses TLS with the authorities of the system, even if no other setting asks for TLS.
    #[arg(skip)]
    requires_tls: bool,
}

impl Args for Connect {
    fn augment_args(command: Command) -> Command {
        Flags::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Flags::augment_args_for_update(command)
    }
}

impl FromArgMatches for Connect {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Flags::from_arg_matches(matches)?;
        etcdctl::complete(&mut flags, matches, |name| std::env::var_os(name))?;
        Ok(Self(flags))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|updated| *self = updated)
    }
}

impl Connect {
    /// Returns a client. Asks for the password if necessary.
    pub(super) fn client(&self) -> Result<Client, Failure> {
        let timeouts = Timeouts { dial: self.0.dial_timeout, command: self.0.command_timeout };
        let client = Client::new(self.0.endpoints.clone(), self.0.access.options(timeouts)?);
        Ok(client.with_tls_advice(|mismatch| match mismatch {
            TlsMismatch::Missing => {
                "the endpoint uses TLS; pass --cacert, or the --secret-file of an embedded group"
            }
            TlsMismatch::Handshake => "check --cacert, or the --secret-file of an embedded group",
        }))
    }

    /// Returns a client for the same endpoints as an embedded group, which has no users.
    pub(super) fn group(&self) -> Result<Group, Failure> {
        let access = Access { user: None, ..self.0.access.clone() };
        Self(Flags { access, ..self.0.clone() }).client().map(Group)
    }

    /// Returns one client of an embedded group for each endpoint.
    pub(super) fn nodes(&self) -> Result<Vec<Group>, Failure> {
        let only = |url: &ClientUrl| {
            Self(Flags { endpoints: vec![url.clone()], ..self.0.clone() }).group()
        };
        self.0.endpoints.iter().map(only).collect()
    }

    /// Returns the flags with which another command in a shell reaches `endpoints` with the same
    /// credentials. The password is left out, so that command asks for it.
    pub(super) fn flags_for(&self, endpoints: &[String]) -> String {
        let Access {
            cacert,
            cert,
            key_file,
            insecure_skip_tls_verify,
            secret_file,
            user,
            password,
            requires_tls: _,
        } = &self.0.access;
        let mut flags = vec![format!("--endpoints={}", endpoints.join(","))];
        for (flag, file) in [("cacert", cacert), ("cert", cert), ("key", key_file)] {
            flags.extend(file.as_ref().map(|file| format!("--{flag}={}", file.display())));
        }
        flags.extend(secret_file.as_ref().map(|file| format!("--secret-file={}", file.path)));
        flags.extend(insecure_skip_tls_verify.then(|| "--insecure-skip-tls-verify".to_owned()));
        flags.extend(user.as_deref().map(|user| match (password, user.split_once(':')) {
            (None, Some((name, _))) => format!("--user={name}"),
            _ => format!("--user={user}"),
        }));
        flags.iter().map(|flag| quote_flag(flag)).collect::<Vec<_>>().join(" ")
    }
}

impl Access {
    /// Returns the settings of a client. Asks for the password if necessary.
    ///
    /// # Errors
    /// Fails if a certificate cannot be used, or if no password can be read.
    pub fn options(&self, timeouts: Timeouts) -> Result<Options, Failure> {
        let server_name = self.secret_file.as_ref().map(|_| Secret::SERVER_NAME.to_owned());
        Ok(Options { timeouts, tls: self.tls()?, server_name, user: self.user()? })
    }

    fn tls(&self) -> Result<Option<Connector>, Failure> {
        let tls = match &self.secret_file {
            Some(file) => {
                let tls = file.secret.operator_tls().map_err(Failure::usage)?;
                Some(ClientTls {
                    servers: tls.authority,
                    identity: Some(tls.identity),
                    protocol: tls.protocol,
                })
            }
            None => self.certificates()?,
        };
        tls.map(Connector::new).transpose().map_err(Failure::usage)
    }

    fn certificates(&self) -> Result<Option<ClientTls>, Failure> {
        let identity = self.cert.clone().zip(self.key_file.clone());
        let identity = identity
            .map(|(cert, key)| Identity { certificate: Pem::file(cert), key: Pem::file(key) });
        let servers = match &self.cacert {
            _ if self.insecure_skip_tls_verify => None,
            Some(file) => Some(Authority { certificates: Pem::file(file), revocations: None }),
            None if identity.is_none() && !self.requires_tls => return Ok(None),
            None => Some(Authority::system().map_err(Failure::usage)?),
        };
        Ok(Some(ClientTls { servers, identity, protocol: Protocol::default() }))
    }

    fn user(&self) -> Result<Option<User>, Failure> {
        let Some(user) = &self.user else { return Ok(None) };
        let (name, password) = match (&self.password, user.split_once(':')) {
            (Some(password), _) => (user.as_str(), password.clone()),
            (None, Some((name, password))) => (name, password.to_owned()),
            (None, None) => {
                let password = piped_password().and_then(|piped| match piped {
                    Some(password) if !password.is_empty() => Ok(password),
                    // Standard input may have been the value to write.
                    Some(_) | None => rpassword::prompt_password(format!("Password of {user}: ")),
                });
                let password = password.map_err(|error| {
                    Failure::usage(format!("cannot read the password: {error}; pass --password"))
                })?;
                (user.as_str(), password)
            }
        };
        Ok(Some(User::new(name, password)))
    }
}

/// Reads a password from the next line of standard input. Returns `None` if that is a terminal.
pub(super) fn piped_password() -> io::Result<Option<String>> {
    if stdin().is_terminal() {
        return Ok(None);
    }
    let mut line = String::new();
    // Reads single bytes, because the rest of the input belongs to the program of `elect` or
    // `lock`.
    let input = File::from(stdin().as_fd().try_clone_to_owned()?);
    BufReader::with_capacity(1, input).read_line(&mut line)?;
    Ok(Some(line.trim_end_matches(['\r', '\n']).to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(args: &[&str]) -> Result<Flags, clap::Error> {
        let command = Flags::augment_args(Command::new("get").no_binary_name(true));
        Flags::from_arg_matches(&command.try_get_matches_from(args)?)
    }

    #[test]
    fn clients_wait_for_the_answer_of_a_node_without_a_leader() {
        // The server answers after 5 s and two election timeouts.
        assert!(parse(&[]).expect("valid defaults").command_timeout > Duration::from_secs(7));
    }

    #[test]
    fn a_password_follows_the_name_or_has_its_own_flag() {
        for (args, expected) in [
            (&["--user=root:a:b"][..], Some(User::new("root", "a:b"))),
            (&["--user=root", "--password=c"], Some(User::new("root", "c"))),
            (&["--user=ro:ot", "--password=c"], Some(User::new("ro:ot", "c"))),
            (&[], None),
        ] {
            let user = parse(args).expect("valid flags").access.user().expect("a password");
            assert!(user == expected, "{args:?}: {user:?}");
        }
        assert!(parse(&["--password=c"]).is_err());
        assert!(parse(&["--cert=c"]).is_err());
    }
}
