//! Panic isolation with `catch_unwind`: turns a panic in the application's code into an error that
//! has the panic's message.
//!
//! The input of a caller, such as a command to decode or a query, then fails only its own call, and
//! not the node.

use kontiki_values::codec::Reason;
use std::any::Any;
use std::panic::{self, AssertUnwindSafe};

use kontiki_values::codec::CodecError;

/// Returns the message of a panic.
pub fn describe(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    format!("it panicked: {}", text.unwrap_or("no message"))
}

/// Calls code of the application with the input of a caller.
pub fn without_panic<T>(call: impl FnOnce() -> Result<T, CodecError>) -> Result<T, CodecError> {
    panic::catch_unwind(AssertUnwindSafe(call))
        .unwrap_or_else(|it| Err(CodecError::new(describe(&*it))))
}
