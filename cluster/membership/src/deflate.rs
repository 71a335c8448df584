//! Compressed frames: one frame that wraps whole frames of its lane.
//!
//! All compressed frames of a lane form one DEFLATE stream (RFC 1951), so a short write refers to earlier ones.
//!
//! ```text
//!   body: inflated length u32 LE | DEFLATE blocks, up to a sync flush
//! ```

use bytes::Bytes;
use flate2::{Compress, Compression, Decompress, FlushCompress, FlushDecompress};

use crate::wire::{self, FrameError, HEADER_BYTES, Header};

/// The frame type.
pub const COMPRESSED: u8 = 27;

/// Bytes of frames in one compressed frame; a longer write is sent as it is. Lower: large messages are not compressed; higher: a
/// short frame of a peer occupies more memory.
pub const INFLATED_BYTES_MAX: usize = 1 << 20;

/// A shorter write gains less than the wrapping costs.
const WRITE_BYTES_MIN: usize = 96;
/// Bytes that a lane sends before it gets the compressor's tables of some 300 kB.
const WARM_UP_BYTES: usize = 4_096;
/// After a write that did not shrink, this multiple of its length is sent as it is.
const PAUSE_FACTOR: usize = 8;
/// A shorter write begins no pause. It shrinks only by its likeness to earlier writes.
const PAUSING_BYTES_MIN: usize = 512;

/// The sending side of one lane.
#[derive(Debug)]
pub struct Deflater {
    stream: Option<Compress>,
    pause_bytes: usize,
}

impl Default for Deflater {
    fn default() -> Self {
        Self { stream: None, pause_bytes: WARM_UP_BYTES }
    }
}

impl Deflater {
    /// For a node with one link, which can afford the tables from the first write on.
    pub fn without_warm_up() -> Self {
        Self { stream: None, pause_bytes: 0 }
    }

    /// Whether a write is long enough for compression, and not too long.
    pub fn accepts(frames: &[u8]) -> bool {
        (WRITE_BYTES_MIN..=INFLATED_BYTES_MAX).contains(&frames.len())
    }

    /// Returns whole frames as one compressed frame, or unchanged. The result must be sent.
    pub fn pack(&mut self, frames: Bytes) -> Bytes {
        let length = frames.len();
        self.pause_bytes = self.pause_bytes.saturating_sub(length);
        if self.pause_bytes > 0 || !Self::accepts(&frames) {
            return frames;
        }
        let stream = self.stream.get_or_insert_with(|| Compress::new(Compression::new(6), false));
        let mut body = Vec::with_capacity(length + length / 4 + 64);
        body.extend_from_slice(&(length as u32).to_le_bytes());
        stream.compress_vec(&frames, &mut body, FlushCompress::Sync).expect("the stream is open");
        assert!(body.len() < body.capacity(), "DEFLATE adds at most one bit to a byte");
        if length >= PAUSING_BYTES_MIN && body.len() > length / 10 * 9 {
            self.pause_bytes = length * PAUSE_FACTOR;
        }
        wire::raw(COMPRESSED, &body).expect("far below the limit of a body")
    }
}

/// The receiving side of one lane.
#[derive(Debug, Default)]
pub struct Inflater {
    stream: Option<Decompress>,
    frames: Bytes,
}

impl Inflater {
    /// Inflates the body of a compressed frame, for [`Inflater::next_frame`].
    ///
    /// # Errors
    /// The body is malformed or inflates to another length than it states. The lane cannot be read any further.
    pub fn unpack(&mut self, body: &[u8]) -> Result<(), FrameError> {
        let (length, blocks) = body.split_first_chunk().ok_or(invalid("length"))?;
        let length = u32::from_le_bytes(*length) as usize;
        if length > INFLATED_BYTES_MAX {
            return Err(invalid("length"));
        }
        let stream = self.stream.get_or_insert_with(|| Decompress::new(false));
        let end = stream.total_in() + blocks.len() as u64;
        let mut frames = Vec::with_capacity(length + 1); // the spare byte reveals longer data
        let result = stream.decompress_vec(blocks, &mut frames, FlushDecompress::Sync);
        if result.is_err() || frames.len() != length || stream.total_in() != end {
            return Err(invalid("DEFLATE stream"));
        }
        self.frames = frames.into();
        Ok(())
    }

    /// The next inflated frame. Its body is a copy, so that a stored message does not hold the memory of all.
    ///
    /// # Errors
    /// The frame is cut off, or is compressed itself.
    pub fn next_frame(&mut self) -> Result<Option<(Header, Bytes)>, FrameError> {
        if self.frames.is_empty() {
            return Ok(None);
        }
        let (header, rest) = self.frames.split_first_chunk().ok_or(invalid("inner frame"))?;
        let header = wire::decode_header(*header)?;
        let body = rest.get(..header.length).filter(|_| header.kind != COMPRESSED);
        let body = Bytes::copy_from_slice(body.ok_or(invalid("inner frame"))?);
        self.frames = self.frames.slice(HEADER_BYTES + header.length..);
        Ok(Some((header, body)))
    }
}

fn invalid(field: &'static str) -> FrameError {
    FrameError::Invalid { kind: COMPRESSED, field }
}

#[cfg(test)]
mod tests {
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;

    #[test]
    fn writes_of_any_length_and_entropy_arrive_unchanged() {
        let mut random = ChaCha8Rng::seed_from_u64(1);
        let mut deflater = Deflater::default();
        let mut inflater = Inflater::default();
        let mut packed = 0;
        for _ in 0..400 {
            let length = random.next_u32() % (1 << (random.next_u32() % 18));
            let mask = [0, 3, 15, 255][random.next_u32() as usize % 4];
            let body: Bytes = (0..length).map(|_| random.next_u32() as u8 & mask).collect();
            let frames = Bytes::from(frame(&body).repeat(2));
            let sent = deflater.pack(frames.clone());
            if sent != frames {
                packed += 1;
                assert_eq!(bodies(&mut inflater, &sent), Ok(vec![body.clone(), body]));
            }
        }
        assert!(packed > 50, "{packed} writes were compressed");
    }

    #[test]
    fn compression_pauses_after_noise_and_resumes() {
        let mut noise = vec![0; INFLATED_BYTES_MAX - HEADER_BYTES];
        let mut deflater = Deflater::default();
        let zeros = frame(&noise);
        ChaCha8Rng::seed_from_u64(2).fill_bytes(&mut noise);
        let sent = deflater.pack(frame(&noise));
        assert_eq!(bodies(&mut Inflater::default(), &sent), Ok(vec![noise.into()]));
        let resumed = (1..20).find(|_| deflater.pack(zeros.clone()).len() < 10_000);
        assert_eq!(resumed, Some(PAUSE_FACTOR));
    }

    #[test]
    fn false_lengths_cut_frames_and_nesting_are_errors() {
        let pack = |frames| Deflater::default().pack(frames).to_vec();
        let good = frame(&[0; 9_000]);
        let nested = wire::raw(COMPRESSED, &good).expect("small");
        let mut bad = vec![pack(good.slice(..8_000)), pack(nested)];
        for length in [0, 9_007, 9_009, u32::MAX] {
            let mut sent = pack(good.clone());
            sent[HEADER_BYTES..][..4].copy_from_slice(&length.to_le_bytes());
            bad.push(sent);
        }
        assert!(bad.iter().all(|sent| bodies(&mut Inflater::default(), sent).is_err()));
    }

    #[test]
    fn damaged_bytes_never_panic() {
        let mut random = ChaCha8Rng::seed_from_u64(3);
        let frames = (0..500).flat_map(|number: u32| frame(&number.to_le_bytes()));
        let good = Deflater::default().pack(frames.collect());
        for _ in 0..2_000 {
            let mut sent = good.to_vec();
            sent[random.next_u32() as usize % good.len()] = random.next_u32() as u8;
            sent.truncate(HEADER_BYTES + random.next_u32() as usize % (4 * good.len()));
            let _ = bodies(&mut Inflater::default(), &sent);
        }
    }

    fn frame(body: &[u8]) -> Bytes {
        wire::raw(8, body).expect("small")
    }

    fn bodies(inflater: &mut Inflater, sent: &[u8]) -> Result<Vec<Bytes>, FrameError> {
        inflater.unpack(&sent[HEADER_BYTES..])?;
        let frames = std::iter::from_fn(|| inflater.next_frame().transpose());
        frames.map(|frame| Ok(frame?.1)).collect()
    }
}
