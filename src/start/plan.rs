//! Validates the settings once, before the disk is touched, and turns them into a [`Plan`] with the
//! configurations of the core, the log and the transport.
//!
//! One verdict is deferred: errors in the settings for a new group, such as an invalid list of
//! members, count only if the directory turns out to be empty. A node with a log takes only
//! addresses from that list.

use std::collections::BTreeMap;
use std::time::Duration;

use kontiki_core::{Change, ChangeError, Membership, NodeId};
use kontiki_driver::life::Intent;
#[cfg(feature = "grpc-plaintext")]
use kontiki_grpc::internal::{is_address, is_wildcard};
#[cfg(feature = "grpc-plaintext")]
use kontiki_grpc::{CallerLimits, PeerTls};
use kontiki_storage::{Options, StateKept};

#[cfg(not(feature = "grpc-plaintext"))]
use super::disabled::{is_address, is_wildcard};
use super::settings::Settings;
use crate::engine::config::Config;
use crate::error::{StartError, StartErrorKind as Kind};

/// The kind of start.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Program {
    Machine,
    App,
    Host,
}

/// Valid settings, in the forms that the parts of a node take.
pub(super) struct Plan {
    pub(super) settings: Settings,
    pub(super) program: Program,
    pub(super) intent: Intent,
    pub(super) config: Config,
    pub(super) options: Options,
    /// The members of a new group, or the reason why the settings do not suit an empty directory. A node
    /// with a log takes only addresses from its list of members.
    founders: Result<Membership, String>,
    #[cfg(feature = "grpc-plaintext")]
    transport: kontiki_grpc::Config,
}

impl Plan {
    pub(super) fn validate(mut settings: Settings, program: Program) -> Result<Self, StartError> {
        let id = node_id(settings.id).map_err(StartError::settings)?;
        let config = settings.engine.config(id)?;
        check_parts(&settings, program)?;
        join_unless_founder(&mut settings)?;
        #[cfg(feature = "grpc-plaintext")]
        let transport = transport(&settings, &config.raft)?;
        #[cfg(feature = "grpc-plaintext")]
        check_program(&settings, program, config.raft.election_timeout)?;
        check_joining(&settings, config.raft.election_timeout)?;
        if settings.platform.simulated().is_none() {
            // The program may change its working directory later.
            settings.data_dir =
                std::path::absolute(&settings.data_dir).unwrap_or(settings.data_dir);
        }
        let mut options = settings.platform.log_options();
        options.segment_bytes = settings.segment_bytes.unwrap_or(options.segment_bytes);
        options.validate().map_err(|error| Kind::Settings.error(error))?;
        // `Opened` checks later whether the state machine needs the snapshot.
        options.state_kept = StateKept::Elsewhere;
        let intent = intent(&settings, id);
        let founders = founders(&settings, id);
        Ok(Self {
            settings,
            program,
            intent,
            config,
            options,
            founders,
            #[cfg(feature = "grpc-plaintext")]
            transport,
        })
    }

    /// Returns the members of a new group. Fails if the settings do not suit an empty directory.
    pub(super) fn founders(&self) -> Result<&Membership, StartError> {
        self.founders.as_ref().map_err(|reason| StartError::settings(reason.clone()))
    }

    /// Returns the settings of all connections of the member `id`. Fails if the certificate names another.
    #[cfg(feature = "grpc-plaintext")]
    pub(super) fn transport(&self, id: NodeId) -> Result<kontiki_grpc::Config, StartError> {
        let tls = self.settings.tls.as_ref().map(|tls| checked(tls, id)).transpose()?;
        Ok(kontiki_grpc::Config { tls, ..self.transport.clone() })
    }
}

/// Fails if other machines cannot reach a new member at the address in its settings.
pub(super) fn check_reachable(settings: &Settings) -> Result<(), String> {
    match settings.given_address() {
        Some(address) if is_wildcard(address) => Err(format!(
            "the other members cannot reach this node at {address}; give it the name or an address of \
             its machine, and pass {address} to Builder::listen"
        )),
        _ => Ok(()),
    }
}

fn intent(settings: &Settings, id: NodeId) -> Intent {
    let founders = settings.founders.iter().filter_map(|(id, _)| NodeId::new(*id)).collect();
    Intent {
        id,
        cluster_id: settings.cluster_id,
        founders,
        has_seeds: !settings.seeds().is_empty(),
        joins: !settings.join.is_empty(),
        never_founds: !settings.may_found,
        has_backup: settings.backup.is_some(),
        is_backup_staged: false,
        was_called: false,
        recovery: settings.recovery,
        rejoins: settings.rejoins,
        auto_joins: settings.joins_as.is_some(),
        returns: settings.returns,
        is_rolled_back: settings.is_restored,
        applied: settings.applied,
        listens_as_member: settings.listens_as_member(),
    }
}

/// Lets a node that is no founder look for its group at the addresses of the founders.
fn join_unless_founder(settings: &mut Settings) -> Result<(), StartError> {
    if settings.joins_as.is_none() || settings.founders.iter().any(|(id, _)| *id == settings.id) {
        return Ok(());
    }
    settings.join.extend(settings.founders.drain(..).map(|(_, address)| address));
    if !settings.join.is_empty() && settings.address.is_none() {
        return Err(StartError::settings(format!(
            "node {:#} is not among the members, so it needs an address to join with; set it with \
             Builder::address",
            settings.id
        )));
    }
    Ok(())
}

/// Refuses the settings that need the built-in log or transport, if the user has replaced it.
fn check_parts(settings: &Settings, program: Program) -> Result<(), StartError> {
    if cfg!(not(feature = "grpc-plaintext")) && settings.own_transport.is_none() {
        return Err(StartError::settings(
            "kontiki was built without its feature `grpc-plaintext`; turn that on, or call \
             Builder::transport"
                .into(),
        ));
    }
    let of_log = [
        ("start_host", program == Program::Host),
        ("recover", settings.recovery.is_some()),
        ("return_after_removal", settings.returns),
        ("segment_bytes", settings.segment_bytes.is_some()),
    ];
    let of_transport = [
        ("start_host", program == Program::Host),
        ("join", !settings.join.is_empty()),
        ("rejoin", settings.rejoins),
        ("auto_join", settings.joins_as.is_some()),
        ("address", settings.address.is_some()),
        ("listen", !settings.listen.is_empty()),
        ("mount", settings.port.is_some()),
        ("secret or tls", settings.tls.is_some() || settings.wrong_secret.is_some()),
        ("admin_without_tls", settings.has_open_admin),
        ("serve_callers", settings.caller_limits.is_some()),
        ("snapshot_bytes_per_second", settings.snapshot_bytes_per_second.is_some()),
    ];
    let parts = [
        ("log", settings.own_log.is_some(), &of_log[..]),
        ("transport", settings.own_transport.is_some(), &of_transport[..]),
    ];
    for (part, is_replaced, needs) in parts {
        let names: Vec<_> =
            needs.iter().filter(|(_, is_set)| *is_set).map(|(name, _)| *name).collect();
        if is_replaced && !names.is_empty() {
            return Err(StartError::settings(format!(
                "only the built-in {part} supports {}; remove that setting, or do not call \
                 Builder::{part}",
                names.join(", ")
            )));
        }
    }
    Ok(())
}

/// Checks the settings that only some programs may have.
#[cfg(feature = "grpc-plaintext")]
fn check_program(
    settings: &Settings,
    program: Program,
    election_timeout: Duration,
) -> Result<(), StartError> {
    let refuse = |reason: &str| Err(StartError::settings(reason.to_owned()));
    if program == Program::Host && settings.id > NodeId::HOST_MAX {
        let max = NodeId::HOST_MAX;
        return refuse(&format!(
            "a host cannot have the id {}; choose one up to {max}",
            settings.id
        ));
    }
    if let Some(CallerLimits { connections, calls, calls_per_second, call_bytes, .. }) =
        settings.caller_limits
    {
        if program == Program::Machine {
            return refuse("serve_callers needs an App or a host; use start or start_host");
        }
        if [connections, calls, calls_per_second, call_bytes].contains(&0) {
            return refuse("a limit of callers is zero; raise it, or leave out serve_callers");
        }
    }
    match &settings.placement {
        Some(placement) if program == Program::Host => placement.validate(election_timeout),
        Some(_) => refuse("placement needs a host; use start_host"),
        None => Ok(()),
    }
}

/// Checks the settings that extend `auto_join`.
fn check_joining(settings: &Settings, election_timeout: Duration) -> Result<(), StartError> {
    if settings.joins_as.is_none() && (settings.returns || settings.replaces_after.is_some()) {
        let name = if settings.returns { "return_after_removal" } else { "replace_silent_voters" };
        return Err(StartError::settings(format!("{name} needs auto_join; set that too")));
    }
    let least = election_timeout.saturating_mul(2);
    match settings.replaces_after {
        Some(after) if after < least => Err(StartError::settings(format!(
            "replace_silent_voters is {after:?}, less than two election timeouts; set it to at least \
             {least:?}"
        ))),
        _ => Ok(()),
    }
}

/// Returns the first configuration. Without a list of members, it has only this node.
fn founders(settings: &Settings, id: NodeId) -> Result<Membership, String> {
    let mut addresses = BTreeMap::new();
    // A transport of the user's has its own kind of address, or none.
    let needs_addresses = settings.own_transport.is_none();
    for (member, address) in &settings.founders {
        let member = node_id(*member)?;
        if let Some((other, _)) = addresses.iter().find(|(_, known)| *known == address)
            && settings.founders.len() > 1
            && (needs_addresses || !address.is_empty())
        {
            return Err(format!(
                "members {other:#} and {member:#} have the same address, {address:?}; give each \
                 its own"
            ));
        }
        if address.is_empty()
            && member == id
            && settings.founders.len() > 1
            && settings.listens_as_member()
        {
            return Err(format!(
                "this node, {id:#}, has no address among the members; give it one"
            ));
        }
        if needs_addresses && member != id && !is_address(address, settings.tls.is_some()) {
            return Err(format!(
                "member {member:#} has the invalid address {address:?}; write it as host:port, and \
                 use https only with certificates"
            ));
        }
        if addresses.insert(member, address.as_str()).is_some() {
            return Err(format!("two members have the id {member:#}; give each its own"));
        }
    }
    if !addresses.is_empty() && !addresses.contains_key(&id) {
        return Err(format!("this node, {id:#}, is not among the members; add it to them"));
    }
    if !addresses.is_empty() && !settings.join.is_empty() {
        return Err(
            "both members and join were given; keep members to found a group, or join to enter an \
             existing one"
                .into(),
        );
    }
    if let Some(address) = settings.join.iter().find(|it| !is_address(it, settings.tls.is_some())) {
        return Err(format!(
            "cannot join through the invalid address {address:?}; write it as host:port, and use \
             https only with certificates"
        ));
    }
    if !settings.join.is_empty() {
        check_reachable(settings)?;
    }
    #[cfg(feature = "tls")]
    check_key_usages(settings)?;
    let mut changes = Vec::new();
    for (member, metadata) in &settings.metadata {
        // Without a list, the others join later, and bring their own.
        if !addresses.is_empty() || *member == id.get() {
            changes.push(Change::SetMetadata(node_id(*member)?, metadata.clone()));
        }
    }
    addresses.entry(id).or_insert(settings.given_address().unwrap_or_default());
    let founders = Membership::founded(addresses).expect("this node is a founder");
    match founders.changed(&changes, |_| false) {
        Err(ChangeError::NothingChanges) => Ok(founders),
        changed => changed.map_err(|error| format!("invalid metadata of a member: {error}")),
    }
}

#[cfg(feature = "grpc-plaintext")]
fn transport(
    settings: &Settings,
    raft: &kontiki_core::Config,
) -> Result<kontiki_grpc::Config, StartError> {
    if let Some(reason) = &settings.wrong_secret {
        return Err(StartError::settings(reason.clone()));
    }
    if let Some(address) =
        settings.address.as_ref().filter(|it| !is_address(it, settings.tls.is_some()))
    {
        return Err(StartError::settings(format!(
            "this node has the invalid address {address:?}; write it as host:port"
        )));
    }
    let mut config =
        kontiki_grpc::Config::for_timing(raft.heartbeat_interval, raft.election_timeout);
    // Leave room for the largest entry and its envelope.
    config.message_bytes_max = config.message_bytes_max.max(raft.entry_bytes_max * 2);
    config.snapshot_bytes_per_second = settings.snapshot_bytes_per_second;
    config.seeds = settings.seeds();
    config.tls = settings.tls.as_ref().map(|tls| checked(tls, raft.id)).transpose()?;
    config.validate().map_err(|error| StartError::settings(error.to_string()))?;
    Ok(config)
}

fn node_id(id: u64) -> Result<NodeId, String> {
    NodeId::new(id).ok_or_else(|| "0 is not a valid node id; use another number".to_owned())
}

/// A node that is alone, or reaches its peers in plaintext, works with any key usage.
#[cfg(feature = "tls")]
fn check_key_usages(settings: &Settings) -> Result<(), String> {
    let needs_tls = |seed: &str| !seed.is_empty() && !seed.trim().starts_with("http://");
    match &settings.tls {
        Some(tls) if settings.seeds().split(',').any(needs_tls) => {
            tls.check_for_peers().map_err(|error| error.to_string())
        }
        _ => Ok(()),
    }
}

#[cfg(feature = "tls")]
fn checked(tls: &PeerTls, id: NodeId) -> Result<PeerTls, StartError> {
    let tls = PeerTls { node: Some(id), ..tls.clone() };
    tls.check().map_err(|error| StartError::settings(error.to_string()))?;
    Ok(tls)
}

#[cfg(all(feature = "grpc-plaintext", not(feature = "tls")))]
fn checked(tls: &PeerTls, _: NodeId) -> Result<PeerTls, StartError> {
    match *tls {}
}
