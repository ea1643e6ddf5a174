//! Members whose clocks disagree.
