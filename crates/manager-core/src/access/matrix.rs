//! Every request with who may ask it: one table, which the decision is held against in a unit test, and a running cluster, caller by
//! caller, in `cargo xtask scenario trust`.
//!
//! A new request does not compile without a name in [`Kind`], and a name not without its [`Row`]. Allowed requests of the table change nothing
//! that matters: what they name is not there, or is as they want it. Where that cannot be, a row [says so](Row::changes).
//!
//! The table speaks of this world: services `ispyb` (label `app=mx`, image [`IMAGE`], on node `n1`) and `shop` (`app=shop`, on node `n2`), node `n1` with
//! the label `line=id23`, volume `shop` and networks `shop` and `front` as [`volume`] says, cron `report` (`app=mx`), secrets `ispyb` (`app=mx`) and `shop` (`app=shop`), freezes `beam` (`line=id23`) and `machine` (all nodes),
//! user `viewer`, deploy token `ci`.

use std::{sync::Arc, time::Duration};

use model::{
    access::{
        UserChange, UserRole, UserSpec, Verb,
        binding::ExchangeRequest,
        dashboard::SessionChange,
        deployer::TokenDigest,
        identity::{Identity, JoinRole},
        share::ShareSpec,
    },
    cluster::{ClusterSettings, Object, ObjectKind, backup::SealTo, sealed::Clear},
    exec::{Exec, Upload, Work},
    id::{Generation, MemberId, TokenId},
    login::{LogInRequest, LoginMethodSpec, Password, Proof, Provider},
    node::{
        Availability, Facts, NodeSpec,
        freeze::{FreezeSpec, Window},
        session::LogOptions,
    },
    registry::Secret,
    request::{ExecEnd, JoinRequest, NodeChange, ReenrolRequest, Request, TaskFilter},
    service::{
        Mode, RestartCondition, RolloutStep, ServiceSpec, TemplateVersion,
        container::{Mount, MountSource},
        cron::CronSpec,
        item::{FileMount, ItemKind, ItemSpec},
        job::JobPolicy,
    },
    stack::{StackAction, StackRequest},
    time::ClusterTime,
    traffic::{
        Span,
        network::NetworkSpec,
        route::{HttpPort, IngressPort, PortTls},
    },
    volume::{DataWork, VolumeSpec},
};

/// What `ispyb` and `shop` run.
pub const IMAGE: &str =
    "registry.example/mx/ispyb@sha256:aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa";
/// The join token of the row of [`Kind::Join`].
pub const JOIN_TOKEN: TokenId = TokenId(5);
/// Where `shop` is published.
pub const PORT: u16 = 8_081;
/// What nothing is called.
const NOTHING: &str = "nothing";

/// Who asks. Whoever else there is (a stranger, somebody who was removed) may ask nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Caller {
    /// A user with the role admin.
    Admin,
    /// A user with the role operator.
    Operator,
    /// A user with the role `team:app=mx`.
    Team,
    /// A user with the role `beamline:line=id23`.
    Beamline,
    /// A user with the role viewer.
    Viewer,
    /// The bearer of a deploy token for `ispyb` that allows all that one can.
    Deployer,
    /// Manager 1, with its own certificate.
    Manager,
    /// Node `n1`, with its own certificate.
    Node,
    /// The bearer of [`JOIN_TOKEN`].
    Joiner,
    /// Somebody without any proof.
    Nobody,
}

impl Caller {
    /// All, with the letters that rows have for them.
    pub const ALL: [(Self, char); 10] = [
        (Self::Admin, 'A'),
        (Self::Operator, 'O'),
        (Self::Team, 'T'),
        (Self::Beamline, 'B'),
        (Self::Viewer, 'V'),
        (Self::Deployer, 'D'),
        (Self::Manager, 'M'),
        (Self::Node, 'N'),
        (Self::Joiner, 'J'),
        (Self::Nobody, 'X'),
    ];
}

/// A request and who may ask it.
#[derive(Debug, Clone)]
pub struct Row {
    /// The request's kind and, of some, what is special.
    pub name: String,
    /// The request.
    pub request: Request,
    /// The letters of those who may.
    pub allowed: &'static str,
    /// Allowed, it would change the world: only those are tried who may not.
    pub changes: bool,
}

impl Row {
    /// Whether a caller may.
    pub fn allows(&self, caller: Caller) -> bool {
        Caller::ALL.iter().any(|(of, letter)| *of == caller && self.allowed.contains(*letter))
    }

    /// Whether it brings a proof of its own, which is judged next: that of the table is a wrong one.
    pub fn is_proof(&self) -> bool {
        matches!(Kind::of(&self.request), Kind::Join | Kind::Reenrol | Kind::Exchange | Kind::LogIn)
    }
}

macro_rules! kinds {
    ($($name:ident)*; $($special:ident: $pattern:pat,)*) => {
        /// A request without what it holds.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[allow(missing_docs, reason = "the names are those of the requests")]
        pub enum Kind { $($name,)* $($special,)* }

        impl Kind {
            /// All.
            pub const ALL: &[Self] = &[$(Self::$name,)* $(Self::$special,)*];

            /// Of a request.
            pub fn of(request: &Request) -> Self {
                match request {
                    $($pattern => Self::$special,)*
                    $(Request::$name { .. } => Self::$name,)*
                }
            }
        }
    };
}

kinds! {
    CreateService Preview UpdateService ScaleServices SetMaintenance RollbackService ReturnTo Deploy SteerRollout
    Stack GetStacks RemoveService UpdateNode RemoveNode CreateToken RevokeToken SetSettings TransferLeader RemoveMember
    ReplaceMember UpdateMember Put Delete SuspendCron RunCron Rebalance Join RenewCertificate UpdateUser
    CertifyUser ListServices GetService ListTasks List GetNetwork GetEndpoints ListNodes GetNode
    ListMembers ListTokens GetStatus GetTraffic Explain Watch Logs Stats Exec Whoami CanI GetAudit
    CheckPolicies UpdateItem RotateKey GetItem GetKeys Exchange LogIn ListLogins Reenrol JudgeJoiner
    ListJoiners RevokeInitCertificate ChangeSession CheckSession RotateAuthority FinishRotation
    GetAuthority NoteRefusal NoteExec Backup MoveVolume ConfirmRestore SetVolumeHome;
    // The objects that are not plain have rules of their own.
    SetCron: Request::Put { object: Object::Cron(_), .. },
    CreateNetwork: Request::Put { object: Object::Network(_), .. },
    CreateUser: Request::Put { object: Object::User(_), .. },
    SetLoginMethod: Request::Put { object: Object::LoginMethod { .. }, .. },
    CreateDeployToken: Request::Put { object: Object::DeployToken { .. }, .. },
    CreateItem: Request::Put { object: Object::Item { .. }, .. },
    RemoveCron: Request::Delete { kind: ObjectKind::Cron, .. },
    ListCrons: Request::List(ObjectKind::Cron),
    RemoveNetwork: Request::Delete { kind: ObjectKind::Network, .. },
    ListNetworks: Request::List(ObjectKind::Network),
    RemoveUser: Request::Delete { kind: ObjectKind::User, .. },
    ListUsers: Request::List(ObjectKind::User),
    RemoveLoginMethod: Request::Delete { kind: ObjectKind::LoginMethod, .. },
    ListLoginMethods: Request::List(ObjectKind::LoginMethod),
    RemoveDeployToken: Request::Delete { kind: ObjectKind::DeployToken, .. },
    ListDeployTokens: Request::List(ObjectKind::DeployToken),
    RemoveItem: Request::Delete { kind: ObjectKind::Item(_), .. },
    ListItems: Request::List(ObjectKind::Item(_)),
}

/// The table: a row for each kind, three for each kind of object, then what somebody may do to their own and not to others'.
pub fn rows() -> Vec<Row> {
    let objects = ObjectKind::PLAIN.iter().flat_map(|kind| objects(*kind));
    Kind::ALL.iter().map(|kind| row(*kind)).chain(objects).chain(foreign()).collect()
}

/// Declaring, forgetting and listing objects of a kind.
fn objects(kind: ObjectKind) -> [Row; 3] {
    let (allowed, object) = declared(kind);
    let row =
        |verb, allowed, request| Row { name: format!("{verb} {kind}"), request, allowed, changes: false };
    [
        row("put", allowed, Request::put(object)),
        // A team is told that there is none; it may remove its own.
        row(
            "delete",
            if matches!(kind, ObjectKind::DeployBinding | ObjectKind::Alert) { "AT" } else { allowed },
            Request::delete(kind, NOTHING),
        ),
        row("list", READERS, Request::List(kind)),
    ]
}

/// Who may declare and forget an object of a kind, and one of them. Unless it is said here: admins.
fn declared(kind: ObjectKind) -> (&'static str, Object) {
    match kind {
        ObjectKind::Freeze => ("AOB", Object::Freeze(freeze("run", &[("line", "id23")]))),
        ObjectKind::Volume | ObjectKind::Share => ("AO", kind.empty().expect("a plain kind")),
        _ => ("A", of_other_team(kind.empty().expect("a plain kind"))),
    }
}

/// Without a team, the object would become that of the team that asks.
fn of_other_team(mut object: Object) -> Object {
    object.team_mut().into_iter().for_each(|team| *team = "app=shop".parse().ok());
    object
}

/// The row of a kind.
pub fn row(kind: Kind) -> Row {
    let (allowed, request) = ask(kind);
    Row { name: format!("{kind:?}"), request, allowed, changes: kind == Kind::RevokeInitCertificate }
}

/// Everybody whom the cluster knows as a person.
const PEOPLE: &str = "AOTBV";
/// Who reads: people and managers.
const READERS: &str = "AOTBVM";

fn ask(kind: Kind) -> (&'static str, Request) {
    let nothing = || NOTHING.to_owned();
    let ispyb = || "ispyb".to_owned();
    match kind {
        Kind::CreateService => ("AOT", Request::CreateService(service("ispyb", "mx").into())),
        Kind::Preview => {
            ("AOT", Request::Preview(Box::new(Request::CreateService(service("ispyb2", "mx").into()))))
        }
        Kind::UpdateService => ("AOT", update(service("ispyb", "mx"))),
        Kind::ScaleServices => ("AOT", Request::ScaleServices(vec![(ispyb(), 1)])),
        Kind::RollbackService => ("AOTD", Request::RollbackService(ispyb())),
        Kind::ReturnTo => {
            let release = Some(TemplateVersion(99));
            ("AOTD", Request::ReturnTo { service: ispyb(), release, note: Box::default() })
        }
        Kind::Deploy => ("AOTD", deploy("ispyb")),
        Kind::SteerRollout => ("AOT", steer(RolloutStep::Resume)),
        Kind::SetMaintenance => ("AOT", Request::SetMaintenance { service: ispyb(), enabled: false }),
        Kind::RemoveService => ("AOT", Request::RemoveService(nothing())),
        Kind::Stack => {
            let request = StackRequest { name: nothing(), action: StackAction::Remove, dry_run: false };
            ("AOT", Request::Stack(Box::new(request)))
        }
        Kind::GetStacks => (READERS, Request::GetStacks(None)),
        Kind::UpdateNode => ("AOB", drain(NOTHING)),
        Kind::RemoveNode => ("A", Request::RemoveNode { node: nothing(), force: false }),
        Kind::CreateToken => ("A", token()),
        Kind::RevokeToken => ("A", Request::RevokeToken(TokenId(99))),
        Kind::SetSettings => ("A", Request::SetSettings(ClusterSettings::default())),
        Kind::TransferLeader => ("AM", Request::TransferLeader { to: Some(MemberId(99)) }),
        Kind::RemoveMember => ("A", Request::RemoveMember(MemberId(99))),
        Kind::ReplaceMember => ("M", Request::ReplaceMember { address: String::new(), csr: String::new() }),
        Kind::UpdateMember => ("M", Request::UpdateMember { address: String::new(), version: String::new() }),
        Kind::CreateNetwork => {
            let labels = [("app".to_owned(), "shop".to_owned())].into();
            ("AO", Request::put(Object::Network(NetworkSpec { labels, ..NetworkSpec::default() })))
        }
        Kind::RemoveNetwork => ("AO", Request::delete(ObjectKind::Network, nothing())),
        Kind::Put => ("AOB", Request::put(declared(ObjectKind::Freeze).1)),
        Kind::Delete => ("AOB", Request::delete(ObjectKind::Freeze, NOTHING)),
        Kind::SetCron => ("AOT", Request::put(Object::Cron(cron("mx")))),
        // What is not there is nobody's: whoever has a role is told so.
        Kind::RemoveCron => (PEOPLE, Request::delete(ObjectKind::Cron, nothing())),
        Kind::SuspendCron => ("AOT", Request::SuspendCron { name: "report".into(), suspended: true }),
        Kind::RunCron => (PEOPLE, Request::RunCron(nothing())),
        Kind::Rebalance => ("AO", Request::Rebalance),
        Kind::Join => ("JX", join()),
        Kind::RenewCertificate => ("AOTBVMN", Request::RenewCertificate { csr: String::new(), key: None }),
        Kind::CreateUser => ("A", Request::put(Object::User(user()))),
        Kind::UpdateUser => {
            ("A", Request::UpdateUser { user: "viewer".into(), change: UserChange::default() })
        }
        Kind::RemoveUser => ("A", Request::delete(ObjectKind::User, nothing())),
        Kind::RevokeInitCertificate => ("A", Request::RevokeInitCertificate),
        Kind::CertifyUser => ("A", Request::CertifyUser { user: "viewer".into(), csr: String::new() }),
        Kind::ListServices => (READERS, Request::ListServices),
        Kind::GetService => ("AOTBVMD", Request::GetService(ispyb())),
        Kind::ListTasks => (READERS, Request::ListTasks(TaskFilter::default())),
        Kind::ListNetworks => (READERS, Request::List(ObjectKind::Network)),
        Kind::List => (READERS, Request::List(ObjectKind::Freeze)),
        Kind::ListCrons => (READERS, Request::List(ObjectKind::Cron)),
        Kind::GetNetwork => (READERS, Request::GetNetwork(nothing())),
        Kind::GetEndpoints => (READERS, Request::GetEndpoints(ispyb())),
        Kind::ListNodes => (READERS, Request::ListNodes),
        Kind::GetNode => (READERS, Request::GetNode("n2".into())),
        Kind::ListMembers => (READERS, Request::ListMembers),
        Kind::ListTokens => (READERS, Request::ListTokens),
        Kind::GetStatus => (READERS, Request::GetStatus),
        Kind::GetTraffic => (READERS, Request::GetTraffic { of: None, span: Span::Hour }),
        Kind::Explain => (READERS, Request::Explain(ispyb())),
        Kind::Watch => ("AOTBVMD", Request::Watch { after: None, until: None, stack: None }),
        Kind::Logs => ("AOTBVMD", logs("ispyb")),
        Kind::Stats => (READERS, Request::Stats { of: Some(ispyb()), follow: false }),
        Kind::Exec => ("AOT", exec("ispyb")),
        Kind::ListUsers => (READERS, Request::List(ObjectKind::User)),
        Kind::Whoami => ("AOTBVMD", Request::Whoami),
        Kind::CanI => (READERS, Request::CanI { verb: Verb::Deploy, object: Some("shop".into()) }),
        Kind::CreateDeployToken => {
            let (spec, ttl, digest) = (Box::default(), Duration::from_secs(1), TokenDigest([1; 32]));
            ("A", Request::put(of_other_team(Object::DeployToken { spec, ttl, digest })))
        }
        Kind::RemoveDeployToken => ("AT", Request::delete(ObjectKind::DeployToken, nothing())),
        Kind::ListDeployTokens => (READERS, Request::List(ObjectKind::DeployToken)),
        Kind::GetAudit => ("A", Request::GetAudit { after: 0 }),
        Kind::CheckPolicies => (READERS, Request::CheckPolicies { with: None, ownership: false }),
        Kind::CreateItem => {
            ("AOT", Request::put(Object::Item { spec: secret("ispyb", "mx"), value: Clear::new(vec![1]) }))
        }
        Kind::UpdateItem => ("AOT", change_secret(NOTHING)),
        Kind::RemoveItem => {
            ("AOT", Request::Delete { kind: ObjectKind::Item(ItemKind::Secret), name: nothing() })
        }
        Kind::RotateKey => ("A", Request::RotateKey),
        Kind::ListItems => (READERS, Request::List(ObjectKind::Item(ItemKind::Secret))),
        Kind::GetItem => (READERS, Request::GetItem { kind: ItemKind::Secret, name: "shop".into() }),
        Kind::GetKeys => (READERS, Request::GetKeys),
        Kind::Exchange => ("X", exchange()),
        Kind::SetLoginMethod => {
            ("A", Request::put(Object::LoginMethod { spec: Box::new(login_method()), password: None }))
        }
        Kind::RemoveLoginMethod => ("A", Request::delete(ObjectKind::LoginMethod, nothing())),
        Kind::ChangeSession => (PEOPLE, Request::ChangeSession(SessionChange::Close(TokenDigest([1; 32])))),
        Kind::CheckSession => (PEOPLE, Request::CheckSession(TokenDigest([1; 32]))),
        Kind::LogIn => ("X", log_in()),
        Kind::ListLoginMethods => (READERS, Request::List(ObjectKind::LoginMethod)),
        Kind::ListLogins => ("AOTBVMX", Request::ListLogins),
        Kind::Reenrol => ("NX", Request::Reenrol(Box::new(reenrol()))),
        Kind::JudgeJoiner => ("A", Request::JudgeJoiner { joiner: nothing(), approve: true }),
        Kind::ListJoiners => (READERS, Request::ListJoiners),
        // The certificate is not the authority's.
        Kind::RotateAuthority => ("A", Request::RotateAuthority { current: nothing(), successor: None }),
        Kind::FinishRotation => ("A", Request::FinishRotation { current: nothing(), leave_behind: true }),
        Kind::GetAuthority => (READERS, Request::GetAuthority),
        // Sealed to nobody: it is not valid.
        Kind::Backup => ("AM", Request::Backup(SealTo::Recipients(Vec::new()))),
        // No restore is pending.
        Kind::ConfirmRestore => ("A", Request::ConfirmRestore { keep_credentials: false }),
        Kind::MoveVolume => ("AO", Request::MoveVolume { volume: nothing(), to: None, replace: false }),
        Kind::SetVolumeHome => ("A", Request::SetVolumeHome { volume: nothing(), node: nothing() }),
        // Without a task, which is refused.
        Kind::NoteExec => ("M", Request::NoteExec(Box::new(ExecEnd::new(Identity::Anonymous, "exec", "")))),
        Kind::NoteRefusal => {
            ("M", Request::NoteRefusal { who: Identity::Anonymous, source: nothing(), reason: String::new() })
        }
    }
}

/// What is there, tried by those whose it is not.
fn foreign() -> Vec<Row> {
    let row = |what: &str, allowed, request: Request, changes| {
        let name = format!("{:?} ({what})", Kind::of(&request));
        Row { name, request, allowed, changes }
    };
    let harmless = |what, allowed, request| row(what, allowed, request, false);
    let changing = |what, allowed, request| row(what, allowed, request, true);
    let shop = || "shop".to_owned();
    let label = NodeChange { set_labels: vec![("line".into(), "id23".into())], ..NodeChange::default() };
    let promoted = UserChange { roles: Some(vec![UserRole::Admin]), ..UserChange::default() };
    vec![
        harmless("another's", "AO", Request::CreateService(service("shop", "shop").into())),
        harmless("another's", "AO", update(service("shop", "shop"))),
        harmless("given away", "AO", update(service("ispyb", "shop"))),
        harmless("a team's", "AOT", Request::put(Object::Network(nameless_network("mx")))),
        harmless("another's", "AO", Request::put(Object::Network(nameless_network("shop")))),
        harmless("another's secret", "AO", update(mounting("shop"))),
        harmless("another's certificate", "AO", update(presenting("shop"))),
        harmless("another's volume", "AO", update(with_volume("shop"))),
        harmless("snapshots of another's volume", "AO", snapshots("shop")),
        harmless("images for a node", "A", images(NOTHING)),
        harmless("another's network", "AO", update(in_network("shop", None))),
        harmless("a shared network", "AOT", update(in_network("front", None))),
        harmless("another's name", "AO", update(in_network("front", Some("shop")))),
        harmless("a name of the site", "AO", update(in_network("front", Some("ldap.example.org")))),
        harmless("a path of another's host", "AO", update(at_path("/shop/login"))),
        harmless("a path of one's own", "AOT", update(at_path("/ispyb"))),
        changing("another's volume", "AO", Request::put(Object::Volume(volume("shop", "ispyb").into()))),
        changing("another's", "AO", Request::put(Object::Share(everybody("network/shop")))),
        changing("another's", "AO", Request::delete(ObjectKind::Network, shop())),
        harmless("own and another's", "AO", Request::ScaleServices(vec![("ispyb".into(), 1), (shop(), 1)])),
        harmless("another's", "AO", Request::RollbackService(shop())),
        harmless("another's", "AO", deploy("shop")),
        changing("another's", "AO", Request::RemoveService(shop())),
        changing("own line", "AOB", drain("n1")),
        changing("another line", "AO", drain("n2")),
        changing("a label", "A", Request::UpdateNode { node: "n1".into(), change: label }),
        changing("that is up", "A", Request::RemoveNode { node: "n1".into(), force: true }),
        changing("itself", "AM", Request::RemoveMember(MemberId(1))),
        changing("another", "A", Request::RemoveMember(MemberId(2))),
        changing("all nodes", "AO", Request::put(Object::Freeze(freeze("run", &[])))),
        changing("all nodes", "AO", unfreeze("machine")),
        changing("own line", "AOB", unfreeze("beam")),
        changing("given away", "AO", Request::put(Object::Cron(cron("shop")))),
        changing("a team's", "AOT", Request::RunCron("report".into())),
        changing("a team's", "AOT", Request::delete(ObjectKind::Cron, "report")),
        changing("to admin", "A", Request::UpdateUser { user: "viewer".into(), change: promoted }),
        changing("another", "A", Request::delete(ObjectKind::User, "viewer")),
        changing("itself", "A", Request::delete(ObjectKind::DeployToken, "ci")),
        harmless("another's", READERS, Request::GetService(shop())),
        harmless("another's", "AOVM", logs("shop")),
        harmless("another's", "AO", exec("shop")),
        changing("another's", "AO", change_secret("shop")),
        changing(
            "another's",
            "AO",
            Request::Delete { kind: ObjectKind::Item(ItemKind::Secret), name: shop() },
        ),
    ]
}

/// `ispyb` or `shop` as it is declared.
pub fn service(name: &str, app: &str) -> ServiceSpec {
    let labels = [("app".to_owned(), app.to_owned())].into();
    let mut spec =
        ServiceSpec { name: name.into(), labels, mode: Mode::Replicated(1), ..ServiceSpec::default() };
    spec.template.container.image = IMAGE.into();
    spec
}

/// Cron `report` as it is declared: once a year.
pub fn cron(app: &str) -> Arc<CronSpec> {
    let mut job = service("report", app);
    job.job = Some(JobPolicy::default());
    job.template.restart.condition = RestartCondition::None;
    let schedule = "1 1 1 1 *".into();
    CronSpec { name: "report".into(), schedule, job: job.into(), ..CronSpec::default() }.into()
}

/// A secret as it is declared.
pub fn secret(name: &str, app: &str) -> ItemSpec {
    let labels = [("app".to_owned(), app.to_owned())].into();
    ItemSpec { kind: ItemKind::Secret, name: name.into(), labels, template: false }
}

/// A freeze whose window is far away.
pub fn freeze(name: &str, nodes: &[(&str, &str)]) -> FreezeSpec {
    let nodes = nodes.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    // 2100-01-01, for an hour.
    let from = 4_102_444_800_000_000;
    let windows = vec![Window { from: ClusterTime(from), until: ClusterTime(from + 3_600_000_000) }];
    FreezeSpec { name: name.into(), nodes, windows, reason: String::new() }
}

fn unfreeze(name: &str) -> Request {
    Request::delete(ObjectKind::Freeze, name)
}

fn mounting(secret: &str) -> ServiceSpec {
    let mut spec = service("ispyb", "mx");
    spec.template.container.secrets = vec![FileMount { name: secret.into(), ..FileMount::default() }];
    spec
}

fn presenting(secret: &str) -> ServiceSpec {
    let http = HttpPort { tls: Some(PortTls::of_secret(secret)), ..HttpPort::default() };
    let port = IngressPort {
        published: 8443,
        target: 80,
        http: Some(http),
        proxy_protocol: false,
        ..IngressPort::default()
    };
    ServiceSpec { ports: vec![port], ..service("ispyb", "mx") }
}

/// Who has `shop` (`app=shop`), and what `front` is shared with everybody: in the world of the table `shop` mounts the one volume, is in
/// both networks, and answers below `/shop` of port [`PORT`].
pub fn volume(name: &str, service: &str) -> VolumeSpec {
    let labels = [("app".to_owned(), if service == "shop" { "shop" } else { "mx" }.to_owned())].into();
    VolumeSpec { name: name.into(), service: service.into(), labels, ..VolumeSpec::default() }
}

/// A share with all teams.
pub fn everybody(resource: &str) -> ShareSpec {
    ShareSpec { name: resource.into(), with: vec![model::access::share::all_teams()] }
}

/// One that is refused for its name, whoever makes it.
fn nameless_network(app: &str) -> NetworkSpec {
    NetworkSpec { labels: [("app".to_owned(), app.to_owned())].into(), ..NetworkSpec::default() }
}

fn with_volume(name: &str) -> ServiceSpec {
    let mut spec = service("ispyb", "mx");
    let source = MountSource::Volume(name.into());
    let mount = Mount {
        source,
        target: "/data".into(),
        read_only: true,
        cache: false,
        shared: false,
        subpath: String::new(),
        propagation: Default::default(),
    };
    spec.template.container.mounts = vec![mount];
    spec
}

fn in_network(network: &str, alias: Option<&str>) -> ServiceSpec {
    let mut spec = service("ispyb", "mx");
    spec.template.container.networks = vec![network.into()];
    spec.aliases = alias.map(|alias| (network.to_owned(), vec![alias.to_owned()])).into_iter().collect();
    spec
}

fn at_path(path: &str) -> ServiceSpec {
    ServiceSpec { ports: vec![port(path)], ..service("ispyb", "mx") }
}

/// Port [`PORT`] with the requests below a path.
pub fn port(path: &str) -> IngressPort {
    let http = HttpPort { path: path.into(), ..HttpPort::default() };
    IngressPort {
        published: PORT,
        target: 80,
        http: Some(http),
        proxy_protocol: false,
        ..IngressPort::default()
    }
}

/// On a generation that is long gone.
fn update(spec: ServiceSpec) -> Request {
    let service = if spec.name == "shop" { "shop" } else { "ispyb" };
    Request::UpdateService {
        service: service.into(),
        expected: Generation(1),
        spec: spec.into(),
        keeps_image: false,
    }
}

/// The image that it has.
fn deploy(service: &str) -> Request {
    Request::Deploy { service: service.into(), image: IMAGE.into(), note: Box::default() }
}

fn steer(step: RolloutStep) -> Request {
    Request::SteerRollout { service: "ispyb".into(), release: None, step }
}

fn drain(node: &str) -> Request {
    let change = NodeChange { availability: Some(Availability::Drain), ..NodeChange::default() };
    Request::UpdateNode { node: node.into(), change }
}

fn logs(of: &str) -> Request {
    Request::Logs { of: of.into(), options: LogOptions::default() }
}

/// A command without a program, which nobody runs.
fn exec(of: &str) -> Request {
    Request::Exec { of: of.into(), exec: Box::default() }
}

/// On a node that there is not.
fn snapshots(of: &str) -> Request {
    let work = DataWork { node: Some(NOTHING.into()), ..DataWork::default() };
    let exec = Exec { work: Work::Data(Box::new(work)), ..Exec::default() };
    Request::Exec { of: of.into(), exec: Box::new(exec) }
}

/// For a node that there is not.
fn images(node: &str) -> Request {
    let upload = Upload { digest: "0".repeat(64), size: 1 };
    let exec = Exec { work: Work::Load(upload), ..Exec::default() };
    Request::Exec { of: node.into(), exec: Box::new(exec) }
}

fn change_secret(name: &str) -> Request {
    Request::UpdateItem {
        kind: ItemKind::Secret,
        name: name.into(),
        value: Clear::new(vec![1]),
        same: false,
        except: Vec::new(),
    }
}

fn token() -> Request {
    let (role, ttl) = (JoinRole::Agent, Duration::from_secs(1));
    Request::CreateToken { role, ttl, uses: 1, node_spec: NodeSpec::default() }
}

/// A node that would come, but for its request for a certificate.
fn join() -> Request {
    Request::Join(Box::new(JoinRequest {
        role: JoinRole::Agent,
        token: JOIN_TOKEN,
        secret: vec![0; 32],
        csr: String::new(),
        facts: Facts { hostname: "n9".into(), ..Facts::default() },
        address: String::new(),
        listens: false,
        key: None,
    }))
}

/// An ID token that is none.
fn exchange() -> Request {
    let (id_token, digest) = (Secret::new("e30.e30.e30"), TokenDigest([1; 32]));
    Request::Exchange(Box::new(ExchangeRequest { id_token, binding: None, digest, proof: None }))
}

fn login_method() -> LoginMethodSpec {
    let provider = Provider::Ldap(Box::default());
    LoginMethodSpec { name: NOTHING.into(), provider, rules: Vec::new(), life: Duration::ZERO }
}

fn log_in() -> Request {
    let proof = Proof::Password { user: "ann".into(), password: Password::new("wrong") };
    Request::LogIn(Box::new(LogInRequest { method: NOTHING.into(), proof, csr: String::new() }))
}

/// A certificate that is none.
fn reenrol() -> ReenrolRequest {
    ReenrolRequest { certificate: String::new(), csr: String::new(), serial: 0, key: None, own: true }
}

fn user() -> UserSpec {
    UserSpec { name: "x".into(), roles: vec![UserRole::Viewer], life: Duration::from_secs(60) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_has_a_row_with_a_request_of_its_own() {
        for kind in Kind::ALL {
            assert_eq!(Kind::of(&row(*kind).request), *kind);
        }
    }

    #[test]
    fn rows_name_callers_by_letters_that_there_are() {
        for row in rows() {
            let known = |letter: char| Caller::ALL.iter().any(|(_, known)| *known == letter);
            assert!(row.allowed.chars().all(known), "{}: {}", row.name, row.allowed);
        }
    }
}
