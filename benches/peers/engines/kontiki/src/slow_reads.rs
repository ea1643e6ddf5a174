//! A disk whose reads take 0.5 ms longer. `go/dragonboat/slow_reads.go` is the same for Pebble.
//!
//! Kontiki has no setting for its file system, so this program defines `pread64`, with which the standard
//! library reads at an offset. `strace` could add the delay too, but it also stops threads at their
//! other system calls.

use std::ffi::{c_int, c_void};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use engines_load::Error;

const DELAY: Duration = Duration::from_micros(500);

static IS_SLOW: AtomicBool = AtomicBool::new(false);
static DELAYED_READS: AtomicU64 = AtomicU64::new(0);

/// Delays each further read of this process. Fails if reads bypass [`pread64`].
pub fn begin() -> Result<(), Error> {
    IS_SLOW.store(true, Relaxed);
    File::open("/dev/zero")?.read_at(&mut [0], 0)?;
    if DELAYED_READS.load(Relaxed) == 0 {
        return Err("cannot delay reads; slow-reads needs a 64-bit Linux with glibc".into());
    }
    Ok(())
}

/// Replaces the function of the C library.
///
/// # Safety
/// `buffer` must be valid for writes of `len` bytes.
#[cfg(all(target_env = "gnu", target_pointer_width = "64"))]
#[unsafe(no_mangle)]
unsafe extern "C" fn pread64(file: c_int, buffer: *mut c_void, len: usize, offset: i64) -> isize {
    unsafe extern "C" {
        fn pread(file: c_int, buffer: *mut c_void, len: usize, offset: i64) -> isize;
    }

    if IS_SLOW.load(Relaxed) {
        DELAYED_READS.fetch_add(1, Relaxed);
        std::thread::sleep(DELAY);
    }
    // SAFETY: with 64 bits, `pread` is another name for the replaced function, with the same contract.
    unsafe { pread(file, buffer, len, offset) }
}
