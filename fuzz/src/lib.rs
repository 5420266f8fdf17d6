//! Code that several fuzz targets share.

#[cfg(feature = "security")]
pub mod provider;
#[cfg(feature = "storage")]
pub mod storage;

/// Splits an input at each byte 0xFF, which UTF-8 never contains. Unlike a length prefix, a separator survives insertions.
pub fn parts(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    input.split(|&byte| byte == 0xFF)
}

/// Whether `bytes` contain `text`.
pub fn contains(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}
