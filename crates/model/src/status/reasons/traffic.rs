//! Reasons about ports, routes and certificates.

#[rustfmt::skip]
macro_rules! traffic { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    CertificateExpired { certificate: String, date: String } =>
        "the certificate {certificate} ended on {date}; clients refuse it: bring another one";
    CertificateExpiring { certificate: String, date: String } =>
        "the certificate {certificate} ends on {date}: bring another one";
    CertificateInUse { secret: String } => "a port presents certificate {secret} again";
    CertificateNotDelivered { secret: String, detail: String } =>
        "certificate {secret} does not come from the managers: {detail}";
    CertificateNotKept { secret: String, detail: String } =>
        "certificate {secret} cannot be kept in memory here: {detail}";
    CertificateOrderFailed { authority: String, host: String, problem: String, minutes: String, meanwhile: Message } =>
        "{authority} has issued no certificate for {host}: {problem}; it is asked again within {minutes} \
         min, {meanwhile}";
    CertificateOrdered { host: String, authority: String } =>
        "a certificate for {host} is ordered from {authority}";
    CertificateReordered { host: String, authority: String, meanwhile: Message } =>
        "a certificate for {host} is ordered from {authority}; {meanwhile}";
    CertificateUnusable { certificate: String, detail: String } =>
        "the certificate{} cannot be used: {detail}",
        when(certificate, format_args!(" {certificate}"));
    CertificateWrongHost { certificate: String, host: String } =>
        "the certificate {certificate} is not for {host}; clients refuse it: bring another one";
    ConnectionsLost { service: String } =>
        "the replica has not reconnected to service {service} since its connections were cut";
    DependencyRestarted { service: String } => "service {service} was restarted";
    EndpointRestoring => "its data is still being read from a backup";
    EndpointStandby => "it stands by for a rollback";
    EndpointStarting => "its checks have not succeeded yet";
    EndpointStopping => "it is being stopped";
    EndpointUnhealthy => "it is unhealthy";
    EndpointUnplaced => "it has no node";
    EndpointUnready => "it is not ready";
    EndpointWithoutEngine { node: String } => "node {node} is back without its container engine";
    HostPortMeetsIngress { kind: String, name: String, service: String } =>
        "{kind} {name} would have it there (mode=host), and it answers for service {service} on every \
         server node";
    InMaintenance { service: String } =>
        "the HTTP ports show the maintenance page; to end that: orchctl service maintenance {service} off";
    InState { state: String } => "it is {state}";
    MaintenanceEnded { service: String } => "service {service} no longer shows its maintenance page";
    MaintenanceNeedsHttp { service: String } =>
        "service {service} has no published HTTP port that could show a maintenance page; publish one with \
         http, or with app_protocol: http";
    MaintenanceStarted { service: String } => "service {service} shows its maintenance page";
    MostRequestsFail { errors: u64, requests: u64, seconds: u64 } =>
        "{errors} of {requests} requests in the last {seconds} s got a status of 500 or more";
    NameShared { other: String, name: String, network: String, found: String } =>
        "traffic: service {other} is called \"{name}\" in network {network} too; it means {found}";
    NameSharedAcrossStacks { other: String, name: String, network: String, found: String } =>
        "traffic: service {other} is called \"{name}\" in network {network} too; a stack finds its own by \
         it, and all others {found}";
    NetworksInternal => "traffic: its networks are internal, so that its own node opens no port for it";
    NoAcmeAuthority { host: String } =>
        "no authority is declared that issues a certificate for {host}: orchctl acme set NAME --directory \
         URL";
    NoEndpoints => "traffic: nobody takes it, so that HTTP ports answer 503 and others close at once";
    NoIngressNode => "no node of class server is up, so that nobody answers on its published ports";
    OldCertificateExpired => "the old one has ended, and clients refuse it";
    OldCertificateServes => "the old one serves until then";
    OnNode { cause: Message, node: String } => "{cause} (on node {node})";
    OtherCertificateServes => "until then its port presents that of its other hosts";
    OutOfRotation { slot: String, why: Message } => "traffic: slot {slot} takes none: {why}";
    PortKeptForRollback { port: String, release: String, service: String } =>
        "port {port} is needed again if release {release} of service {service} goes back; take it when \
         that is done";
    PortModeChangeHeld { port: String, waits_for: String } =>
        "port {port} changes its mode, and would not serve while this release waits for {waits_for}; \
         change it in a release that does not wait, or take another number";
    PortNotOpened { port: u64, detail: String } => "port {port} cannot be opened: {detail}";
    PortRefusesTls => "until then its port refuses TLS";
    PortUsedByIngress { port: String, service: String } =>
        "port {port} answers for service {service} on every server node; take another one, or keep this \
         service off them by a constraint";
    PortUsedOnHost { port: String, kind: String, name: String } =>
        "port {port} belongs to {kind} {name} on the nodes that run it (mode=host); take another one";
    PortsNotOnWorkstation { node: String } =>
        "traffic: ports are open on server nodes, not on workstation {node}; one with mode=host is open \
         where its replica runs";
    ProblemOnNode { node: String } => "on node {node}";
    ProxyDoesNotStart { detail: String } => "the mesh process does not start: {detail}";
    ProxyEnded { detail: String } => "the mesh process ended: {detail}";
    ProxyOutdated =>
        "the mesh process goes on with its former settings and program, because a new one did not start; \
         the agent's log says why. Mend agent.toml and restart the agent";
    ProxyProblem { detail: String } => "{detail}";
    ReachedByName { networks: String } => "its name in network {networks}";
    ReachedByPort { ports: String } => "port {ports}";
    ReachedByPortAndName { ports: String, networks: String } =>
        "port {ports} and its name in network {networks}";
    ReachedInFormerNetwork => "its name in a network that it is leaving";
    Traffic => "traffic";
    TrafficSummary { ready: String, tasks: String, places: Message } =>
        "traffic: {ready} of {tasks} tasks take it, by {places}";
}}}
pub(super) use traffic;
