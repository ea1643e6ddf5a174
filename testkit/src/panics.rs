//! Catches panics without printing them. A search meets thousands while it shrinks a failure.

use std::cell::Cell;
use std::panic::{self, AssertUnwindSafe};
use std::sync::Once;

thread_local! {
    static IS_QUIET: Cell<bool> = const { Cell::new(false) };
    static LAST: Cell<Option<String>> = const { Cell::new(None) };
}

/// Calls `run`, and returns the message of its panic as an error.
pub(crate) fn catch<T>(run: impl FnOnce() -> T) -> Result<T, String> {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let default = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !IS_QUIET.get() {
                return default(info);
            }
            let place = info.location().map(|it| format!(" at {}:{}", it.file(), it.line()));
            let message = info.payload_as_str().unwrap_or("no message");
            LAST.set(Some(format!("{}: {message}", place.unwrap_or_default())));
        }));
    });
    let was = IS_QUIET.replace(true);
    let result = panic::catch_unwind(AssertUnwindSafe(run));
    IS_QUIET.set(was);
    result.map_err(|panic| kontiki_driver::describe(&*panic))
}

/// Returns ` at FILE:LINE: MESSAGE` for the last panic inside [`catch`], even if other code has
/// caught it. Empty if the program has replaced the panic hook.
pub(crate) fn last() -> String {
    LAST.take().unwrap_or_default()
}
