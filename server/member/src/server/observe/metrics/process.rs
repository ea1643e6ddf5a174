//! Process metrics under the usual Prometheus names, and etcd's names for file descriptors. Only
//! Linux has them.

use kontiki::internal::metrics::family::counter;
use prometheus::core::Collector;
use prometheus::process_collector::ProcessCollector;
use prometheus::proto::MetricFamily;
use rustix::time::{ClockId, clock_gettime};

pub(super) fn families() -> Vec<MetricFamily> {
    ProcessCollector::for_self().collect().into_iter().flat_map(as_in_etcd).collect()
}

fn as_in_etcd(family: MetricFamily) -> Vec<MetricFamily> {
    let alias = match family.name() {
        "process_open_fds" => "os_fd_used",
        "process_max_fds" => "os_fd_limit",
        // The collector counts whole seconds, which is too coarse for a rate.
        name @ "process_cpu_seconds_total" => {
            let time = clock_gettime(ClockId::ProcessCPUTime);
            let seconds = time.tv_sec as f64 + time.tv_nsec as f64 / 1e9;
            return vec![counter(name, family.help(), seconds)];
        }
        _ => return vec![family],
    };
    let mut copy = family.clone();
    copy.set_name(alias.to_owned());
    vec![family, copy]
}
