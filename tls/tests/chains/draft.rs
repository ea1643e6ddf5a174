//! Writes certificates byte by byte, because libraries refuse to make the faulty ones.

use kontiki_harness::certificates::rcgen::{KeyPair, PublicKeyData, SigningKey};

use super::changes;

const SEQUENCE: u8 = 0x30;
/// The last numbers of extensions under 2.5.29.
pub(super) const KEY_USAGE: u8 = 15;
pub(super) const NAMES: u8 = 17;
pub(super) const BASIC_CONSTRAINTS: u8 = 19;

/// A subject with its key.
#[derive(Clone, Copy)]
pub(super) struct Holder<'a> {
    pub name: &'static str,
    pub key: &'a KeyPair,
}

/// A certificate before it is signed.
pub(super) struct Draft {
    pub is_version_1: bool,
    pub serial: u8,
    /// The first and the last year of the validity.
    pub years: [u32; 2],
    pub extensions: Vec<Extension>,
}

#[derive(Clone)]
pub(super) struct Extension {
    /// The last number of its id under 2.5.29.
    pub id: u8,
    pub is_critical: bool,
    pub value: Vec<u8>,
}

impl Draft {
    pub fn authority() -> Self {
        let mut draft = Self::leaf();
        draft.remove(NAMES);
        draft.set(BASIC_CONSTRAINTS, sequence(&[der(1, &[0xff])]));
        draft
    }

    pub fn leaf() -> Self {
        let mut draft =
            Self { is_version_1: false, serial: 1, years: [2020, 2200], extensions: Vec::new() };
        draft.set(NAMES, sequence(&[dns("node.example.org"), der(0x87, &[10, 0, 0, 1])]));
        draft
    }

    /// Applies the changes with these names.
    pub fn with(mut self, names: &[&str]) -> Self {
        for name in names {
            let change = changes::all().find(|change| change.name == *name).expect("a change");
            (change.apply)(&mut self);
        }
        self
    }

    pub fn remove(&mut self, id: u8) {
        self.extensions.retain(|extension| extension.id != id);
    }

    pub fn set(&mut self, id: u8, value: Vec<u8>) {
        self.remove(id);
        self.extensions.push(Extension { id, is_critical: false, value });
    }

    pub fn set_critical(&mut self, id: u8, value: Vec<u8>) {
        self.remove(id);
        self.extensions.push(Extension { id, is_critical: true, value });
    }

    /// Returns the certificate in PEM format. The issuer's key must be one for Ed25519.
    pub fn sign(&self, subject: Holder<'_>, issuer: Holder<'_>) -> String {
        let ed25519 = sequence(&[der(6, &[43, 101, 112])]);
        let mut fields = vec![
            der(2, &[self.serial]),
            ed25519.clone(),
            name(issuer.name),
            sequence(&self.years.map(time)),
            name(subject.name),
            subject.key.subject_public_key_info(),
        ];
        if !self.is_version_1 {
            fields.insert(0, der(0xa0, &der(2, &[2])));
            let extensions: Vec<_> = self.extensions.iter().map(Extension::encode).collect();
            fields.extend((!extensions.is_empty()).then(|| der(0xa3, &sequence(&extensions))));
        }
        let signed = sequence(&fields);
        let signature = [vec![0], issuer.key.sign(&signed).expect("signed")].concat();
        let certificate = sequence(&[signed, ed25519, der(3, &signature)]);
        pem::encode(&pem::Pem::new("CERTIFICATE", certificate))
    }
}

impl Extension {
    fn encode(&self) -> Vec<u8> {
        let critical = if self.is_critical { der(1, &[0xff]) } else { Vec::new() };
        sequence(&[der(6, &[0x55, 29, self.id]), critical, der(4, &self.value)])
    }
}

pub(super) fn der(tag: u8, content: &[u8]) -> Vec<u8> {
    let header = match u16::try_from(content.len()).expect("short").to_be_bytes() {
        [0, len @ ..0x80] => vec![tag, len],
        [0, len] => vec![tag, 0x81, len],
        [high, low] => vec![tag, 0x82, high, low],
    };
    [&header, content].concat()
}

pub(super) fn sequence(items: &[Vec<u8>]) -> Vec<u8> {
    der(SEQUENCE, &items.concat())
}

pub(super) fn dns(name: &str) -> Vec<u8> {
    der(0x82, name.as_bytes())
}

pub(super) fn name(common_name: &str) -> Vec<u8> {
    let attribute = sequence(&[der(6, &[0x55, 4, 3]), der(12, common_name.as_bytes())]);
    sequence(&[der(0x31, &attribute)])
}

fn time(year: u32) -> Vec<u8> {
    match year {
        1950..2050 => der(23, format!("{:02}0101000000Z", year % 100).as_bytes()),
        _ => der(24, format!("{year:04}0101000000Z").as_bytes()),
    }
}
