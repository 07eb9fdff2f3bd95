//! Certificates of published ports that are not as they should be.

use anyhow::Result;
use rcgen::{CertificateParams, KeyPair, date_time_ymd};

/// One of a name that ended years ago, with its key, PEM.
///
/// # Errors
/// The machine has no entropy.
pub fn ended(name: &str) -> Result<String> {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256)?;
    let mut params = CertificateParams::new(vec![name.to_owned()])?;
    (params.not_before, params.not_after) = (date_time_ymd(2019, 1, 1), date_time_ymd(2020, 1, 1));
    Ok(params.self_signed(&key)?.pem() + &key.serialize_pem())
}
