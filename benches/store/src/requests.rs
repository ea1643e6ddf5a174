//! The requests of one client: random keys, and values that do not compress.

use bytes::{BufMut, Bytes, BytesMut};
use kontiki_client::proto::etcdserverpb::{PutRequest, RangeRequest, TxnRequest};
use prost::Message;
use rand::{Rng, RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;

use super::load::Mix;
use super::wire::Rpc;

/// A generator of requests.
pub(super) struct Requests {
    random: Pcg64Mcg,
    mix: Mix,
    key_space: u64,
    value_bytes: usize,
}

impl Requests {
    /// Creates the generator of one client. The same seed produces the same requests.
    pub(super) fn new(seed: u64, mix: Mix, key_space: u64, value_bytes: usize) -> Self {
        Self { random: Pcg64Mcg::seed_from_u64(seed), mix, key_space, value_bytes }
    }

    /// Returns the next request.
    pub(super) fn next(&mut self) -> (Rpc, Bytes) {
        let key = self.random.random_range(0..self.key_space);
        if self.random.random_range(0..100) < self.mix.read_percent {
            (Rpc::Range, self.range(key))
        } else {
            (Rpc::Put, self.put(key))
        }
    }

    /// Returns a request that writes key number `key`.
    pub(super) fn put(&mut self, key: u64) -> Bytes {
        frame(&self.new_value(key))
    }

    /// Returns a request that writes these keys: a put of one, or a transaction.
    pub(super) fn write(&mut self, keys: &[u64]) -> (Rpc, Bytes) {
        if let [key] = keys {
            return (Rpc::Put, self.put(*key));
        }
        let puts = keys.iter().map(|key| self.new_value(*key));
        (Rpc::Txn, frame(&puts.fold(TxnRequest::default(), TxnRequest::then)))
    }

    /// Returns a request that reads key number `key`.
    pub(super) fn range(&self, key: u64) -> Bytes {
        let serializable = self.mix.serializable;
        frame(&RangeRequest { serializable, ..RangeRequest::key(name(key)) })
    }

    fn new_value(&mut self, key: u64) -> PutRequest {
        let mut value = vec![0; self.value_bytes];
        self.random.fill_bytes(&mut value);
        PutRequest::new(name(key), value)
    }
}

fn name(key: u64) -> Bytes {
    format!("bench/{key:08}").into()
}

/// Encodes a message as an uncompressed gRPC frame: flag, length, bytes.
pub(super) fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut frame = BytesMut::with_capacity(5 + length);
    frame.put_u8(0);
    frame.put_u32(u32::try_from(length).expect("values are far below 4 GiB"));
    message.encode(&mut frame).expect("the buffer has the encoded length");
    frame.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_follow_the_mix_and_the_key_space() {
        let mix = Mix { read_percent: 25, serializable: true };
        let mut requests = Requests::new(1, mix, 3, 16);
        let mut reads = 0;
        for _ in 0..4000 {
            let (rpc, frame) = requests.next();
            let message = &frame[5..];
            let key = match rpc {
                Rpc::Range => {
                    reads += 1;
                    let range = RangeRequest::decode(message).expect("a range");
                    assert!(range.serializable);
                    range.key
                }
                Rpc::Put => {
                    let put = PutRequest::decode(message).expect("a put");
                    assert_eq!(put.value.len(), 16);
                    put.key
                }
                Rpc::Txn => panic!("the mix has no transactions"),
            };
            let names = ["bench/00000000", "bench/00000001", "bench/00000002"];
            assert!(names.iter().any(|name| key == name.as_bytes()));
        }
        assert!((900..1100).contains(&reads), "{reads}");
    }

    #[test]
    fn several_keys_are_written_by_one_transaction() {
        let writer = || Requests::new(1, Mix::puts(), 1, 16);
        assert_eq!(writer().write(&[7]), (Rpc::Put, writer().put(7)));
        let mut same = writer();
        let both = TxnRequest::default().then(same.new_value(7)).then(same.new_value(9));
        assert_eq!(writer().write(&[7, 9]), (Rpc::Txn, frame(&both)));
    }
}
