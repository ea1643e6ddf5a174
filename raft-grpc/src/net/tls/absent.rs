//! A stub for `tls.rs` in builds without the feature `tls`, so that the rest of the transport needs
//! no conditional compilation.
//!
//! `PeerTls` is then an enum without variants. No value of it can exist, so the compiler proves
//! that none of these methods ever runs, and every connection is plaintext.

use std::io;

use kontiki_core::NodeId;
use kontiki_platform::Socket;

use super::Expected;
use super::stream::Stream;
use crate::config::PeerTls;
use crate::protocol::refusal::HandshakeError;

pub(crate) type Tls = PeerTls;
pub(crate) type PeerCertificate = PeerTls;
pub(crate) type ReadCertificates = PeerTls;

impl PeerTls {
    pub(crate) fn load(&self) -> io::Result<Self> {
        match *self {}
    }

    pub(crate) async fn accept(&self, _: impl Socket) -> io::Result<(Stream, Option<Self>)> {
        match *self {}
    }

    pub(crate) async fn connect(&self, _: Expected, _: &str, _: impl Socket) -> io::Result<Stream> {
        match *self {}
    }

    pub(crate) fn verify_caller(&self, _: Self, _: &tonic::Request<()>) -> Result<Self, String> {
        match *self {}
    }

    pub(crate) fn is_of_caller(&self) -> bool {
        match *self {}
    }

    pub(crate) fn is_of_operator(&self) -> bool {
        match *self {}
    }

    pub(crate) fn has_authority(&self) -> bool {
        match *self {}
    }

    pub(crate) fn check_node(&self, _: NodeId, _: NodeId) -> Result<(), HandshakeError> {
        match *self {}
    }

    pub(crate) fn names_member(certificate: &PeerCertificate) -> bool {
        match *certificate {}
    }

    pub(crate) fn must_name_host(&self, _: &Self) -> bool {
        match *self {}
    }

    pub(crate) fn check_host(&self, _: &str) -> io::Result<()> {
        match *self {}
    }

    pub(crate) fn common_name(&self) -> Option<String> {
        match *self {}
    }
}
