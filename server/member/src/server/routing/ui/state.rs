//! The JSON of `/ui/state`. Only the page reads it, so its form may change with the page.
//!
//! Everything comes from this member's own state, so that the page works without a leader. Ids are
//! text, because JavaScript rounds large numbers. `null` stands for a value that is not known.

use std::fmt::Write;
use std::time::Instant;

use serde_json::{Value, json};
use tonic::Status;

use super::members;
use crate::server::api::Api;
use crate::server::api::kv::run_read;
use crate::store::{Caller, Holders, Holding, LOCK_MARK};

/// The maximum number of bytes shown of a name or a value.
const TEXT_BYTES_MAX: usize = 200;
const ALARMS_MAX: usize = 50;

/// Returns the state that a user may see. Only the holders depend on the user's permissions.
pub(super) async fn read(api: &Api, caller: Caller) -> Result<Value, Status> {
    let user = caller.user_name().map(|name| text(name.as_bytes()));
    let reader = api.reader.clone();
    let found = run_read(move || reader.holders(&caller)).await?;
    let status = api.node.status();
    let alarms = api.reader.alarms().into_iter().take(ALARMS_MAX).map(|alarm| {
        json!({ "member": format!("{:x}", alarm.member_id), "kind": alarm.alarm().as_str_name() })
    });
    let members = members::describe(api, &status);
    let (revision, keys) = (api.reader.revision(), api.reader.keys());
    let history = api.overview.history();
    let traffic = history.traffic.iter().map(|sample| {
        json!({
            "age_ms": age_ms(sample.at),
            "rate": rounded(sample.value.rate),
            "p50_ms": sample.value.p50_ms.map(rounded),
            "p99_ms": sample.value.p99_ms.map(rounded),
        })
    });
    let changes = history.changes.iter().map(|change| {
        json!({
            "age_ms": age_ms(change.at),
            "leader": change.value.leader.to_string(),
            "term": change.value.term,
            "gap_ms": change.value.gap.map(|gap| gap.as_millis()),
        })
    });
    Ok(json!({
        "cluster": format!("{:x}", api.cluster_id),
        "id": api.id.to_string(),
        "user": user,
        "leader": status.leadership.leader.map(|leader| leader.to_string()),
        "term": status.leadership.term.0,
        "revision": revision,
        "keys": keys,
        "members": members,
        "traffic": traffic.collect::<Value>(),
        "changes": changes.collect::<Value>(),
        "alarms": alarms.collect::<Value>(),
        "queues": holders(&found),
    }))
}

fn holders(Holders { list, total, is_partial }: &Holders) -> Value {
    let list = list.iter().map(|(name, holding)| {
        let mut holder = holder(holding);
        holder["name"] = text(name).into();
        holder
    });
    json!({ "list": list.collect::<Value>(), "total": total, "is_partial": is_partial })
}

fn holder(holding: &Holding) -> Value {
    match holding {
        Holding::Queue { lease, token, value, waiting } => {
            let (kind, value) = match value.as_deref() {
                None => ("election", "…".to_owned()),
                Some([]) => ("lock", String::new()),
                Some(value) => match value.strip_prefix(LOCK_MARK.as_bytes()) {
                    Some(id) => ("lock", text(id)),
                    None => ("election", text(value)),
                },
            };
            json!({
                "kind": kind,
                "value": value,
                "lease": format!("{lease:x}"),
                "token": token,
                "waiting": waiting,
            })
        }
        Holding::TtlLock { lease, token } => {
            json!({ "kind": "TTL lock", "lease": format!("{lease:x}"), "token": token })
        }
        Holding::Record(record) => json!({
            "kind": "lease record",
            "value": text(record.holder_identity.as_bytes()),
            "renewed": text(record.renew_time.as_bytes()),
        }),
    }
}

/// Returns the start of `bytes` as text. Invalid UTF-8 is escaped, and so are characters that are
/// invisible or change the direction of the text around them.
pub(super) fn text(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes[..bytes.len().min(TEXT_BYTES_MAX)].utf8_chunks() {
        for part in chunk.valid().split_inclusive(['"', '\'']) {
            let rest = part.trim_end_matches(['"', '\'']);
            text.extend(rest.escape_debug().chain(part[rest.len()..].chars()));
        }
        // Writing to a string cannot fail.
        let _ = write!(text, "{}", chunk.invalid().escape_ascii());
    }
    if bytes.len() > TEXT_BYTES_MAX {
        text.push('…');
    }
    text
}

pub(super) fn age_ms(at: Instant) -> u128 {
    at.elapsed().as_millis()
}

/// Drops the digits that would only lengthen the answer.
fn rounded(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
