//! Prints the requests and the backups of the key-value store.

use std::io::Write;
use std::path::Path;
use std::sync::LazyLock;

use bytes::Bytes;
use kontiki::kontiki_storage::{self, BackupError};
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, Kind, Value as Field};
use serde_json::{Value, json};

use super::json::of_bytes;
use crate::backup::Backup;
use crate::cli::Failure;
use crate::cli::wal::log_dir;
use crate::proto::OWN_DESCRIPTORS;
use crate::proto::kontiki::Command;
use crate::proto::kontiki::command::Action;
use crate::store::{ForeignChange, read_changes};

/// The fields whose values are never printed.
const CREDENTIALS: [&str; 3] = ["password", "hashedPassword", "token_secret"];

static MESSAGES: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(OWN_DESCRIPTORS).expect("the build script has made them")
});

/// Returns whether a path is the data directory of a node of the store, or its log directory.
pub(super) fn owns(path: &Path) -> bool {
    let is_beside_store = |log: &Path| {
        let has = |name| log.with_file_name(name).exists();
        log.ends_with("raft") && (has("store") || has("store.rebuilding"))
    };
    let log = log_dir(path);
    is_beside_store(&log) || log.canonicalize().is_ok_and(|log| is_beside_store(&log))
}

/// Returns whether an entry is a change of the store's users, which may contain credentials.
pub(super) fn changes_users(entry: &Bytes) -> bool {
    matches!(Command::decode(entry.clone()), Ok(Command { action: Some(Action::Auth(_)), .. }))
}

pub(super) fn is_backup(path: &Path) -> bool {
    path.is_file()
        && kontiki_storage::SnapshotFile::open(path).is_err()
        && matches!(kontiki_storage::Backup::verify(path), Err(BackupError::OfStore { .. }))
}

/// Returns the request in an entry, or null if it cannot be decoded.
pub(super) fn command(entry: &Bytes) -> Value {
    let name = match Command::decode(entry.clone()) {
        Ok(Command { action: None, .. }) => "kontiki.NodeCommand",
        _ => "kontiki.Command",
    };
    let message = MESSAGES.get_message_by_name(name).expect("the protos define it");
    DynamicMessage::decode(message, entry.clone())
        .map_or(Value::Null, |command| of_message(&command))
}

pub(super) fn print_backup(path: &Path, output: &mut dyn Write) -> Result<(), Failure> {
    let mut backup = Backup::open(path).map_err(Failure::new)?;
    let mut snapshot = backup.snapshot().map_err(Failure::new)?;
    for change in read_changes(&mut snapshot).map_err(Failure::new)? {
        let ForeignChange { revision, kv, is_deletion, .. } = change.map_err(Failure::new)?;
        let start = format!(r#"{{"revision":{revision},"key":{}"#, of_bytes(&kv.key));
        let printed = if is_deletion {
            writeln!(output, r#"{start},"deleted":true}}"#)
        } else {
            let value = of_bytes(&kv.value);
            writeln!(
                output,
                r#"{start},"value":{value},"version":{},"lease":"{:x}"}}"#,
                kv.version, kv.lease
            )
        };
        printed.map_err(Failure::new)?;
    }
    Ok(())
}

fn of_message(message: &DynamicMessage) -> Value {
    let fields = message.fields().map(|(field, value)| {
        let is_hidden = CREDENTIALS.contains(&field.name());
        (
            field.name().to_owned(),
            if is_hidden { json!("hidden") } else { of_field(&field.kind(), value) },
        )
    });
    Value::Object(fields.collect())
}

fn of_field(kind: &Kind, field: &Field) -> Value {
    match field {
        Field::Bool(value) => json!(value),
        Field::I32(value) => json!(value),
        Field::I64(value) => json!(value),
        Field::U32(value) => json!(value),
        Field::U64(value) => json!(value),
        Field::F32(value) => json!(value),
        Field::F64(value) => json!(value),
        Field::String(value) => json!(value),
        Field::Bytes(bytes) => of_bytes(bytes),
        Field::EnumNumber(number) => {
            let named = kind.as_enum().and_then(|all| all.get_value(*number));
            named.map_or(json!(number), |value| value.name().into())
        }
        Field::Message(message) => of_message(message),
        Field::List(elements) => elements.iter().map(|element| of_field(kind, element)).collect(),
        Field::Map(_) => Value::Null, // No command has one.
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::kontiki::{NodeCommand, SkipRevisions};

    #[test]
    fn a_command_of_a_node_is_printed() {
        let skip = SkipRevisions { below: 5, to: 9, compacts: true };
        let entry = NodeCommand { skip_revisions: Some(skip) }.encode_to_vec().into();
        let printed = json!({"skip_revisions": {"below": 5, "to": 9, "compacts": true}});
        assert_eq!(command(&entry), printed);
    }
}
