//! The settings of a client.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use kontiki_tls::Connector;
use tonic::transport::Channel;

use crate::dial::{Dialer, Stream};
use crate::url::ClientUrl;

/// Time limits of a client.
#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// Limit for establishing a connection.
    pub dial: Duration,
    /// Limit for a whole call, including failover to other endpoints.
    pub command: Duration,
}

impl Default for Timeouts {
    /// Returns two seconds for connections and five seconds for calls.
    fn default() -> Self {
        Self { dial: Duration::from_secs(2), command: Duration::from_secs(5) }
    }
}

/// The settings of a client. [`Timeouts`] alone are settings too.
///
/// ```no_run
/// use kontiki_client::tls::{Authority, ClientTls, Connector, Pem};
/// use kontiki_client::{Client, Options, User};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let authority = Authority { certificates: Pem::file("ca.crt"), revocations: None };
/// let tls = ClientTls { servers: Some(authority), identity: None, protocol: Default::default() };
/// let user = User::new("alice", "secret");
/// let tls = Some(Connector::new(tls)?);
/// let options = Options { tls, user: Some(user), ..Options::default() };
/// let client = Client::new(vec!["https://node1:2379".parse()?], options);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The time limits.
    pub timeouts: Timeouts,
    /// The TLS settings. They also apply to endpoints without a scheme. `None`: such endpoints do
    /// not use TLS, and the certificates of `https://` endpoints must be signed by an authority
    /// that the operating system trusts.
    pub tls: Option<Connector>,
    /// The name that the certificates of the servers must have. `None`: the host of the endpoint,
    /// or the file name of a Unix socket.
    pub server_name: Option<String>,
    /// The user as which the client logs in. `None`: it does not log in.
    pub user: Option<User>,
}

impl Options {
    /// Opens a gRPC connection to one endpoint, without a login. Most programs use a
    /// [`Client`](crate::Client) instead.
    ///
    /// # Errors
    /// Fails with a description if the endpoint does not accept the connection.
    pub async fn connect(&self, endpoint: &ClientUrl) -> Result<Channel, String> {
        let dialer = Arc::new(Dialer::new(self));
        dialer.connect(endpoint, &[], self.timeouts.dial, &Arc::default()).await
    }

    /// Opens a connection to one endpoint, for programs with their own HTTP library.
    ///
    /// # Errors
    /// Fails if the endpoint does not accept the connection.
    pub async fn open(&self, endpoint: &ClientUrl) -> io::Result<Box<dyn Stream>> {
        let dialer = Dialer::new(self);
        dialer.open(&dialer.url(endpoint), Vec::new()).await
    }
}

impl From<Timeouts> for Options {
    fn from(timeouts: Timeouts) -> Self {
        Self { timeouts, ..Self::default() }
    }
}

/// The name and the password of a user.
#[derive(Clone, PartialEq, Eq)]
pub struct User {
    pub(crate) name: String,
    pub(crate) password: String,
}

impl User {
    /// Creates a user.
    pub fn new(name: impl Into<String>, password: impl Into<String>) -> Self {
        Self { name: name.into(), password: password.into() }
    }
}

/// The password is not printed.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}
