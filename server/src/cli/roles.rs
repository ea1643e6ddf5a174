//! The command `kontiki role`, with output like that of etcdctl.

use std::fmt::Write;
use std::process::ExitCode;

use clap::{Args, Subcommand, ValueEnum};
use kontiki_client::{Client, prefix_end};

use super::kv::Range;
use super::users::{ConnectArgs, show_lines};
use super::{Connect, Failure, block_on, printable, show};
use crate::proto::authpb::Permission;
use crate::proto::authpb::permission::Type;
use crate::proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGetRequest, AuthRoleGrantPermissionRequest,
    AuthRoleRevokePermissionRequest,
};

#[derive(Subcommand)]
pub(super) enum RoleCommand {
    /// Add a role
    Add(RoleArgs),
    /// Delete a role, and revoke it from all users
    Delete(RoleArgs),
    /// Print the permissions of a role
    Get(RoleArgs),
    /// List the roles
    List(ConnectArgs),
    /// Permit a role to read or write keys
    GrantPermission(GrantArgs),
    /// Revoke a permission, which must name the same keys as the grant
    RevokePermission(RevokeArgs),
}

#[derive(Args)]
pub(super) struct RoleArgs {
    /// Name of the role
    role: String,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct GrantArgs {
    /// Name of the role
    role: String,
    /// Permitted access
    #[arg(value_enum)]
    access: Access,
    #[command(flatten)]
    keys: Range,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct RevokeArgs {
    /// Name of the role
    role: String,
    #[command(flatten)]
    keys: Range,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Clone, Copy, ValueEnum)]
enum Access {
    Read,
    Write,
    #[value(name = "readwrite")]
    ReadWrite,
}

pub(super) fn run(command: RoleCommand) -> Result<ExitCode, Failure> {
    match command {
        RoleCommand::Add(RoleArgs { role, connect }) => {
            block_on(connect.client()?.role_add(AuthRoleAddRequest { name: role.clone() }))??;
            show_lines(&[format!("Role {role} created")])
        }
        RoleCommand::Delete(RoleArgs { role, connect }) => {
            block_on(connect.client()?.role_delete(AuthRoleDeleteRequest { role: role.clone() }))??;
            show_lines(&[format!("Role {role} deleted")])
        }
        RoleCommand::Get(RoleArgs { role, connect }) => {
            show(block_on(describe(&connect.client()?, &role))??.as_bytes())
        }
        RoleCommand::List(args) => {
            show_lines(&block_on(args.connect.client()?.role_list())??.roles)
        }
        RoleCommand::GrantPermission(GrantArgs { role, access, keys, connect }) => {
            let (key, range_end) = keys.bounds();
            let perm_type = match access {
                Access::Read => Type::Read,
                Access::Write => Type::Write,
                Access::ReadWrite => Type::Readwrite,
            };
            let perm = Permission {
                perm_type: perm_type.into(),
                key: key.into(),
                range_end: range_end.into(),
            };
            let request = AuthRoleGrantPermissionRequest { name: role.clone(), perm: Some(perm) };
            block_on(connect.client()?.role_grant_permission(request))??;
            show_lines(&[format!("Role {role} updated")])
        }
        RoleCommand::RevokePermission(RevokeArgs { role, keys, connect }) => {
            let (key, range_end) = keys.bounds();
            let range = describe_keys(&key, &range_end);
            let (key, range_end) = (key.into(), range_end.into());
            let request = AuthRoleRevokePermissionRequest { role: role.clone(), key, range_end };
            block_on(connect.client()?.role_revoke_permission(request))??;
            show_lines(&[format!("Permission of {range} is revoked from role {role}")])
        }
    }
}

/// Returns the permissions of a role, first those to read.
pub(super) async fn describe(client: &Client, role: &str) -> Result<String, Failure> {
    let request = AuthRoleGetRequest { role: role.to_owned() };
    let permissions = client.role_get(request).await?.perm;
    let mut text = format!("Role {}\n", printable::name(role));
    for (title, kind) in [("KV Read:", Type::Read), ("KV Write:", Type::Write)] {
        text.push_str(title);
        text.push('\n');
        let permits = |it: &&Permission| [kind, Type::Readwrite].contains(&it.perm_type());
        for permission in permissions.iter().filter(permits) {
            let keys = describe_keys(&permission.key, &permission.range_end);
            // Writing to a string cannot fail.
            let _ = writeln!(text, "\t{keys}");
        }
    }
    Ok(text)
}

fn describe_keys(key: &[u8], range_end: &[u8]) -> String {
    let text = |bytes: &[u8]| printable::name(&String::from_utf8_lossy(bytes));
    let start = if key == [0] { String::new() } else { text(key) };
    match range_end {
        [] => start,
        [0] => format!("[{start}, <open ended>"),
        end if end == prefix_end(key) => format!("[{start}, {}) (prefix {start})", text(end)),
        end => format!("[{start}, {})", text(end)),
    }
}
