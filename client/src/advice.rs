//! Advice for failed connections, by the text of the innermost error.
//!
//! HTTP/2 libraries keep only the text of an error, so its type is lost when it arrives here.

/// The parts of error messages, with what they mean. A server that reports one of the first group
/// has not accepted the connection.
const REFUSED: [(&str, &str); 10] = [
    (
        "alert: CertificateRequired",
        "the server requires a client certificate; pass one and its key",
    ),
    ("alert: CertificateExpired", "the client's certificate has expired; renew it"),
    ("alert: CertificateRevoked", "the client's certificate is revoked; get a new one"),
    ("alert: UnknownCA", "the server does not trust the authority of the client's certificate"),
    ("alert: BadCertificate", "the server requires another client certificate"),
    ("alert: CertificateUnknown", "the server requires another client certificate"),
    ("alert: AccessDenied", "the server does not allow the client's certificate"),
    ("certificate not allowed", "the server does not allow the client's certificate"),
    ("alert: ProtocolVersion", "the server does not accept this TLS version"),
    ("use https://, not http", "the server requires TLS; write https:// instead of http://"),
];
const OTHERS: [(&str, &str); 5] = [
    (
        "UnknownIssuer",
        "the server's certificate is from an unknown authority; trust that authority",
    ),
    ("certificate expired", "the server's certificate has expired; renew it"),
    ("corrupt message", "the server does not use TLS; begin its address with http://"),
    // etcd closes a connection without TLS and does not say why.
    ("broken pipe", "the server closed the connection; if it requires TLS, write https://"),
    ("tls handshake eof", "the server closed the connection; if it has no TLS, write http://"),
];

/// Adds advice to the text of an error.
pub(crate) fn with_advice(text: String) -> String {
    match REFUSED.iter().chain(&OTHERS).find(|(part, _)| text.contains(part)) {
        Some((_, advice)) => format!("{advice} ({text})"),
        None => text,
    }
}

/// Returns whether the server has refused the connection, and therefore executed no request.
pub(crate) fn is_refused(text: &str) -> bool {
    REFUSED.iter().any(|(part, _)| text.contains(part))
}
