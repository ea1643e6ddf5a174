//! The error of a command: one message on standard error, and an exit code.

use std::fmt::{self, Display};
use std::process::ExitCode;

use kontiki_client::ClientError;
use tonic::Code;

use crate::output;

/// An error message with the exit code of the process.
#[derive(Debug)]
pub struct Failure {
    message: String,
    code: u8,
}

impl Failure {
    /// Creates a failure at run time, with exit code 1.
    pub fn new(message: impl Display) -> Self {
        Self { message: message.to_string(), code: 1 }
    }

    /// Creates a failure caused by invalid arguments, with exit code 2.
    pub fn usage(message: impl Display) -> Self {
        Self { message: message.to_string(), code: 2 }
    }

    /// Replaces the exit code.
    pub fn with_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    /// Replaces a text in the message.
    pub(super) fn replace(self, from: &str, to: &str) -> Self {
        Self { message: self.message.replace(from, to), ..self }
    }

    /// Prints the message to standard error and returns the exit code.
    pub fn report(self) -> ExitCode {
        print_error(&self.message);
        ExitCode::from(self.code)
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

/// Prints an error message to standard error.
pub(crate) fn print_error(message: impl Display) {
    output::print(super::printable::lines(&format!("error: {message}")));
}

/// Prints a warning to standard error.
pub(crate) fn print_warning(message: impl Display) {
    output::print(super::printable::lines(&format!("warning: {message}")));
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let advice = match &error {
            ClientError::Refused(status)
                if status.code() == Code::Unimplemented && status.message().is_empty() =>
            {
                return Self::new(
                    "the endpoint does not support this command; pass a client address of the \
                     store. On peer addresses of an embedded group, status, member and snapshot \
                     save work",
                );
            }
            ClientError::Refused(status) => match status.message() {
                "etcdserver: user name is empty" => "; pass --user",
                "etcdserver: user name not found" => "; pass --user, or the certificate of a user",
                _ => "",
            },
            _ => "",
        };
        Self::new(format!("{error}{advice}"))
    }
}

impl From<crate::config::ConfigError> for Failure {
    fn from(error: crate::config::ConfigError) -> Self {
        Self::usage(error)
    }
}

#[cfg(test)]
mod tests {
    use kontiki_client::ErrorStatus;
    use tonic::Status;

    use super::*;

    #[test]
    fn a_request_without_a_known_user_names_the_flag() {
        for (message, advised) in [
            ("etcdserver: user name is empty", true),
            ("etcdserver: user name not found", true),
            ("etcdserver: permission denied", false),
        ] {
            let refused = ClientError::Refused(ErrorStatus(Status::invalid_argument(message)));
            let failure = Failure::from(refused).to_string();
            assert_eq!(failure.contains("pass --user"), advised, "{failure}");
        }
    }
}
