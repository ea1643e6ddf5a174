//! Scripts and searches of a user's service.

mod bank;
mod bugs;
mod copies;
mod machines;
mod scripts;
mod standby;
mod values;

/// Returns the message with which `run` panics.
fn panic_of<T>(run: impl FnOnce() -> T) -> String {
    let panic = std::panic::catch_unwind(std::panic::AssertUnwindSafe(run)).err();
    kontiki_driver::describe(&*panic.expect("it panics"))
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing in:\n{text}");
    }
}
