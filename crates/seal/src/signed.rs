//! Values that the managers give to others and must recognise later: an HMAC-SHA256, then the value.

use ring::{digest::SHA256_OUTPUT_LEN, hmac};

/// Returns `value` with a signature in front.
pub fn sign(key: &[u8], value: &[u8]) -> Vec<u8> {
    [hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), value).as_ref(), value].concat()
}

/// Returns the value that [`sign`] was given; `None` if it was altered or signed with another key.
pub fn verify<'a>(key: &[u8], signed: &'a [u8]) -> Option<&'a [u8]> {
    let (tag, value) = signed.split_at_checked(SHA256_OUTPUT_LEN)?;
    hmac::verify(&hmac::Key::new(hmac::HMAC_SHA256, key), value, tag).ok().map(|()| value)
}
