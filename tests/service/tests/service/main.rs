//! Runs the releases of a bank as three processes. Each node has the state that the group
//! acknowledged, or refuses to serve and says why.

mod aborts;
mod deployments;
mod group;
mod life;
mod releases;
mod replicas;
