//! Compression, WebSockets, Unix sockets and flow control.
