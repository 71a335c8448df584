//! A history on a disk in memory, under a virtual clock.
