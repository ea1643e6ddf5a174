//! The properties of a disk that outlast its processes: its size, and read errors that pass.

use std::io;

use super::{Fault, SimDisk};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Device {
    /// The largest total size of all files, in bytes.
    pub(super) capacity: Option<u64>,
    /// The number of reads that succeed before the failing ones.
    good_reads: u64,
    failing_reads: u64,
}

impl Device {
    /// Counts a read of a file's contents.
    pub(super) fn read(&mut self) -> io::Result<()> {
        if self.good_reads > 0 {
            self.good_reads -= 1;
        } else if self.failing_reads > 0 {
            self.failing_reads -= 1;
            return Err(io::Error::from_raw_os_error(Fault::IO));
        }
        Ok(())
    }
}

impl SimDisk {
    /// Limits the total size of all files, also after a kill or a power cut. A write beyond the limit
    /// fails with `ENOSPC`. `None` removes the limit.
    pub fn set_capacity(&self, bytes: Option<u64>) {
        self.lock().device.capacity = bytes;
    }

    /// Returns the total size of all files, in bytes.
    pub fn used_bytes(&self) -> u64 {
        self.lock().image.bytes()
    }

    /// Lets `after` more reads of files succeed, and the next `count` fail with `EIO`, as when a network
    /// volume is briefly unreachable. The data stays intact. The errors outlast a kill or a power cut,
    /// and [`forget_faults`](Self::forget_faults) ends them.
    pub fn fail_reads(&self, after: u64, count: u64) {
        let device = &mut self.lock().device;
        device.good_reads = after;
        device.failing_reads = count;
    }
}
