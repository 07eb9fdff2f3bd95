//! Who this node is: read from the agent's file, and again when the agent has renewed its certificate.

use std::{
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::Result;
use model::id::{ClusterId, NodeId};
use rpc::tls::{CertReloader, NodeTls};

use crate::identity::{FILE, Identity, load};

/// The node's identity, as it lies in the agent's directory. The agent replaces the file as a whole.
#[derive(Debug)]
pub struct Paper {
    path: PathBuf,
    identity: Identity,
    written: Option<SystemTime>,
    /// The last try to read it has failed, and that was logged.
    is_failing: bool,
    reloader: CertReloader,
    tls: NodeTls,
}

impl Paper {
    /// Reads it.
    ///
    /// # Errors
    /// The node has not joined, or the file is damaged or unusable.
    pub fn read(directory: &Path) -> Result<Self> {
        let path = directory.join(FILE);
        let written = modified(&path);
        let identity = load(&path)?;
        let reloader = CertReloader::new(identity.credentials()?);
        let spoken = [mesh::peer_stream::ALPN, super::peers::images::ALPN];
        let tls = NodeTls::new(&identity.authority, identity.cluster, reloader.clone(), &spoken)?;
        Ok(Self { path, identity, written, is_failing: false, reloader, tls })
    }

    /// Which node this is.
    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    /// The cluster's authority, as a bundle.
    pub fn authority(&self) -> &str {
        &self.identity.authority
    }

    /// How it meets other nodes.
    pub fn tls(&self) -> NodeTls {
        self.tls.clone()
    }

    /// Of which cluster.
    pub fn cluster(&self) -> ClusterId {
        self.identity.cluster
    }

    /// Takes up a certificate that the agent has renewed; connections keep the one that they began with. Whether there was another one.
    pub fn refresh(&mut self) -> bool {
        let written = modified(&self.path);
        if written == self.written {
            return false;
        }
        let renewed = load(&self.path).and_then(|identity| {
            let credentials = identity.credentials()?;
            self.tls.trust(&identity.authority)?;
            Ok((credentials, identity))
        });
        match renewed {
            Ok((credentials, identity)) => {
                self.reloader.swap(credentials);
                // Not before: a process that is out of descriptors has to try again.
                (self.identity, self.written, self.is_failing) = (identity, written, false);
                tracing::info!("the certificate was renewed");
                true
            }
            Err(error) => {
                if !std::mem::replace(&mut self.is_failing, true) {
                    tracing::warn!(error = %format!("{error:#}"), "the old certificate stays in use");
                }
                false
            }
        }
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|about| about.modified()).ok()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use model::{
        access::identity::{CertName, Identity as Who},
        time::WallTime,
    };
    use pki::{ClusterCa, KeyAndCsr};

    use super::*;
    use crate::identity::Given;

    #[test]
    fn a_renewed_identity_that_could_not_be_read_is_taken_up_at_the_next_look() {
        let (cluster, node, now) = (ClusterId(1), NodeId(2), WallTime(1_800_000_000_000_000));
        let (ca, pair) = (ClusterCa::generate(cluster, now).unwrap(), KeyAndCsr::generate().unwrap());
        let (name, life) = (CertName { cluster, identity: Who::Node(node) }, Duration::from_secs(86_400));
        let [old, renewed] = [1, 2].map(|serial| {
            let certificate = ca.issue(pair.csr_pem.as_bytes(), &name, life, now, serial).unwrap();
            let given = Given { cluster, node, authority: ca.certificate_pem().to_owned(), certificate };
            Identity::new(given, pair.key_pem(), Vec::new())
        });
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join(FILE);
        let write = |text: Vec<u8>| {
            fs::write(&path, text).unwrap();
            fs::File::open(&path).unwrap().set_modified(UNIX_EPOCH).unwrap();
        };
        fs::write(&path, serde_json::to_vec(&old).unwrap()).unwrap();
        let mut paper = Paper::read(directory.path()).unwrap();

        write(Vec::new());
        paper.refresh();
        write(serde_json::to_vec(&renewed).unwrap());

        assert_eq!([paper.refresh(), paper.refresh()], [true, false]);
        assert_eq!(paper.identity.certificate, renewed.certificate);
    }
}
