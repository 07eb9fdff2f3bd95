//! Certificates that begin in this machine's future.
//!
//! The authority never dates ahead. So a certificate of the cluster that begins later than this machine's clock says
//! proves that the clock is behind, as that of a workstation is whose battery is empty. Nodes accept it: they come back
//! by themselves. When it ends is judged as ever, and so is everything on managers, whose clocks date what they sign.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};
use rustls_pki_types::{CertificateDer, UnixTime};

/// Verifies at `now`, or at the certificate's first second where that is later.
pub(super) fn verify_despite_late_clock<T>(
    now: UnixTime,
    verify: impl Fn(UnixTime) -> Result<T, Error>,
) -> Result<T, Error> {
    match verify(now) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext { not_before, .. })) => {
            verify(not_before)
        }
        verdict => verdict,
    }
}

/// A verifier of clients that accepts what begins in this machine's future.
#[derive(Debug)]
pub(super) struct AcceptsEarly<V: ?Sized>(pub(super) Arc<V>);

impl<V: ClientCertVerifier + ?Sized> ClientCertVerifier for AcceptsEarly<V> {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        verify_despite_late_clock(now, |now| self.0.verify_client_cert(end_entity, intermediates, now))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}
