//! Signed firmware releases, their pieces and byte ranges.
