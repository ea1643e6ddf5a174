//! TLS and mutual TLS for servers and clients, from certificate files that are reloaded when they
//! change.
//!
//! [`ServerTls`] and [`ClientTls`] are plain settings. [`Acceptor`] and [`Connector`] load the files
//! and check them, so that a wrong path or a key that does not match its certificate is reported at
//! startup. Each handshake uses the current files. If new files are invalid, the last valid ones
//! stay in use, a warning is logged, and loading is retried each second.
//!
//! Certificate chains are verified by the rules of Go's `crypto/x509`, as in etcd. The validity
//! period, key usages and constraints of a trusted certificate are therefore checked too, and only
//! a CA certificate may sign other certificates.
//!
//! Keys may be RSA, Ed25519, or ECDSA with P-256 or P-384. The feature `all-curves` adds P-521, and
//! ECDSA with SHA-512. One self-signed certificate may serve as authority, server and client.
//!
//! ```no_run
//! use kontiki_tls::{Acceptor, Authority, Identity, Pem, ServerTls};
//!
//! # async fn serve(stream: tokio::net::TcpStream) -> Result<(), Box<dyn std::error::Error>> {
//! let acceptor = Acceptor::new(ServerTls {
//!     identity: Identity { certificate: Pem::file("node.crt"), key: Pem::file("node.key") },
//!     clients: Some(Authority { certificates: Pem::file("ca.crt"), revocations: None }),
//!     protocol: Default::default(),
//! })?;
//! let stream = acceptor.accept(stream).await?;
//! # Ok(())
//! # }
//! ```

mod algorithms;
mod blocks;
mod certificate;
mod client;
#[cfg(feature = "all-curves")]
mod curves;
mod epoch;
mod error;
mod expiry;
mod form;
mod own;
mod pem;
mod protocol;
mod reload;
mod revocation;
mod revoked;
mod rules;
mod server;
mod trusted;
mod verifier;

pub use blocks::normalize_pem;
pub use certificate::PeerCertificate;
pub use client::{ClientTls, Connector};
pub use error::TlsError;
pub use expiry::{Expiry, ExpiryKind, warn_before_expiry};
pub use pem::{Authority, Identity, Pem};
pub use protocol::{Protocol, ProtocolError, Suite, Version};
pub use revocation::RevocationCheck;
pub use rustls;
pub use server::{Acceptor, ServerTls};
pub use tokio_rustls;
