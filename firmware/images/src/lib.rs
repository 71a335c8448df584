//! Stores, serves and fetches firmware images.
