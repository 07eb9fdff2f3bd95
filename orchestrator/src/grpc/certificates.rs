//! Certificates that come with a call and not by a handshake: from a manager that hands the call
//! on, or from a browser.

use std::{
    collections::HashMap,
    sync::{Mutex, PoisonError},
};

use model::time::WallTime;
use pki::{CaCertificate, CertificateError, LeafCertificate};

/// Who a certificate speaks for, or why it does not.
pub type Verdict = Result<LeafCertificate, CertificateError>;

/// Verifies certificates. A signature costs more than the rest of a call, so one that was accepted
/// is not verified again within the same second under the same authorities. That changes no
/// verdict: certificates begin and end at whole seconds.
#[derive(Default)]
pub struct Verifier(Mutex<Accepted>);

/// Never more than can be verified in one second.
#[derive(Default)]
struct Accepted {
    /// Since 1970.
    second: u64,
    authorities: String,
    by_der: HashMap<Vec<u8>, LeafCertificate>,
}

impl Verifier {
    /// Judges a certificate (DER) by the authorities (PEM; empty while none is known).
    ///
    /// # Errors
    /// The authorities cannot be read.
    pub fn verify(&self, authorities: &str, der: &[u8], now: WallTime) -> Result<Verdict, CertificateError> {
        let second = now.0 / 1_000_000;
        let accepted = || {
            let mut accepted = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            if accepted.second != second || accepted.authorities != authorities {
                *accepted = Accepted { second, authorities: authorities.to_owned(), by_der: HashMap::new() };
            }
            accepted
        };
        if let Some(known) = accepted().by_der.get(der) {
            return Ok(Ok(known.clone()));
        }
        let trusted =
            if authorities.is_empty() { Vec::new() } else { CaCertificate::all_from_pem(authorities)? };
        let mut verdicts = trusted.iter().map(|authority| authority.verify(der, now));
        // Of several authorities the one that issued it says more than that it is another's.
        let verdict = verdicts.find(|verdict| !matches!(verdict, Err(CertificateError::WrongCa { .. })));
        if let Some(Ok(leaf)) = &verdict {
            accepted().by_der.insert(der.to_vec(), leaf.clone());
        }
        Ok(verdict
            .unwrap_or_else(|| Err(CertificateError::Unacceptable("another authority issued it".into()))))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use model::{
        access::identity::{CertName, Identity},
        id::{ClusterId, MemberId},
    };
    use pki::{ClusterCa, KeyAndCsr};

    use super::*;

    #[test]
    fn an_accepted_certificate_ends_with_its_last_second_and_with_its_authority() {
        let at = |millis: u64| WallTime((1_800_000_000_000 + millis) * 1_000);
        let [ca, other] = [(); 2].map(|()| ClusterCa::generate(ClusterId(1), at(0)).unwrap());
        let name = CertName { cluster: ClusterId(1), identity: Identity::Manager(MemberId(1)) };
        let csr = KeyAndCsr::generate().unwrap().csr_pem;
        let issued = ca.issue(csr.as_bytes(), &name, Duration::from_secs(60), at(0), 1).unwrap();
        let der = LeafCertificate::der_from_pem(&issued).unwrap().to_vec();
        let mut altered = der.clone();
        *altered.last_mut().unwrap() ^= 1;

        let verifier = Verifier::default();
        let accepts = |by: &str, der: &[u8], millis| verifier.verify(by, der, at(millis)).unwrap().is_ok();
        for (by, shown, millis) in [
            (other.certificate_pem(), &der, 60_500),
            ("", &der, 60_500),
            (ca.certificate_pem(), &altered, 60_500),
            (ca.certificate_pem(), &der, 61_000),
        ] {
            assert!(accepts(ca.certificate_pem(), &der, 60_400));
            assert!(!accepts(by, shown, millis), "{millis}");
        }
    }
}
