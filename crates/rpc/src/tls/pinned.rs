//! The joiner's first contact: no authority is known yet, only its fingerprint from the join token.
//!
//! A manager sends its authority's certificate behind its own. Where one of the certificates sent has the token's
//! fingerprint, it becomes the root, and the chain is verified against it as usual: signature, validity, and the name
//! that only managers have. So an impostor needs the authority's key, and a node of the same cluster is no manager.

use std::sync::Arc;

use ring::digest::{SHA256, digest};
use rustls::Error;
use rustls::client::{WebPkiServerVerifier, danger::ServerCertVerifier};

use super::verifier::{refused, verifier};
use super::{TlsError, provider, root_of};

/// Accepts the managers of the one cluster whose authority has the fingerprint.
pub(super) fn pinned(fingerprint: [u8; 32]) -> Arc<dyn ServerCertVerifier> {
    verifier(move |chain, now| {
        let found = chain.intermediates.iter().find(|sent| digest(&SHA256, sent).as_ref() == fingerprint);
        let authority = found.ok_or_else(|| {
            let expected = fingerprint.iter().map(|byte| format!("{byte:02x}")).collect();
            refused(TlsError::WrongFingerprint { expected })
        })?;
        let roots = root_of(authority.clone().into_owned()).map_err(refused)?;
        let managers = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build();
        chain.verify(&*managers.map_err(|error| Error::General(error.to_string()))?, now)
    })
}
