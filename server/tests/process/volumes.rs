//! Restores, imports and recoveries on volumes.
