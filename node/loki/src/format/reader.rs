//! Reads integers and strings from a byte slice, with bounds checks.

use anyhow::{Context, Result, bail, ensure};

const TRUNCATED: &str = "the data is truncated";

/// The bytes that have not been read yet. Fixed-size integers are big-endian.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn at(data: &'a [u8], offset: usize) -> Result<Self> {
        data.get(offset..).map(Reader).context(TRUNCATED)
    }

    /// Starts at the last `length` bytes.
    pub(crate) fn tail(data: &'a [u8], length: usize) -> Result<Self> {
        Self::at(data, data.len().checked_sub(length).context(TRUNCATED)?)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        self.0.split_off(..length).context(TRUNCATED)
    }

    /// Takes `length` bytes and verifies the CRC-32C behind them.
    pub(crate) fn checked(&mut self, length: usize) -> Result<&'a [u8]> {
        let data = self.take(length)?;
        ensure!(self.u32()? == crc32c::crc32c(data), "a checksum does not match");
        Ok(data)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N)?.try_into()?)
    }

    pub(crate) fn u8(&mut self) -> Result<u8> {
        self.0.split_off_first().copied().context(TRUNCATED)
    }

    pub(crate) fn u16(&mut self) -> Result<u16> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn u64(&mut self) -> Result<u64> {
        self.array().map(u64::from_be_bytes)
    }

    /// A little-endian integer of up to eight bytes.
    pub(crate) fn little_endian(&mut self, bytes: usize) -> Result<usize> {
        Ok(self.take(bytes)?.iter().rfold(0, |number, byte| number << 8 | usize::from(*byte)))
    }

    /// An unsigned LEB128 integer.
    pub(crate) fn uvar(&mut self) -> Result<usize> {
        let mut number = 0;
        for (at, byte) in self.0.iter().take(10).enumerate() {
            number |= usize::from(byte & 0x7F) << (7 * at);
            if *byte < 0x80 {
                self.0 = &self.0[at + 1..];
                return Ok(number);
            }
        }
        bail!("an integer is truncated or too long")
    }

    /// A zigzag-encoded LEB128 integer.
    pub(crate) fn svar(&mut self) -> Result<i64> {
        self.uvar().map(|number| (number >> 1) as i64 ^ -((number & 1) as i64))
    }

    /// A length and that many bytes.
    pub(crate) fn string(&mut self) -> Result<&'a [u8]> {
        let length = self.uvar()?;
        self.take(length)
    }

    /// Like `string`. Invalid UTF-8 is replaced.
    pub(crate) fn text(&mut self) -> Result<String> {
        Ok(String::from_utf8_lossy(self.string()?).into_owned())
    }
}

/// Appends what [`Reader::uvar`] reads.
pub(crate) fn put_uvar(out: &mut Vec<u8>, number: usize) {
    prost::encoding::encode_varint(number as u64, out);
}

/// Appends what [`Reader::svar`] reads.
pub(crate) fn put_svar(out: &mut Vec<u8>, number: i64) {
    put_uvar(out, (number << 1 ^ number >> 63) as usize);
}

/// Appends what [`Reader::string`] reads.
pub(crate) fn put_string(out: &mut Vec<u8>, bytes: &[u8]) {
    put_uvar(out, bytes.len());
    out.extend_from_slice(bytes);
}
