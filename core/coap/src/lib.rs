//! CoAP messages, repeats, blocks and observers, without IO.
