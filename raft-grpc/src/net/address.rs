//! Parses peer addresses: `host:port` with an optional scheme, or several of these, separated by
//! commas.
//!
//! An address without a scheme is `https` if this node has certificates, and `http` otherwise. The
//! parser refuses `https` without certificates, any other scheme, and a missing host or port. One
//! invalid address makes the whole list invalid.

use core::net::IpAddr;

use http::Uri;

/// Parses one or more addresses, separated by commas, and keeps their order. Without a scheme, an
/// address is `https` if this node has certificates.
pub(crate) fn parse_all(addresses: &str, has_tls: bool) -> Result<Vec<Uri>, String> {
    addresses.split(',').map(|address| parse(address.trim(), has_tls)).collect()
}

/// Returns whether a node with or without certificates can connect to these addresses.
pub fn is_address(addresses: &str, has_tls: bool) -> bool {
    parse_all(addresses, has_tls).is_ok()
}

/// Returns whether each of these addresses is `0.0.0.0` or `[::]`, which every machine takes for itself.
pub fn is_wildcard(addresses: &str) -> bool {
    let is_unspecified =
        |address: &Uri| host(address).parse().is_ok_and(|ip: IpAddr| ip.is_unspecified());
    parse_all(addresses, true).is_ok_and(|all| all.iter().all(is_unspecified))
}

/// Formats addresses in the form that [`parse_all`] accepts.
pub(crate) fn list(addresses: &[Uri]) -> String {
    let all: Vec<_> = addresses.iter().map(Uri::to_string).collect();
    all.join(",")
}

/// Returns the host of an address, without the brackets of an IPv6 address.
pub(crate) fn host(address: &Uri) -> &str {
    address.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Parses one address. The error describes the problem.
fn parse(address: &str, has_tls: bool) -> Result<Uri, String> {
    let (scheme, authority) = match address.split_once("://") {
        Some((scheme, rest)) => (scheme, rest.trim_end_matches('/')),
        None if has_tls => ("https", address),
        None => ("http", address),
    };
    match (scheme, has_tls) {
        ("http", _) | ("https", true) => {}
        ("https", false) => return Err("https requires certificates".to_owned()),
        _ => return Err(format!("the scheme {scheme:?} is neither http nor https")),
    }
    let uri = Uri::builder().scheme(scheme).authority(authority).path_and_query("/").build();
    let uri = uri.map_err(|error| error.to_string())?;
    match uri.port_u16() {
        Some(1..) if uri.host().is_some_and(|host| !host.is_empty()) => Ok(uri),
        Some(1..) => Err("the host is missing".to_owned()),
        Some(0) | None => Err("the port is missing".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_addresses_with_and_without_a_scheme() {
        for address in ["10.0.0.1:2380", "http://10.0.0.1:2380", "http://10.0.0.1:2380/"] {
            assert_eq!(parse(address, false), Ok(Uri::from_static("http://10.0.0.1:2380/")));
        }
        assert_eq!(parse("http://a:1", true), Ok(Uri::from_static("http://a:1/")));
        assert_eq!(parse("[::1]:80", false), Ok(Uri::from_static("http://[::1]:80/")));
        assert_eq!(parse("node:2380", true), Ok(Uri::from_static("https://node:2380/")));
    }

    #[test]
    fn keeps_the_order_of_several_addresses() {
        let two = parse_all("b:2, http://a:1/", false).expect("addresses");
        assert_eq!(list(&two), "http://b:2/,http://a:1/");
        assert_eq!(parse_all(&list(&two), false), Ok(two));
        for bad in ["", "a:1,", ",", "a:1,b"] {
            assert!(parse_all(bad, false).is_err(), "{bad}");
        }
    }

    #[test]
    fn rejects_invalid_addresses_with_a_reason() {
        for (address, encrypted, reason) in [
            ("", false, "empty"),
            ("node", false, "port is missing"),
            ("node:0", false, "port is missing"),
            ("node:99999", false, "port is missing"),
            (":2380", false, "host is missing"),
            ("a b:2380", false, "invalid"),
            ("node:2380/path", false, "invalid"),
            ("https://node:2380", false, "requires certificates"),
            ("unix:///run/x", false, "scheme"),
        ] {
            let error = parse(address, encrypted).expect_err(address);
            assert!(error.contains(reason), "{address}: {error}");
        }
    }
}
