//! Wire formats of peripherals, without IO. The drivers in `hardware/` use them.

pub mod advertisement;
pub mod bthome;
pub mod firmata;
pub mod hex;
pub mod lines;

#[cfg(test)]
mod tests;
