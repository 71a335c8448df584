//! An LwM2M server, without IO.
