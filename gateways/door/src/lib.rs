//! Sessions, UDP and DTLS for all gateways.
