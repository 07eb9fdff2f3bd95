//! A mesh process without an agent: the identity that it wants to find, and the agent's end of its control socket.

use std::{
    io::{Read, Write},
    net::TcpStream,
    os::unix::net::UnixStream,
    path::Path,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result};
use mesh::control::{AgentFrame, MeshConfig, MeshFrame};
use model::{
    access::identity::{CertName, Identity},
    id::{ClusterId, MemberId, NodeId},
    time::WallTime,
    traffic::route::PortTls,
};
use pki::{ClusterCa, KeyAndCsr};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use rustls_pki_types::{CertificateDer, pem::PemObject};

use crate::wait;

const CLUSTER: ClusterId = ClusterId(7);
/// How long certificates count: a port says so when its own ends within a week.
const MONTH: Duration = Duration::from_secs(30 * 24 * 3_600);

/// A cluster's authority.
pub struct Authority(ClusterCa);

impl Authority {
    /// A new one.
    ///
    /// # Errors
    /// No entropy.
    pub fn found() -> Result<Self> {
        Ok(Self(ClusterCa::generate(CLUSTER, now()?)?))
    }

    /// The authority's certificate, PEM.
    pub fn pem(&self) -> &str {
        self.0.certificate_pem()
    }

    /// A certificate for the host `orch-manager`, and its key.
    ///
    /// # Errors
    /// No entropy.
    pub fn host(&self, serial: u64) -> Result<(String, String)> {
        self.issue(Identity::Manager(MemberId(1)), serial)
    }

    /// Writes a certificate of [`host`](Self::host) and its key into a directory, for a published
    /// port.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn site(&self, directory: &Path) -> Result<PortTls> {
        let (chain, key) = self.host(1)?;
        let path = directory.join("site.pem").display().to_string();
        std::fs::write(&path, chain + &key)?;
        Ok(PortTls { certificate: path.clone(), key: path, ..PortTls::default() })
    }

    /// Speaks TLS with a port that has such a certificate, without an earlier session and with the
    /// key exchanges that browsers offer. The handshake begins with the first flush, and its end
    /// goes out in one piece with what was written by then.
    ///
    /// # Errors
    /// The authority's certificate cannot be read.
    pub fn greet(&self, socket: TcpStream) -> Result<impl Read + Write + use<>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.pem().as_bytes())?)?;
        let config = ClientConfig::builder_with_provider(https::provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots)
            .with_no_client_auth();
        let connection = ClientConnection::new(config.into(), "orch-manager".try_into()?)?;
        Ok(Greeting(StreamOwned::new(connection, socket)))
    }

    /// Writes a node's identity as the agent does.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn enrol(&self, directory: &Path, node: NodeId) -> Result<()> {
        let (certificate, key) = self.issue(Identity::Node(node), node.0)?;
        let identity = serde_json::json!({
            "format": 1, "cluster": CLUSTER, "node": node, "managers": [],
            "authority": self.pem(), "certificate": certificate, "key": key,
        });
        std::fs::write(directory.join("identity.json"), identity.to_string())?;
        let shared = directory.join("traffic/identity.json");
        if shared.exists() {
            std::fs::write(shared, identity.to_string())?;
        }
        Ok(())
    }

    fn issue(&self, identity: Identity, serial: u64) -> Result<(String, String)> {
        let pair = KeyAndCsr::generate()?;
        let name = CertName { cluster: CLUSTER, identity };
        let certificate = self.0.issue(pair.csr_pem.as_bytes(), &name, MONTH, now()?, serial)?;
        Ok((certificate, pair.key_pem()))
    }
}

/// A stream of rustls would finish its handshake before it takes anything.
struct Greeting(StreamOwned<ClientConnection, TcpStream>);

impl Read for Greeting {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Greeting {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        self.0.conn.writer().write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        self.0.flush()
    }
}

/// The agent's end of a mesh process's control socket.
pub struct Agent {
    stream: UnixStream,
    configured: u64,
}

impl Agent {
    /// Connects to the process that serves a directory, as soon as it listens. Each frame is waited for no longer than `limit`.
    ///
    /// # Errors
    /// Nobody listens within `limit`.
    pub fn connect(directory: &Path, limit: Duration) -> Result<Self> {
        let connect = || UnixStream::connect(directory.join("traffic/mesh.sock")).ok();
        let stream = wait::until("the control socket", limit, connect)?;
        stream.set_read_timeout(Some(limit))?;
        Ok(Self { stream, configured: 0 })
    }

    /// The socket.
    pub fn stream(&self) -> &UnixStream {
        &self.stream
    }

    /// Sends a frame. Who lost the connection hears of it when he reads.
    pub fn send(&mut self, frame: &AgentFrame) {
        let bytes = proto::codec::encode_bare(frame).expect("a frame can be encoded");
        let length = u32::try_from(bytes.len()).expect("a short frame").to_be_bytes();
        drop(self.stream.write_all(&[&length[..], &bytes].concat()));
    }

    /// The next frame.
    ///
    /// # Errors
    /// The process went away, or says nothing.
    pub fn receive(&mut self) -> Result<MeshFrame> {
        let mut length = [0; 4];
        self.stream.read_exact(&mut length).context("a frame of the mesh")?;
        let mut bytes = vec![0; u32::from_be_bytes(length) as usize];
        self.stream.read_exact(&mut bytes).context("a frame of the mesh")?;
        proto::codec::decode_bare(&bytes).context("a frame of the mesh")
    }

    /// Configures it and returns what could not be done.
    ///
    /// # Errors
    /// As [`Agent::receive`].
    pub fn configure(&mut self, config: &MeshConfig) -> Result<Vec<String>> {
        self.configured += 1;
        self.send(&AgentFrame::Configure { number: self.configured, config: Box::new(config.clone()) });
        loop {
            if let MeshFrame::Applied { number, problems, .. } = self.receive()?
                && number == self.configured
            {
                return Ok(problems);
            }
        }
    }
}

fn now() -> Result<WallTime> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).context("a clock before 1970")?;
    Ok(WallTime(u64::try_from(since.as_micros())?))
}
