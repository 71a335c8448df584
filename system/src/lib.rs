//! What the parts ask of the operating system: files, trusted CAs, and an HTTP client.
