//! Comma-separated lists, which may also be arrays in TOML files.

use std::convert::Infallible;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::{HttpUrl, UrlError};

/// A list of URLs: `http://a:1,http://b:2`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Text", into = "String")]
#[serde(bound(serialize = "U: Clone + fmt::Display"))]
#[serde(bound(deserialize = "U: FromStr<Err = UrlError>"))]
pub struct UrlList<U = HttpUrl>(pub Vec<U>);

/// A list of members with their peer URLs: `n1=http://a:1,n2=http://b:2`. A member with several
/// peer URLs has one item for each.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Text", into = "String")]
pub struct MemberList(pub Vec<(String, HttpUrl)>);

/// A list of strings: `stderr,/var/log/kontiki.log`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Text", into = "String")]
pub struct WordList(pub Vec<String>);

/// An invalid list of members.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MemberListError {
    /// An item has no name.
    #[error("invalid member {0:?}; write each member as NAME=http://HOST:PORT")]
    Form(String),
    /// An item has an invalid URL.
    #[error("{name}={error}")]
    Url {
        /// The name of the member.
        name: String,
        /// The cause.
        error: UrlError,
    },
}

impl MemberList {
    /// Returns a cluster with a single member.
    pub(super) fn single(name: &str, peer_urls: &[HttpUrl]) -> Self {
        Self(peer_urls.iter().map(|url| (name.to_owned(), url.clone())).collect())
    }
}

impl<U: FromStr<Err = UrlError>> FromStr for UrlList<U> {
    type Err = UrlError;

    fn from_str(text: &str) -> Result<Self, UrlError> {
        items(text).map(str::parse).collect::<Result<_, _>>().map(Self)
    }
}

impl FromStr for WordList {
    type Err = Infallible;

    fn from_str(text: &str) -> Result<Self, Infallible> {
        Ok(Self(items(text).map(str::to_owned).collect()))
    }
}

impl FromStr for MemberList {
    type Err = MemberListError;

    fn from_str(text: &str) -> Result<Self, MemberListError> {
        let member = |item: &str| match item.split_once('=') {
            Some((name, url)) if !name.is_empty() => match url.parse() {
                Ok(url) => Ok((name.to_owned(), url)),
                Err(error) => Err(MemberListError::Url { name: name.to_owned(), error }),
            },
            _ => Err(MemberListError::Form(item.to_owned())),
        };
        items(text).map(member).collect::<Result<_, _>>().map(Self)
    }
}

/// Splits a list. An empty list has no items, but an empty item is kept, so that parsing rejects
/// it.
fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(move |_| !text.trim().is_empty())
}

impl<U: fmt::Display> fmt::Display for UrlList<U> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let urls: Vec<String> = self.0.iter().map(U::to_string).collect();
        f.write_str(&urls.join(","))
    }
}

impl fmt::Display for MemberList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let members: Vec<String> =
            self.0.iter().map(|(name, url)| format!("{name}={url}")).collect();
        f.write_str(&members.join(","))
    }
}

impl fmt::Display for WordList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join(","))
    }
}

/// A string or an array of strings.
#[derive(Deserialize)]
#[serde(untagged, expecting = "expected a string or an array of strings")]
enum Text {
    One(String),
    Many(Vec<String>),
}

impl Text {
    fn parse<T: FromStr>(self) -> Result<T, T::Err> {
        match self {
            Self::One(text) => text.parse(),
            Self::Many(texts) => texts.join(",").parse(),
        }
    }
}

impl<U: FromStr<Err = UrlError>> TryFrom<Text> for UrlList<U> {
    type Error = UrlError;

    fn try_from(text: Text) -> Result<Self, UrlError> {
        text.parse()
    }
}

impl From<Text> for WordList {
    fn from(text: Text) -> Self {
        let Ok(list) = text.parse();
        list
    }
}

impl TryFrom<Text> for MemberList {
    type Error = MemberListError;

    fn try_from(text: Text) -> Result<Self, MemberListError> {
        text.parse()
    }
}

impl<U: fmt::Display> From<UrlList<U>> for String {
    fn from(list: UrlList<U>) -> Self {
        list.to_string()
    }
}

impl From<WordList> for String {
    fn from(list: WordList) -> Self {
        list.to_string()
    }
}

impl From<MemberList> for String {
    fn from(list: MemberList) -> Self {
        list.to_string()
    }
}
