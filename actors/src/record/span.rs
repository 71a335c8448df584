//! A span of the timeline, as a part of [`super::AgesRecord`].

use minicbor::{Decode, Encode};
use outpost_membership::timeline::{Basis, Span};

/// A basis is stored as its place here.
const BASES: [Basis; 5] =
    [Basis::None, Basis::Inferred, Basis::Own, Basis::Hub, Basis::Synchronized];

/// See [`Span`].
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct SpanRecord {
    #[n(0)]
    first_seq: u64,
    #[n(1)]
    boot: u64,
    #[n(2)]
    stamps_ms: (u64, u64),
    #[n(3)]
    wall_shift_ms: i64,
    #[n(4)]
    uptime_shift_ms: i64,
    #[n(5)]
    error_ms: i64,
    #[n(6)]
    basis: u8,
}

impl From<&Span> for SpanRecord {
    fn from(span: &Span) -> Self {
        let Span { first_seq, boot, wall_shift_ms, uptime_shift_ms, error_ms, .. } = *span;
        let stamps_ms = (span.began_ms, span.ended_ms);
        let basis = BASES.iter().position(|basis| *basis == span.basis).unwrap_or(0) as u8;
        Self { first_seq, boot, stamps_ms, wall_shift_ms, uptime_shift_ms, error_ms, basis }
    }
}

impl SpanRecord {
    pub fn span(&self) -> Span {
        let Self { first_seq, boot, wall_shift_ms, uptime_shift_ms, error_ms, .. } = *self;
        let (began_ms, ended_ms) = self.stamps_ms;
        let basis = BASES.get(usize::from(self.basis)).copied().unwrap_or(Basis::None);
        Span {
            first_seq,
            boot,
            began_ms,
            ended_ms,
            wall_shift_ms,
            uptime_shift_ms,
            error_ms,
            basis,
        }
    }
}
