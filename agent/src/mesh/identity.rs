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
        Ok(Self { path, identity, written, reloader, tls })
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
        self.written = written;
        let renewed = load(&self.path).and_then(|identity| {
            let credentials = identity.credentials()?;
            self.tls.trust(&identity.authority)?;
            Ok((credentials, identity))
        });
        match renewed {
            Ok((credentials, identity)) => {
                self.reloader.swap(credentials);
                self.identity = identity;
                tracing::info!("the certificate was renewed");
            }
            Err(error) => {
                tracing::warn!(error = %format!("{error:#}"), "the old certificate stays in use");
            }
        }
        true
    }
}

fn modified(path: &Path) -> Option<SystemTime> {
    fs::metadata(path).and_then(|about| about.modified()).ok()
}
