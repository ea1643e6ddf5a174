//! The builder's settings for a node's connections: the address that it advertises, the addresses
//! on which it listens, and mutual TLS by certificates or by a shared secret.
//!
//! Connections are plaintext by default. With TLS, an address that the settings give with `http://`
//! stays plaintext, so that a running group can migrate. The admin service needs TLS unless it is
//! opened explicitly, and callers that are not members are refused unless they are enabled.

#[cfg(feature = "tls")]
use kontiki_grpc::PeerTls;
use kontiki_grpc::{CallerLimits, PeerPort};

use super::Builder;

/// Addresses and certificates.
impl Builder {
    /// Sets the address at which the other members reach this node now. By default, that is its entry in
    /// [`members`](Self::members), so only a node that [joins](Self::join) needs this call.
    /// Pass `0.0.0.0` to [`listen`](Self::listen) instead.
    ///
    /// If the group knows the node at another address that no longer leads to it, the node has moved.
    /// It tells the others, and corrects the membership once one of them has reached it.
    #[doc(alias = "advertise")]
    #[must_use]
    pub fn address(mut self, address: impl Into<String>) -> Self {
        self.settings.address = Some(address.into());
        self
    }

    /// Serves the other members through your own tonic server, to which you add a clone of `port`. The
    /// node then binds only the addresses in [`listen`](Self::listen). Its address among the members is
    /// that of your server, which should run before the node starts.
    #[must_use]
    pub fn mount(mut self, port: &PeerPort) -> Self {
        self.settings.port = Some(port.clone());
        self
    }

    /// Adds an address to listen on. By default the node listens on its address among the members.
    #[doc(alias = "bind")]
    #[must_use]
    pub fn listen(mut self, address: impl Into<String>) -> Self {
        self.settings.listen.push(address.into());
        self
    }

    /// Encrypts all connections, and accepts only the nodes, callers and operators that have this secret, or
    /// one that was [derived](crate::Secret) from it. Give all members the same one. It replaces
    /// [`tls`](Self::tls), and is introduced into a running group in the same way.
    ///
    /// Every holder of the members' secret can speak for any member. An address that begins with `http://`
    /// in this node's settings stays unprotected, so that the secret can be introduced.
    ///
    /// ```no_run
    /// # async fn example(app: impl kontiki::App) -> Result<(), kontiki::Error> {
    /// use kontiki::{Node, Secret};
    ///
    /// // openssl rand -hex 32 > secret
    /// let secret = Secret::new(std::fs::read_to_string("secret")?)?;
    /// let node = Node::builder(1)
    ///     .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
    ///     .secret(&secret)
    ///     .start(app)
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias("pre-shared key", "PSK"))]
    #[must_use]
    #[cfg(feature = "tls")]
    pub fn secret(mut self, secret: &kontiki_grpc::Secret) -> Self {
        let tls = secret.member_tls();
        self.settings.wrong_secret = tls.as_ref().err().map(ToString::to_string);
        self.settings.tls = tls.ok();
        self
    }

    /// Encrypts the connections to other nodes, and accepts only nodes with a certificate of the
    /// given authority. The certificate names the node by its id, or by the host in its address.
    /// Files are read again when they change.
    ///
    /// ```no_run
    /// # async fn example(app: impl kontiki::App) -> Result<(), kontiki::StartError> {
    /// use kontiki::{Node, PeerTls};
    ///
    /// // kontiki cert ca
    /// // kontiki cert node --id=1 node1=https://10.0.0.1:7000
    /// let node = Node::builder(1)
    ///     .members([(1, "10.0.0.1:7000"), (2, "10.0.0.2:7000"), (3, "10.0.0.3:7000")])
    ///     .tls(PeerTls::files("ca.crt", "node1.crt", "node1.key"))
    ///     .start(app)
    ///     .await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// To introduce certificates without an interruption, first restart every node with `tls` while
    /// all addresses begin with `http://`, which stays unencrypted. Then restart every node
    /// without that prefix. [`Status::plaintext`](crate::status::Status::plaintext) shows what is left.
    #[doc(alias = "mTLS")]
    #[must_use]
    #[cfg(feature = "tls")]
    pub fn tls(mut self, tls: PeerTls) -> Self {
        self.settings.tls = Some(tls);
        self
    }

    /// Lets `kontiki status`, `member` and `snapshot` reach this node at a peer address without
    /// [TLS](Self::tls). Anyone who can connect to it may then change the members and read the
    /// state. With TLS, these commands always work, and need a certificate of the authority.
    #[must_use]
    pub fn admin_without_tls(mut self) -> Self {
        self.settings.has_open_admin = true;
        self
    }

    /// Declares that only your own processes can reach the peer addresses, as behind a firewall or in a
    /// service mesh. A node with [`auto_join`](Self::auto_join) or [`serve_callers`](Self::serve_callers)
    /// then starts without a [`secret`](Self::secret) or [TLS](Self::tls). Anyone who can connect may read
    /// and change its state.
    ///
    /// A node that listens only on loopback does not need this call.
    #[doc(alias = "insecure")]
    #[must_use]
    pub fn trusted_network(mut self) -> Self {
        self.settings.trusts_network = true;
        self
    }

    /// Lets processes that are no members [call](crate::Caller) this node or host at its peer address.
    /// Off by default. Set it on all members.
    ///
    /// With [TLS](Self::tls), a caller needs a certificate of `kontiki cert caller`, which allows
    /// nothing else. With a [`secret`](Self::secret), it needs the one for callers.
    /// Without either, a start beyond loopback fails, unless the [network is trusted](Self::trusted_network).
    /// At an `http://` address, anyone who can connect may execute commands and queries.
    ///
    /// Under load, a batch of commands then waits up to 2 ms for the callers that were just answered.
    #[doc(alias = "clients")]
    #[must_use]
    pub fn serve_callers(mut self, limits: CallerLimits) -> Self {
        self.settings.caller_limits = Some(limits);
        self.remote_callers()
    }
}
