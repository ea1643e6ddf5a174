//! The value of `--peer-urls`.

use std::fmt;
use std::str::FromStr;

use kontiki_client::ClientUrl;

use crate::cli::embedded::of_store;
use crate::cli::ids::node_id;
use crate::cli::{Connect, Failure, block_on};
use crate::config::{UrlError, UrlList};

/// The peer addresses of a member. The store needs URLs; an embedded group also takes `host:port`.
#[derive(Clone)]
pub(super) enum PeerAddresses {
    Urls(UrlList),
    /// The addresses, and the reason why they are not URLs.
    Plain(UrlList<ClientUrl>, String),
}

impl PeerAddresses {
    /// Returns the URLs to send to a store, or `None` if the endpoints are an embedded group. `name`
    /// is that of a new member.
    pub(super) fn for_store(
        &self,
        name: Option<&str>,
        connect: &Connect,
    ) -> Result<Option<&UrlList>, Failure> {
        let reason = match self {
            Self::Urls(urls) => return Ok(Some(urls)),
            Self::Plain(_, reason) => reason,
        };
        if let Some(name) = name.filter(|name| node_id(name).is_err()) {
            return Err(Failure::usage(format!(
                "{reason}. For an embedded group, pass the id of the new member instead of {name:?}"
            )));
        }
        match of_store(block_on(connect.client()?.status())?)? {
            Some(_) => Err(Failure::usage(reason)),
            None => Ok(None),
        }
    }
}

impl FromStr for PeerAddresses {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        match text.parse() {
            Ok(urls) => Ok(Self::Urls(urls)),
            Err(error) if text.contains("://") => Err(error),
            Err(error) => match text.parse() {
                Ok(plain) => Ok(Self::Plain(plain, error.to_string())),
                Err(_) => Err(error),
            },
        }
    }
}

impl fmt::Display for PeerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Urls(urls) => urls.fmt(f),
            Self::Plain(addresses, _) => addresses.fmt(f),
        }
    }
}
