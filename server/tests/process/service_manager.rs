//! Notifications for systemd.
