//! The client library: [`Caller`] calls a cluster from a process that is not a member of it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use kontiki_core::GroupId;
use kontiki_driver::App;
use kontiki_driver::threshold::Threshold;
use kontiki_grpc::internal::calls::CallerTransport;
use kontiki_grpc::{Config, PeerTls};
use kontiki_platform::Platform;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::origin::{Origin, POLL_PAUSE};
use super::{Remote, RemoteMachine};
use crate::app::identity::AppId;
use crate::engine::link::FOREVER;
use crate::error::{Retry, error_from};
use crate::handle::sessions::Home;
use crate::host::replicas::machine::HostedMachine;

/// The most groups whose sessions a caller keeps.
const GROUPS_MAX: Threshold = Threshold { usual: 100_000, shrunk: 2 };

/// The longest election timeout.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// Calls nodes or hosts from a process that has neither a log nor a vote. The nodes must
/// [serve callers](crate::Builder::serve_callers). Clones are cheap, and share the connections.
///
/// ```no_run
/// # async fn example<Shard: kontiki::App<Command = u64>>() -> Result<(), kontiki::Error> {
/// let caller = kontiki::Caller::connect(["10.0.0.1:7000", "10.0.0.2:7000"]).await?;
/// caller.remote::<Shard>(kontiki::GroupId(7)).execute(42).await?;
/// # Ok(())
/// # }
/// ```
///
/// The caller learns the other members, keeps a connection to each, and follows their changes. It stays
/// with the cluster that has answered first, so connect again after a restore.
#[doc(alias("client", "SDK"))]
#[derive(Clone)]
pub struct Caller {
    origin: Arc<Origin>,
    groups: Arc<Mutex<BTreeMap<GroupId, Remote<()>>>>,
}

/// The settings of a [`Caller`].
#[derive(Clone, Debug)]
#[must_use]
pub struct CallerBuilder {
    addresses: Vec<String>,
    tls: Result<Option<PeerTls>, String>,
    call_timeout: Option<Duration>,
    election_timeout: Duration,
}

/// The reason why a [`Caller`] has no connection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// An address, a timeout or a certificate is invalid.
    #[error("cannot connect: {0}")]
    Settings(String),
    /// A node has refused the caller, and no other one answers.
    #[error("cannot connect to {0}")]
    Refused(String),
    /// No node has answered within the call timeout. The text has the failure at each address.
    #[error(
        "no node answers ({0}); check the addresses, and the secret or the certificates, and retry"
    )]
    Unreachable(String),
}

error_from!(ConnectError);

impl ConnectError {
    /// Returns whether a retry is useful. It is always safe.
    pub fn retry(&self) -> Retry {
        match self {
            Self::Unreachable(_) => Retry::Later,
            Self::Settings(_) | Self::Refused(_) => Retry::Never,
        }
    }
}

impl Caller {
    /// Connects with the default settings to the peer addresses, `host:port`, of some members.
    ///
    /// # Errors
    /// See [`ConnectError`].
    pub async fn connect(
        addresses: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<Self, ConnectError> {
        Self::builder(addresses).connect().await
    }

    /// Returns the settings of a caller of these addresses.
    pub fn builder(addresses: impl IntoIterator<Item = impl Into<String>>) -> CallerBuilder {
        CallerBuilder {
            addresses: addresses.into_iter().map(Into::into).collect(),
            tls: Ok(None),
            call_timeout: None,
            election_timeout: Duration::from_secs(1),
        }
    }

    /// Returns the group of single [nodes](crate::Node), or the root of hosts.
    pub fn root<A: App>(&self) -> Remote<A> {
        self.remote(GroupId::ROOT)
    }

    /// Returns a group of hosts. The caller remembers its session and its leader, so this call is cheap.
    /// For serde, `A` must have the same name as the `App` of the group.
    pub fn remote<A: App>(&self, group: GroupId) -> Remote<A> {
        self.remote_of(group, AppId::of::<A>())
    }

    /// Returns a group of hosts that runs a [`HostedMachine`] with the same name.
    pub fn remote_machine<M: HostedMachine>(&self, group: GroupId) -> RemoteMachine {
        RemoteMachine(self.remote_of(group, AppId::of_machine::<M>(M::VERSION)))
    }

    fn remote_of<A>(&self, group: GroupId, app: AppId) -> Remote<A> {
        let mut groups = self.groups.lock();
        if let Some(known) = groups.get(&group).filter(|known| known.caller.app.is_named_like(app))
        {
            return known.for_app();
        }
        if groups.len() == GROUPS_MAX.get() {
            groups.pop_first();
        }
        let remote = Remote::new(Arc::clone(&self.origin), group, app, []);
        groups.insert(group, remote.for_app());
        remote
    }
}

impl CallerBuilder {
    /// Sets the nodes' authority, and a certificate of `kontiki cert caller`.
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: PeerTls) -> Self {
        self.tls = Ok(Some(tls));
        self
    }

    /// Sets the secret [for callers](crate::Secret::for_callers). The secret of the members works too, but
    /// grants its holder far more.
    #[cfg(feature = "tls")]
    pub fn secret(mut self, secret: &kontiki_grpc::Secret) -> Self {
        self.tls = secret.caller_tls().map(Some).map_err(|error| error.to_string());
        self
    }

    /// Sets the longest time that connecting or a call may take. By default seven
    /// [election timeouts](Self::election_timeout), and at least 7 s.
    pub fn call_timeout(mut self, timeout: Duration) -> Self {
        self.call_timeout = Some(timeout);
        self
    }

    /// Sets the [election timeout](crate::Builder::election_timeout) that the nodes use. The caller
    /// closes a connection that is silent for this long. 1 s by default.
    pub fn election_timeout(mut self, timeout: Duration) -> Self {
        self.election_timeout = timeout.min(TIMEOUT_MAX);
        self
    }

    /// Waits until one node has answered.
    ///
    /// # Errors
    /// See [`ConnectError`].
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub async fn connect(self) -> Result<Caller, ConnectError> {
        let Self { addresses, tls, call_timeout, election_timeout } = self;
        let call_timeout = call_timeout
            .unwrap_or(crate::engine::config::Config::default_call_timeout(election_timeout))
            .min(FOREVER);
        if addresses.is_empty() || call_timeout.is_zero() || election_timeout.is_zero() {
            return Err(ConnectError::Settings(
                "a caller needs at least one address, and timeouts above zero".into(),
            ));
        }
        let tls = tls.map_err(ConnectError::Settings)?;
        let config = Config { tls, ..Config::for_timing(election_timeout / 10, election_timeout) };
        let transport = CallerTransport::start(&addresses.join(","), config);
        let transport = transport.map_err(|error| ConnectError::Settings(error.to_string()))?;
        let runtime = tokio::runtime::Handle::current();
        let home = Home { runtime, platform: Platform::current(), call_timeout };
        let deadline = home.deadline();
        while transport.members().members().is_empty() {
            if let Some(reason) = transport.refusal() {
                return Err(ConnectError::Refused(reason));
            }
            if Instant::now() >= deadline {
                return Err(ConnectError::Unreachable(transport.obstacles().join("; ")));
            }
            sleep(POLL_PAUSE).await;
        }
        let origin = Origin::outside(transport, home, election_timeout);
        Ok(Caller { origin, groups: Arc::default() })
    }
}

impl fmt::Debug for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Caller").field(&self.origin.members()).finish()
    }
}
