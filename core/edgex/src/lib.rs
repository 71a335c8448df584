//! EdgeX device profiles and device lists.
