//! The command `kontiki secret`, and the flag `--secret-file`, for embedded groups with a shared secret.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{Read, read_to_string};
use std::process::ExitCode;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command, Subcommand};
use kontiki::Secret;

use super::{Failure, show};

/// The most bytes that are read from a file. The longest secret has 5 kB.
const FILE_BYTES_MAX: u64 = 64 << 10;

#[derive(Subcommand)]
pub(super) enum SecretCommand {
    /// Print the secret that allows only commands and queries
    Caller(DeriveArgs),
    /// Print the secret that allows only the commands of this program
    Operator(DeriveArgs),
}

#[derive(Args)]
pub(super) struct DeriveArgs {
    /// File with the secret of the members
    #[arg(value_name = "FILE", value_parser = Reader)]
    members: SecretFile,
}

/// A secret, and the file that it came from.
#[derive(Clone, Debug)]
pub(super) struct SecretFile {
    pub(super) path: String,
    pub(super) secret: Secret,
}

/// Reads a [`SecretFile`]. Unlike other errors, its errors omit the argument, which may be the secret itself.
#[derive(Clone)]
pub(super) struct Reader;

impl TypedValueParser for Reader {
    type Value = SecretFile;

    fn parse_ref(
        &self,
        command: &Command,
        _: Option<&Arg>,
        path: &OsStr,
    ) -> Result<SecretFile, clap::Error> {
        SecretFile::read(&path.to_string_lossy()).map_err(|reason| {
            let message = format!("cannot use the file of the secret: {reason}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

impl SecretFile {
    fn read(path: &str) -> Result<Self, String> {
        let text = File::open(path).and_then(|file| read_to_string(file.take(FILE_BYTES_MAX)));
        let text = text.map_err(|error| {
            format!("{error}; pass the path of a text file, not the secret itself")
        })?;
        let secret = Secret::new(&text).map_err(|error| error.to_string())?;
        Ok(Self { path: path.to_owned(), secret })
    }
}

pub(super) fn run(command: &SecretCommand) -> Result<ExitCode, Failure> {
    let text = match command {
        SecretCommand::Caller(args) => args.members.secret.for_callers(),
        SecretCommand::Operator(args) => args.members.secret.for_operators(),
    };
    show((text.map_err(Failure::usage)? + "\n").as_bytes())
}
