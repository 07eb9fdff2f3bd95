//! Floods by who has no certificate: what they cost is bounded, and who has one does not notice.

use std::{io::ErrorKind, net::Ipv4Addr, time::Duration};

use model::{access::identity::Identity, id::NodeId};
use rpc::tls::ClientTls;
use tokio::{
    io::AsyncReadExt,
    net::{TcpSocket, TcpStream},
};

use crate::cluster::{Cluster, RunningServer, ask, within};

/// A connection from another address than the tests' clients have.
async fn from_elsewhere(server: &RunningServer, last: u8) -> TcpStream {
    let socket = TcpSocket::new_v4().expect("a socket");
    socket.bind((Ipv4Addr::new(127, 0, 0, last), 0).into()).expect("loopback is 127.0.0.0/8");
    socket.connect(server.address).await.expect("connected")
}

fn anonymous(cluster: &Cluster) -> ClientTls {
    ClientTls::anonymous(cluster.ca_pem()).expect("settings")
}

/// As many as a listener has places, and some, from eight addresses.
const FLOOD: usize = 1_200;

#[tokio::test]
async fn addresses_that_never_end_their_handshakes_lose_their_own_places_only() {
    let cluster = Cluster::new(1);
    let server = cluster.serve().await;
    let stranger = within(anonymous(&cluster).connect(&server.address.to_string())).await.expect("connected");
    let mut silent = Vec::new();
    for number in 0..FLOOD {
        silent.push(from_elsewhere(&server, 2 + (number % 8) as u8).await);
    }
    within(ask(&server.channel(cluster.client()))).await.expect("who is known gets an answer");
    within(ask(&server.channel(anonymous(&cluster)))).await.expect("and who is not");
    let end = within(silent[0].read_u8()).await.expect_err("the oldest is closed");
    assert!(matches!(end.kind(), ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset), "{end}");
    drop(stranger);
}

#[tokio::test]
async fn connections_without_a_certificate_are_bounded_and_those_with_one_are_not() {
    let cluster = Cluster::new(1);
    let server = cluster.serve().await;
    let mut strangers = Vec::new();
    for _ in 0..FLOOD {
        strangers
            .push(within(anonymous(&cluster).connect(&server.address.to_string())).await.expect("connected"));
    }
    within(async {
        while server.connections.count() > 1_024 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
    let known = within(ask(&server.channel(cluster.client()))).await.expect("a node is no stranger");
    assert_eq!(known.identity, Identity::Node(NodeId(7)).to_string());
}

#[tokio::test]
async fn a_stranger_who_is_allowed_nothing_is_cut_off_and_a_node_is_not() {
    let cluster = Cluster::new(1);
    let server = cluster.serve_patiently(Duration::from_millis(200)).await;
    let address = server.address.to_string();
    let _node = within(cluster.client().connect(&address)).await.expect("connected");
    let mut stranger = within(anonymous(&cluster).connect(&address)).await.expect("connected");
    let end = within(stranger.read_to_end(&mut Vec::new())).await.expect_err("cut in the middle");
    assert_eq!(end.kind(), ErrorKind::UnexpectedEof, "{end}");
    let left = server.connections.disconnect(|peer| matches!(peer.identity(), Identity::Node(_)));
    assert_eq!(left, 1, "the node is left");
}
