//! Certificates that etcd accepts.
