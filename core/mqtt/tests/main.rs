//! The codec and the session, from outside the crate. The tests are one program, because each program costs a build and a link.

mod support;

mod clauses;
mod corpus;
mod differential;
mod round_trip;
mod session;
mod session_model;
