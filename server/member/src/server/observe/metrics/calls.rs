//! gRPC calls by service, method and status code, as in etcd.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Instant;

use kontiki_client::proto::DESCRIPTORS;
use prometheus::{Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, Opts};
use prost_reflect::DescriptorPool;
use tonic::Code;

use super::{Latencies, Metrics, counter};
use crate::config::MetricsDetail;
use crate::server::net::framing::Framing;

const SERVICE: [&str; 3] = ["grpc_type", "grpc_service", "grpc_method"];
const SERVICE_AND_CODE: [&str; 4] = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];

/// The names of the status codes in Go, ordered by number.
const CODES: [&str; 17] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Returns the name of a status code in Go.
pub(crate) fn code_name(code: Code) -> &'static str {
    CODES[code as usize]
}

/// Methods that are not in the protobuf descriptors.
const HEALTH: (&str, [(&str, &str); 2]) =
    ("grpc.health.v1.Health", [("Check", "unary"), ("Watch", "server_stream")]);

/// The methods with metrics. Unknown methods are not counted, because clients could create any
/// number of labels.
pub(crate) struct Calls {
    methods: HashMap<String, Arc<Method>>,
    families: Families,
    /// The durations of the unary calls of the KV service. Other calls may wait on purpose.
    pub(crate) latencies: Arc<Latencies>,
}

struct Families {
    started: IntCounterVec,
    handled: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    /// Call durations, only with extensive metrics.
    seconds: Option<HistogramVec>,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
}

/// The metrics of a method.
struct Method {
    started: IntCounter,
    handled: [IntCounter; CODES.len()],
    received: IntCounter,
    sent: IntCounter,
    seconds: Option<Histogram>,
    latencies: Option<Arc<Latencies>>,
    received_bytes: IntCounter,
    sent_bytes: IntCounter,
}

impl Calls {
    pub(super) fn new(services: &[&'static str], detail: MetricsDetail) -> Self {
        let families = Families::new(detail);
        let latencies = Arc::new(Latencies::new());
        let mut methods = HashMap::new();
        let mut add = |service: &str, name: &str, kind: &str| {
            let mut method = families.method(kind, service, name);
            let is_timed = (service, kind) == ("etcdserverpb.KV", "unary");
            method.latencies = is_timed.then(|| Arc::clone(&latencies));
            methods.insert(format!("/{service}/{name}"), Arc::new(method));
        };
        let pool = DescriptorPool::decode(DESCRIPTORS).expect("valid descriptors from the build");
        for service in pool.services().filter(|service| services.contains(&service.full_name())) {
            for method in service.methods() {
                let kind = match (method.is_client_streaming(), method.is_server_streaming()) {
                    (false, false) => "unary",
                    (false, true) => "server_stream",
                    (true, false) => "client_stream",
                    (true, true) => "bidi_stream",
                };
                add(service.full_name(), method.name(), kind);
            }
        }
        let (health, methods_of_health) = HEALTH;
        for (name, kind) in methods_of_health {
            add(health, name, kind);
        }
        Self { methods, families, latencies }
    }

    pub(super) fn register(&self, metrics: &Metrics) {
        let Families { started, handled, received, sent, seconds, received_bytes, sent_bytes } =
            &self.families;
        for counters in [started, handled, received, sent] {
            metrics.register(counters.clone());
        }
        if let Some(seconds) = seconds {
            metrics.register(seconds.clone());
        }
        metrics.register(received_bytes.clone());
        metrics.register(sent_bytes.clone());
    }

    /// Starts a call. Returns `None` for an unknown method.
    pub(crate) fn begin(&self, path: &str) -> Option<Call> {
        let method = self.methods.get(path)?;
        method.started.inc();
        let began = (method.seconds.is_some() || method.latencies.is_some()).then(Instant::now);
        Some(Call { method: Arc::clone(method), began, has_ended: false })
    }
}

impl Families {
    fn new(detail: MetricsDetail) -> Self {
        let counters = |name: &str, help: &str, labels: &[&str]| {
            IntCounterVec::new(Opts::new(name, help), labels).expect("valid metric options")
        };
        let seconds = || {
            let name = "grpc_server_handling_seconds";
            let help = "Response latency (seconds) of gRPC that had been handled by the server.";
            HistogramVec::new(HistogramOpts::new(name, help), &SERVICE)
                .expect("valid metric options")
        };
        Self {
            started: counters(
                "grpc_server_started_total",
                "Total number of RPCs started on the server.",
                &SERVICE,
            ),
            handled: counters(
                "grpc_server_handled_total",
                "Total number of RPCs completed on the server, regardless of success or failure.",
                &SERVICE_AND_CODE,
            ),
            received: counters(
                "grpc_server_msg_received_total",
                "Total number of RPC stream messages received on the server.",
                &SERVICE,
            ),
            sent: counters(
                "grpc_server_msg_sent_total",
                "Total number of gRPC stream messages sent by the server.",
                &SERVICE,
            ),
            seconds: (detail == MetricsDetail::Extensive).then(seconds),
            received_bytes: counter(
                "etcd_network_client_grpc_received_bytes_total",
                "The total number of bytes received from grpc clients.",
            ),
            sent_bytes: counter(
                "etcd_network_client_grpc_sent_bytes_total",
                "The total number of bytes sent to grpc clients.",
            ),
        }
    }

    fn method(&self, kind: &str, service: &str, method: &str) -> Method {
        let labels = [kind, service, method];
        Method {
            started: self.started.with_label_values(&labels),
            handled: CODES
                .map(|code| self.handled.with_label_values(&[kind, service, method, code])),
            received: self.received.with_label_values(&labels),
            sent: self.sent.with_label_values(&labels),
            seconds: self.seconds.as_ref().map(|seconds| seconds.with_label_values(&labels)),
            latencies: None,
            received_bytes: self.received_bytes.clone(),
            sent_bytes: self.sent_bytes.clone(),
        }
    }
}

/// A call in progress. If it is dropped before its end, the client has disconnected, and it counts
/// as canceled.
pub(crate) struct Call {
    method: Arc<Method>,
    began: Option<Instant>,
    has_ended: bool,
}

impl Call {
    /// Returns a counter for received messages.
    pub(crate) fn received(&self) -> Frames {
        Frames::new(&self.method.received, &self.method.received_bytes)
    }

    /// Returns a counter for sent messages.
    pub(crate) fn sent(&self) -> Frames {
        Frames::new(&self.method.sent, &self.method.sent_bytes)
    }

    /// Records the status of the call. Later calls of this method have no effect.
    pub(crate) fn end(&mut self, code: Code) {
        if std::mem::replace(&mut self.has_ended, true) {
            return;
        }
        self.method.handled[code as usize].inc();
        let Some(duration) = self.began.map(|began| began.elapsed()) else { return };
        if let Some(seconds) = &self.method.seconds {
            seconds.observe(duration.as_secs_f64());
        }
        if let Some(latencies) = &self.method.latencies {
            latencies.observe(duration);
        }
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.end(Code::Cancelled);
    }
}

/// Counts the messages in a stream, and their size without frame headers.
pub(crate) struct Frames {
    messages: IntCounter,
    bytes: IntCounter,
    framing: Framing,
}

impl Frames {
    fn new(messages: &IntCounter, bytes: &IntCounter) -> Self {
        let (messages, bytes) = (messages.clone(), bytes.clone());
        Self { messages, bytes, framing: Framing::default() }
    }

    /// Counts the next chunk. A message counts when its header is complete.
    pub(crate) fn take(&mut self, data: &[u8]) {
        let counts = self.framing.take(data);
        self.messages.inc_by(counts.messages);
        self.bytes.inc_by(counts.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_each_call_once_and_dropped_ones_as_canceled() {
        let calls = Calls::new(&["etcdserverpb.KV"], MetricsDetail::Extensive);
        let path = "/etcdserverpb.KV/Range";
        let mut call = calls.begin(path).expect("a method");
        call.end(Code::NotFound);
        call.end(Code::Ok);
        drop(call);
        drop(calls.begin(path));
        let method = &calls.methods[path];
        let handled: Vec<u64> = method.handled.iter().map(IntCounter::get).collect();
        assert_eq!(handled, [0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
        assert_eq!(method.started.get(), 2);
        let seconds = method.seconds.as_ref().expect("extensive metrics");
        assert_eq!(seconds.get_sample_count(), 2);
        assert!(
            calls.begin("/etcdserverpb.Lease/LeaseGrant").is_none(),
            "not a registered service"
        );
        assert!(calls.begin("/grpc.health.v1.Health/Check").is_some());
    }
}
