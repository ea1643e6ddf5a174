//! The commands `kontiki auth` and `kontiki user`, with output like that of etcdctl.

use std::io::stdin;
use std::process::ExitCode;

use clap::{Args, Subcommand, value_parser};
use kontiki_client::{Client, ClientError};
use rustix::io::ioctl_fionread;

use super::connect::piped_password;
use super::failure::print_warning;
use super::{Connect, Failure, block_on, printable, roles, show};
use crate::admin::Admin;
use crate::proto::authpb::UserAddOptions;
use crate::proto::etcdserverpb::{
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest, AuthUserGetRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
};
use crate::proto::kontiki::{GetLimitsResponse, Limits, SetLimitsRequest};
use crate::store::{AuthError, ROOT};

#[derive(Subcommand)]
pub(super) enum AuthCommand {
    /// Require a user for every request; creates the user root if there is none
    Enable(ConnectArgs),
    /// Let everybody do everything again
    Disable(ConnectArgs),
    /// Print whether users are enabled
    Status(ConnectArgs),
}

#[derive(Subcommand)]
pub(super) enum UserCommand {
    /// Add a user
    Add(AddUserArgs),
    /// Change the password of a user, which ends the user's sessions
    Passwd(UserArgs),
    /// Delete a user
    Delete(UserArgs),
    /// Limit the load that a user causes on each node; without a number, remove the limits
    Limit(LimitUserArgs),
    /// Print the roles and limits of a user
    Get(GetUserArgs),
    /// List the users
    List(ConnectArgs),
    /// Grant a role to a user
    GrantRole(UserRoleArgs),
    /// Revoke a role from a user
    RevokeRole(UserRoleArgs),
}

#[derive(Args)]
pub(super) struct ConnectArgs {
    #[command(flatten)]
    pub(super) connect: Connect,
}

#[derive(Args)]
pub(super) struct UserArgs {
    /// Name of the user
    name: String,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct AddUserArgs {
    /// Name of the user; without a password, the command asks for it
    #[arg(value_name = "NAME[:PASSWORD]")]
    name: String,
    /// Create the user without a password, for use with a client certificate
    #[arg(long)]
    no_password: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct LimitUserArgs {
    /// Name of the user
    #[arg(required_unless_present = "default", conflicts_with = "default")]
    name: Option<String>,
    /// Limit all users that have no limits of their own
    #[arg(long)]
    default: bool,
    /// Maximum number of requests per second [default: unlimited]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    requests: Option<u32>,
    /// Maximum number of open watches [default: unlimited]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    watches: Option<u32>,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct GetUserArgs {
    /// Name of the user
    name: String,
    /// Print the permissions of the user's roles too
    #[arg(long)]
    detail: bool,
    #[command(flatten)]
    connect: Connect,
}

#[derive(Args)]
pub(super) struct UserRoleArgs {
    /// Name of the user
    name: String,
    /// Name of the role
    role: String,
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn auth(command: AuthCommand) -> Result<ExitCode, Failure> {
    match command {
        AuthCommand::Enable(args) => {
            let client = args.connect.client()?;
            block_on(enable(&client))??;
            show(b"Authentication Enabled\n")
        }
        AuthCommand::Disable(args) => {
            block_on(args.connect.client()?.auth_disable())??;
            show(b"Authentication Disabled\n")
        }
        AuthCommand::Status(args) => {
            let status = block_on(args.connect.client()?.auth_status())??;
            let (enabled, revision) = (status.enabled, status.auth_revision);
            show(format!("Authentication Status: {enabled}\nAuthRevision: {revision}\n").as_bytes())
        }
    }
}

/// Enables users. Like etcdctl, creates what is missing for that.
async fn enable(client: &Client) -> Result<(), Failure> {
    match client.auth_enable().await {
        Err(error) if is(&error, AuthError::NoRootUser) => {
            let password = new_password(ROOT)?;
            let user = AuthUserAddRequest { name: ROOT.into(), password, ..Default::default() };
            client.user_add(user).await?;
        }
        Err(error) if is(&error, AuthError::NoRootRole) => {}
        outcome => return outcome.map(drop).map_err(Failure::from),
    }
    let grant = AuthUserGrantRoleRequest { user: ROOT.into(), role: ROOT.into() };
    client.user_grant_role(grant).await?;
    client.auth_enable().await?;
    Ok(())
}

fn is(error: &ClientError, expected: AuthError) -> bool {
    matches!(error, ClientError::Refused(status) if status.message() == expected.to_string())
}

pub(super) fn user(command: UserCommand) -> Result<ExitCode, Failure> {
    match command {
        UserCommand::Add(AddUserArgs { name, no_password, connect }) => {
            let client = connect.client()?;
            // As in etcdctl, a user without a password can have a colon in the name.
            let (name, password) = match name.split_once(':') {
                _ if no_password => (name, String::new()),
                Some((name, password)) => (name.to_owned(), checked(password.to_owned())?),
                None => (name.clone(), new_password(&name)?),
            };
            let options = Some(UserAddOptions { no_password });
            let user =
                AuthUserAddRequest { name: name.clone(), password, options, ..Default::default() };
            block_on(client.user_add(user))??;
            show_lines(&[format!("User {name} created")])
        }
        UserCommand::Passwd(UserArgs { name, connect }) => {
            let client = connect.client()?;
            let password = new_password(&name)?;
            let change = AuthUserChangePasswordRequest { name, password, ..Default::default() };
            block_on(client.user_change_password(change))??;
            show(b"Password updated\n")
        }
        UserCommand::Delete(UserArgs { name, connect }) => {
            let request = AuthUserDeleteRequest { name: name.clone() };
            block_on(connect.client()?.user_delete(request))??;
            show_lines(&[format!("User {name} deleted")])
        }
        UserCommand::Limit(args) => {
            let LimitUserArgs { name, default: _, requests, watches, connect } = args;
            let limits = (requests.is_some() || watches.is_some())
                .then(|| Limits { requests: requests.unwrap_or(0), watches: watches.unwrap_or(0) });
            let user = name.unwrap_or_default();
            block_on(connect.client()?.set_limits(SetLimitsRequest { user, limits }))??;
            show(b"Limits updated\n")
        }
        UserCommand::Get(args) => show(block_on(describe_user(args))??.as_bytes()),
        UserCommand::List(args) => {
            show_lines(&block_on(args.connect.client()?.user_list())??.users)
        }
        UserCommand::GrantRole(UserRoleArgs { name, role, connect }) => {
            let request = AuthUserGrantRoleRequest { user: name.clone(), role: role.clone() };
            block_on(connect.client()?.user_grant_role(request))??;
            show_lines(&[format!("Role {role} is granted to user {name}")])
        }
        UserCommand::RevokeRole(UserRoleArgs { name, role, connect }) => {
            let request = AuthUserRevokeRoleRequest { name: name.clone(), role: role.clone() };
            block_on(connect.client()?.user_revoke_role(request))??;
            show_lines(&[format!("Role {role} is revoked from user {name}")])
        }
    }
}

async fn describe_user(args: GetUserArgs) -> Result<String, Failure> {
    let GetUserArgs { name, detail, connect } = args;
    let client = connect.client()?;
    let roles = client.user_get(AuthUserGetRequest { name: name.clone() }).await?.roles;
    let mut text =
        format!("User: {}\nRoles: {}\n", printable::name(&name), printable::name(&roles.join(" ")));
    // etcd has no limits.
    if let Ok(GetLimitsResponse { limits: Some(limits) }) = client.get_limits(name).await {
        let limits = [("requests per second", limits.requests), ("watches", limits.watches)];
        for (unit, max) in limits.iter().filter(|(_, max)| *max > 0) {
            text.push_str(&format!("Maximum {unit}: {max}\n"));
        }
    }
    for role in roles.iter().filter(|_| detail) {
        text.push('\n');
        text.push_str(&roles::describe(&client, role).await?);
    }
    Ok(text)
}

pub(super) fn show_lines(lines: &[String]) -> Result<ExitCode, Failure> {
    show(lines.iter().map(|line| printable::name(line) + "\n").collect::<String>().as_bytes())
}

/// Asks for a new password twice, or reads it from standard input if that is no terminal.
fn new_password(name: &str) -> Result<String, Failure> {
    let failed = |error| Failure::usage(format!("cannot read the password: {error}"));
    let password = match piped_password().map_err(failed)? {
        Some(password) => {
            if ioctl_fionread(stdin()).is_ok_and(|unread| unread > 0) {
                print_warning(
                    "standard input has further lines, which are not part of the password",
                );
            }
            password
        }
        None => {
            let prompt = |text: String| rpassword::prompt_password(text).map_err(failed);
            let password = prompt(format!("New password of {}: ", printable::name(name)))?;
            if prompt("Again, for confirmation: ".to_owned())? != password {
                return Err(Failure::usage("the passwords differ"));
            }
            password
        }
    };
    checked(password)
}

fn checked(password: String) -> Result<String, Failure> {
    if password.is_empty() {
        return Err(Failure::usage(
            "the password is empty; type one, write it to standard input, or pass --no-password to \
             kontiki user add",
        ));
    }
    Ok(password)
}
