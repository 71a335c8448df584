//! The sockets of CoAP and LwM2M.
