//! The routes that an outdated agent gets.

use model::{
    service::container::Protocol,
    traffic::route::{HttpPort, IngressPort, ServiceRoute},
};

#[test]
fn outdated_agent_serves_no_port_whose_rules_it_would_ignore() {
    let tcp = |published| IngressPort { published, target: 8080, ..IngressPort::default() };
    let http = |published, path: &str| IngressPort {
        http: Some(HttpPort { path: path.into(), ..HttpPort::default() }),
        ..tcp(published)
    };
    let restricted =
        IngressPort { allow: vec!["10.23.0.0/16".parse().expect("a network")], ..http(443, "/ws") };
    let ports = vec![
        http(443, "/"),
        restricted,
        http(80, "/"),
        tcp(22),
        IngressPort { protocol: Protocol::Udp, ..tcp(53) },
    ];
    let open = |maintenance| {
        let route = ServiceRoute { ports: ports.clone(), maintenance, ..ServiceRoute::default() };
        Vec::from_iter(route.for_outdated_agent().ports.iter().map(|port| port.published))
    };
    assert_eq!(open(None), [80, 22]);
    assert_eq!(open(Some(String::new())), [22]);
}
