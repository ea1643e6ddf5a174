//! The ways in which a certificate can differ from a sound one.

use super::draft::{BASIC_CONSTRAINTS, Draft, KEY_USAGE, NAMES, der, dns, name, sequence};

/// The last numbers of further extensions under 2.5.29.
const KEY_ID: u8 = 14;
const NAME_CONSTRAINTS: u8 = 30;
const POLICIES: u8 = 32;
const POLICY_MAPPINGS: u8 = 33;
const POLICY_CONSTRAINTS: u8 = 36;
const PURPOSES: u8 = 37;
const UNKNOWN: u8 = 99;

const SERVER_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 1];
const CLIENT_AUTH: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 2];
const CODE_SIGNING: &[u8] = &[43, 6, 1, 5, 5, 7, 3, 3];
const ANY_PURPOSE: &[u8] = &[0x55, 29, PURPOSES, 0];
const ANY_POLICY: &[u8] = &[0x55, 29, POLICIES, 0];
const POLICY: &[u8] = &[42, 3, 4];

const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

pub(super) struct Change {
    pub name: &'static str,
    pub apply: fn(&mut Draft),
}

/// Changes on which we always agree with Go.
pub(super) const EXACT: &[Change] = &[
    change("expired", |it| it.years = [2020, 2021]),
    change("not valid yet", |it| it.years = [2199, 2200]),
    change("valid from 1960", |it| it.years[0] = 1960),
    change("valid from the year 1", |it| it.years[0] = 1),
    change("expired before 1970", |it| it.years = [1955, 1960]),
    change("negative serial", |it| it.serial = 0x80),
    change("no basic constraints", |it| it.remove(BASIC_CONSTRAINTS)),
    change("CA:FALSE", |it| it.set_critical(BASIC_CONSTRAINTS, sequence(&[]))),
    change("digitalSignature", |it| it.set_critical(KEY_USAGE, der(3, &[7, 0x80]))),
    change("keyCertSign", |it| it.set_critical(KEY_USAGE, der(3, &[2, 0x84]))),
    change("empty key usage", |it| it.set(KEY_USAGE, der(3, &[0]))),
    change("invalid key usage", |it| it.set(KEY_USAGE, der(5, &[]))),
    change("serverAuth", |it| purposes(it, &[SERVER_AUTH])),
    change("clientAuth", |it| purposes(it, &[CLIENT_AUTH])),
    change("both purposes", |it| purposes(it, &[SERVER_AUTH, CLIENT_AUTH])),
    change("codeSigning", |it| purposes(it, &[CODE_SIGNING])),
    change("invalid purposes", |it| it.set(PURPOSES, der(5, &[]))),
    change("unknown extension", |it| it.set(UNKNOWN, der(5, &[]))),
    change("unknown critical extension", |it| it.set_critical(UNKNOWN, der(5, &[]))),
    change("key id", |it| it.set(KEY_ID, der(4, &[1]))),
    change("critical key id", |it| it.set_critical(KEY_ID, der(4, &[1]))),
    change("extension twice", |it| {
        it.set(UNKNOWN, der(5, &[]));
        it.extensions.extend(it.extensions.last().cloned());
    }),
    change("permits the domain", |it| constrain(it, PERMITTED, dns("example.org"))),
    change("permits subdomains", |it| constrain(it, PERMITTED, dns(".example.org"))),
    change("permits another domain", |it| constrain(it, PERMITTED, dns("ample.org"))),
    change("excludes the host", |it| constrain(it, EXCLUDED, dns("NODE.example.org"))),
    change("excludes another domain", |it| constrain(it, EXCLUDED, dns("example.com"))),
    change("permits the network", |it| constrain(it, PERMITTED, network(10, [255, 0]))),
    change("permits another network", |it| constrain(it, PERMITTED, network(11, [255, 0]))),
    change("excludes the network", |it| constrain(it, EXCLUDED, network(10, [255, 0]))),
    change("invalid mask", |it| constrain(it, EXCLUDED, network(11, [255, 1]))),
    change("invalid constraint", |it| constrain(it, EXCLUDED, dns("a..b"))),
    change("no constraints", |it| it.set(NAME_CONSTRAINTS, sequence(&[]))),
    change("other host", |it| names(it, dns("node.example.com"))),
    change("wildcard", |it| names(it, dns("*.example.org"))),
    change("invalid host", |it| names(it, dns("node..example.org"))),
    change("host that is not ASCII", |it| names(it, dns("nöde.example.org"))),
    change("IPv6 address", |it| names(it, der(0x87, &[1; 16]))),
    change("invalid address", |it| names(it, der(0x87, &[1; 5]))),
    change("URI", |it| names(it, der(0x86, b"spiffe://example.org/node"))),
    change("URI with an address", |it| names(it, der(0x86, b"https://10.0.0.1:1/"))),
    change("URN", |it| names(it, der(0x86, b"urn:kontiki:node:1"))),
    change("mail address", |it| names(it, der(0x81, b"node@example.org"))),
    change("invalid mail address", |it| names(it, der(0x81, b"node"))),
    change("only a critical directory name", |it| {
        it.set_critical(NAMES, sequence(&[der(0xa4, &name("node"))]));
    }),
    change("policy", |it| it.set(POLICIES, policies())),
    change("requires a policy", |it| it.set(POLICY_CONSTRAINTS, sequence(&[der(0x80, &[0])]))),
];

/// Changes with which we refuse some chains that Go accepts.
pub(super) const STRICTER: &[Change] = &[
    change("version 1", |it| it.is_version_1 = true),
    change("CA:TRUE", |it| it.set_critical(BASIC_CONSTRAINTS, sequence(&[der(1, &[0xff])]))),
    change("pathlen:0", |it| path_length(it, 0)),
    change("pathlen:1", |it| path_length(it, 1)),
    change("any purpose", |it| purposes(it, &[ANY_PURPOSE])),
    change("no purposes", |it| purposes(it, &[])),
    change("permits URIs", |it| constrain(it, PERMITTED, der(0x86, b"example.org"))),
    change("excludes mail", |it| constrain(it, EXCLUDED, der(0x81, b"example.com"))),
    change("permits a directory", |it| constrain(it, PERMITTED, der(0xa4, &name("node")))),
    change("critical policy", |it| it.set_critical(POLICIES, policies())),
    change("names and requires a policy", |it| {
        it.set(POLICIES, policies());
        it.set(POLICY_CONSTRAINTS, sequence(&[der(0x80, &[0])]));
    }),
    change("maps anyPolicy", |it| {
        it.set(POLICIES, policies());
        it.set(POLICY_MAPPINGS, sequence(&[sequence(&[der(6, ANY_POLICY), der(6, POLICY)])]));
    }),
];

pub(super) fn all() -> impl Iterator<Item = &'static Change> {
    EXACT.iter().chain(STRICTER)
}

const fn change(name: &'static str, apply: fn(&mut Draft)) -> Change {
    Change { name, apply }
}

fn path_length(draft: &mut Draft, length: u8) {
    draft.set_critical(BASIC_CONSTRAINTS, sequence(&[der(1, &[0xff]), der(2, &[length])]));
}

fn purposes(draft: &mut Draft, ids: &[&[u8]]) {
    draft.set(PURPOSES, sequence(&ids.iter().map(|id| der(6, id)).collect::<Vec<_>>()));
}

fn names(draft: &mut Draft, name: Vec<u8>) {
    draft.set(NAMES, sequence(&[name]));
}

fn constrain(draft: &mut Draft, list: u8, name: Vec<u8>) {
    draft.set_critical(NAME_CONSTRAINTS, sequence(&[der(list, &sequence(&[name]))]));
}

fn network(first: u8, mask: [u8; 2]) -> Vec<u8> {
    der(0x87, &[first, 0, 0, 0, mask[0], mask[1], 0, 0])
}

fn policies() -> Vec<u8> {
    sequence(&[sequence(&[der(6, POLICY)])])
}
