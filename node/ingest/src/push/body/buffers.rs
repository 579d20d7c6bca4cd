//! A pool of buffers for decompressed request bodies.
//!
//! A body is needed until its lines are in the heads. A new buffer for each body would cost zeroing and a page fault per 4 KiB,
//! about 0.2 CPU seconds per GB of text.

use std::ops::{Deref, DerefMut};

use bytes::Bytes;
use grapevine_storage::spare::Spare;

/// The pool of spare buffers. Clients send 1 to 2 MiB; larger buffers are freed.
static SPARE: Spare = Spare::new(8, 2 << 20);

/// A buffer with arbitrary contents that returns to the pool when it is dropped.
#[derive(Debug)]
pub(crate) struct Buffer(Vec<u8>, usize);

/// A buffer of `len` bytes.
pub(crate) fn take(len: usize) -> Buffer {
    let mut buffer = SPARE.take();
    if buffer.len() < len {
        // Zeroed once; its old contents need not be copied.
        buffer = vec![0; len];
    }
    Buffer(buffer, len)
}

impl Buffer {
    /// Converts the first `len` bytes to `Bytes`. The buffer stays in use until the last reference is dropped.
    pub(crate) fn into_bytes(mut self, len: usize) -> Bytes {
        self.1 = self.1.min(len);
        Bytes::from_owner(self)
    }
}

impl Deref for Buffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0[..self.1]
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.0[..self.1]
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        SPARE.give(std::mem::take(&mut self.0));
    }
}

#[cfg(test)]
mod tests {
    use super::take;

    #[test]
    fn a_reused_buffer_has_the_requested_length() {
        for len in [0, 10, 3, 7, 5000, 1] {
            let mut buffer = take(len);
            assert_eq!(buffer.len(), len);
            buffer.fill(len as u8);
            let bytes = buffer.into_bytes(len / 2);
            assert_eq!(bytes, vec![len as u8; len / 2]);
        }
    }
}
