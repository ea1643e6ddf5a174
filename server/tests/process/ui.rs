//! The page at `/ui`.
