//! Everything of a request that is not a service's declaration.

use std::time::Duration;

use super::{
    container::exec_work,
    item::{validate_item, validate_value},
    job::validate_cron,
    login,
    policy::validate_policy,
    resources::{counted_name, node_resources},
    service::{at_most, canary, validate_scale, validate_service},
    traffic::validate_network,
};
use crate::{
    access::{
        Label, MAX_LIFE, MAX_ROLES, Scope, UserRole,
        binding::ExchangeRequest,
        deployer::{DeployTokenSpec, MAX_DEPLOY_TOKEN_TTL, granted},
        identity::JoinRole,
        share::Resource,
    },
    audit::MAX_TEXT,
    cluster::{
        ClusterSettings, Object, ObjectKind,
        backup::{MAX_PASSPHRASE, MAX_PUBLIC_KEY, MAX_RECIPIENTS, MIN_PASSPHRASE, SealTo},
    },
    id::Reference,
    node::{Facts, NodeSpec, counted::MAX_DEVICES},
    problems::{MAX_FACT, MAX_JOB, Problem, Problems, labels, sentence},
    registry::DefaultRegistry,
    request::{JoinRequest, NodeChange, Request},
    service::ReleaseNote,
    text,
    traffic::network::AddressPool,
};

/// How long a join token may live.
pub const MAX_TOKEN_TTL: Duration = Duration::from_secs(30 * 24 * 3600);
/// How often a join token may be used.
pub const MAX_TOKEN_USES: u32 = 1_000;
/// A name, an id or the beginning of one; `SERVICE.SLOT` with a host's name is the longest.
const MAX_REFERENCE: usize = 320;
/// A certificate request of a 4096-bit key has about 2 KiB.
const MAX_CSR: usize = 16 << 10;
/// Below this a busy machine's pauses look like its end.
const MIN_PATIENCE: Duration = Duration::from_millis(500);
const MAX_PATIENCE: Duration = Duration::from_secs(24 * 3600);
/// Networks of one cluster.
const MAX_POOL: u16 = 256;
/// Addresses that nobody has on the internet: the first byte, and the second ones from and to (RFC 1918, RFC 6598).
const PRIVATE: [(u8, u8, u8); 4] = [(10, 0, 255), (172, 16, 31), (192, 168, 168), (100, 64, 127)];
/// Things that a node cannot do.
const MAX_PROBLEMS: usize = 16;
/// Pulls at once: more than the nodes of any cluster.
const MAX_PULLS: u32 = 10_000;
/// Bytes of an ID token; managers read no more.
const MAX_ID_TOKEN: usize = 16 << 10;
/// The secret of a token.
const MAX_SECRET: usize = 256;

/// All that is wrong with a request, whatever it asks; empty when it is valid. Whether what it names exists, and whether the
/// caller may, is not asked here.
pub fn validate_request(request: &Request) -> Vec<Problem> {
    let mut problems = Problems::default();
    match request {
        Request::CreateService(spec) => problems.0.extend(validate_service(spec)),
        Request::Preview(change) if change.can_be_previewed() => {
            problems.0.extend(validate_request(change));
        }
        Request::Preview(_) => {
            problems.add("preview", "only what declares, rolls back or removes an object can be previewed");
        }
        Request::UpdateService { service, spec, .. } => {
            reference(&mut problems, "service", service);
            problems.0.extend(validate_service(spec));
        }
        Request::Stack(request) => problems.0.extend(super::stack::validate_stack(request)),
        Request::ScaleServices(scales) => problems.0.extend(validate_scale(scales)),
        Request::UpdateNode { node, change } => {
            reference(&mut problems, "node", node);
            problems.0.extend(validate_node_change(change));
        }
        Request::Put { object: Object::Network(spec), .. } => problems.0.extend(validate_network(spec)),
        Request::CreateToken { role, ttl, uses, node_spec } => {
            problems.0.extend(validate_token(*role, *ttl, *uses, node_spec));
        }
        Request::SetSettings(settings) => problems.0.extend(validate_settings(settings)),
        Request::UpdateMember { address, version } => {
            problems.0.extend(validate_address("address", address));
            fact(&mut problems, "version", version);
        }
        Request::ReplaceMember { address, csr } => {
            problems.0.extend(validate_address("address", address));
            certificate_request(&mut problems, csr);
        }
        Request::Join(join) => validate_join(&mut problems, join),
        Request::RenewCertificate { csr, .. } => certificate_request(&mut problems, csr),
        Request::RotateAuthority { current, .. } | Request::FinishRotation { current, .. } => {
            certificate(&mut problems, "current", current);
        }
        Request::MoveVolume { volume, to, .. } => {
            problems.judge("volume", text::volume_name(volume));
            to.iter().for_each(|to| reference(&mut problems, "to", to));
        }
        Request::SetVolumeHome { volume, node } => {
            problems.judge("volume", text::volume_name(volume));
            reference(&mut problems, "node", node);
        }
        Request::JudgeJoiner { joiner, .. } => reference(&mut problems, "joiner", joiner),
        Request::Reenrol(reenrol) => {
            certificate_request(&mut problems, &reenrol.csr);
            certificate(&mut problems, "certificate", &reenrol.certificate);
        }
        Request::ReturnTo { service, note, .. } => {
            reference(&mut problems, "service", service);
            release_note(&mut problems, note);
        }
        Request::Deploy { service, image, note } => {
            reference(&mut problems, "service", service);
            problems.judge("image", text::image(image));
            release_note(&mut problems, note);
        }
        Request::RollbackService(of)
        | Request::SteerRollout { service: of, .. }
        | Request::RemoveService(of)
        | Request::SetMaintenance { service: of, .. }
        | Request::Delete { kind: ObjectKind::Network, name: of }
        | Request::GetNetwork(of)
        | Request::GetEndpoints(of)
        | Request::GetService(of)
        | Request::GetNode(of)
        | Request::Explain(of)
        | Request::RemoveNode { node: of, .. }
        | Request::Logs { of, .. } => reference(&mut problems, "reference", of),
        Request::ListTasks(filter) => {
            filter.service.iter().for_each(|of| reference(&mut problems, "service", of));
            filter.node.iter().for_each(|of| reference(&mut problems, "node", of));
        }
        Request::Put { object, expected: Some(_), .. } if !object.has_generation() => {
            problems.add("expected", format!("{} have no generations", object.kind().plural()));
        }
        Request::Put { object: Object::Cron(spec), .. } => problems.0.extend(validate_cron(spec)),
        Request::Delete { kind: ObjectKind::Registry, name } => {
            problems.judge("host", text::registry_host(name));
        }
        // Named after what it shares.
        Request::Delete { kind: ObjectKind::Share, name } => {
            problems.judge("name", name.parse::<Resource>().map(drop));
        }
        Request::Delete { kind: ObjectKind::Volume, name } => problems.judge("name", text::volume_name(name)),
        Request::Put { object: Object::User(spec), .. } => {
            problems.judge("name", text::user_name(&spec.name));
            user(&mut problems, Some(&spec.roles), Some(spec.life));
        }
        Request::UpdateUser { user: of, change } => {
            reference(&mut problems, "user", of);
            user(&mut problems, change.roles.as_deref(), change.life);
        }
        Request::CertifyUser { user, csr } => {
            reference(&mut problems, "user", user);
            certificate_request(&mut problems, csr);
        }
        Request::Delete { kind: ObjectKind::User, name: of } => reference(&mut problems, "user", of),
        Request::CanI { object, .. } | Request::Stats { of: object, .. } => {
            object.iter().for_each(|of| reference(&mut problems, "object", of));
        }
        Request::Put { object: Object::DeployToken { spec, ttl, .. }, .. } => {
            deploy_token(&mut problems, spec, *ttl)
        }

        Request::CheckPolicies { with, .. } => {
            problems.0.extend(with.iter().flat_map(|spec| validate_policy(spec)))
        }
        Request::List(ObjectKind::User)
        | Request::RevokeInitCertificate
        | Request::Whoami
        | Request::ChangeSession(_)
        | Request::CheckSession(_)
        | Request::RevokeToken(_)
        | Request::TransferLeader { .. }
        | Request::RemoveMember(_)
        | Request::Rebalance
        | Request::ListServices
        | Request::GetStacks(_)
        | Request::List(_)
        | Request::ListNodes
        | Request::ListMembers
        | Request::ListTokens
        | Request::GetStatus
        | Request::Watch { .. }
        | Request::GetAudit { .. }
        | Request::RotateKey
        | Request::ConfirmRestore { .. }
        | Request::GetKeys
        | Request::ListLogins
        | Request::ListJoiners
        | Request::GetAuthority => {}
        Request::GetTraffic { of, .. } => {
            of.iter().for_each(|of| reference(&mut problems, "reference", of));
        }
        Request::Exec { of, exec } => {
            reference(&mut problems, "reference", of);
            exec_work(&mut problems, exec);
        }
        Request::NoteExec(end) => {
            for (path, text) in [("verb", &end.verb), ("task", &end.task), ("outcome", &end.outcome)] {
                problems.line(path, text, MAX_REFERENCE);
            }
        }
        Request::NoteRefusal { source, reason, .. } => {
            let line = |text: &str| !text.is_empty() && text.len() <= MAX_TEXT;
            for (path, text) in [("source", source), ("reason", reason)] {
                problems.ensure(line(text), path, || format!("write 1 to {MAX_TEXT} bytes"));
            }
        }
        Request::Put { object: Object::Item { spec, value }, .. } => {
            problems.0.extend(validate_item(spec, value))
        }
        Request::UpdateItem { name, value, .. } => {
            problems.judge("name", text::item_name(name));
            problems.0.extend(validate_value(value));
        }
        Request::Delete { kind: ObjectKind::Item(_), name } | Request::GetItem { name, .. } => {
            problems.judge("name", text::item_name(name));
        }
        Request::Backup(to) => seal_to(&mut problems, to),
        Request::Exchange(exchange) => self::exchange(&mut problems, exchange),
        Request::Put { object: Object::LoginMethod { spec, password }, .. } => {
            login::method(&mut problems, spec, password.as_ref())
        }

        Request::LogIn(request) => {
            login::request(&mut problems, request);
            certificate_request(&mut problems, &request.csr);
        }
        Request::Put { object, .. } => object.check(&mut problems),
        Request::Delete { name, .. } | Request::SuspendCron { name, .. } | Request::RunCron(name) => {
            problems.judge("name", text::dns_label(name))
        }
    }
    problems.0
}

fn seal_to(problems: &mut Problems, to: &SealTo) {
    match to {
        SealTo::Passphrase(passphrase) => {
            let fits = (MIN_PASSPHRASE..=MAX_PASSPHRASE).contains(&passphrase.len());
            problems.ensure(fits, "passphrase", || {
                format!("a passphrase has {MIN_PASSPHRASE} to {MAX_PASSPHRASE} bytes")
            });
        }
        SealTo::Recipients(keys) => {
            let fits = (1..=MAX_RECIPIENTS).contains(&keys.len());
            problems.ensure(fits, "recipients", || format!("name 1 to {MAX_RECIPIENTS} public keys"));
            for (place, key) in keys.iter().enumerate() {
                let fits = key.starts_with("age1") && key.len() <= MAX_PUBLIC_KEY;
                problems.ensure(fits, format!("recipients[{place}]"), || {
                    "write a public key as age-keygen prints it: age1…".into()
                });
            }
        }
    }
}

fn release_note(problems: &mut Problems, note: &ReleaseNote) {
    problems.ensure(note.job.len() <= MAX_JOB && !note.job.contains(char::is_control), "job", || {
        format!("{} bytes; at most {MAX_JOB} in one line are kept with the release", note.job.len())
    });
    if let Some(policy) = &note.canary {
        canary(problems, "canary", policy);
    }
    despite(problems, note.despite_freeze.as_deref());
}

/// What a user may do, and for how long without asking again.
pub(super) fn user(problems: &mut Problems, roles: Option<&[UserRole]>, life: Option<Duration>) {
    if let Some(roles) = roles {
        problems.ensure(!roles.is_empty(), "roles", || "a user has at least one role: --role ROLE".into());
        problems.at_most(roles.len(), MAX_ROLES, "roles", "roles");
        for (place, role) in roles.iter().enumerate() {
            let path = format!("roles[{place}]");
            problems.ensure(!roles[..place].contains(role), &path, || format!("{role} is there twice"));
            match role {
                UserRole::Team(Scope::Name(name)) | UserRole::TeamViewer(Scope::Name(name)) => {
                    problems.judge(&path, text::object_name(name))
                }
                UserRole::Team(Scope::Label(Label { key, value }))
                | UserRole::TeamViewer(Scope::Label(Label { key, value }))
                | UserRole::Beamline(Label { key, value }) => {
                    labels(problems, &path, &[(key.clone(), value.clone())].into());
                }
                UserRole::Admin | UserRole::Operator | UserRole::Viewer => {}
            }
        }
    }
    if let Some(life) = life {
        problems.ensure((Duration::from_secs(1)..=MAX_LIFE).contains(&life), "life", || {
            format!("{life:?}; a user's certificate lives for 1 s to 30 days")
        });
    }
}

/// What a problem says of an ID token is that it is wrong, never what it is.
fn exchange(problems: &mut Problems, exchange: &ExchangeRequest) {
    let length = exchange.id_token.reveal().len();
    problems.ensure(length <= MAX_ID_TOKEN, "id_token", || {
        format!("it has {length} bytes; at most {MAX_ID_TOKEN} are read")
    });
    exchange.binding.iter().for_each(|name| problems.judge("binding", text::dns_label(name)));
}

fn deploy_token(problems: &mut Problems, spec: &DeployTokenSpec, ttl: Duration) {
    granted(problems, spec);
    problems.ensure(ttl >= Duration::from_secs(1) && ttl <= MAX_DEPLOY_TOKEN_TTL, "ttl", || {
        format!("{ttl:?}; a deploy token lives for 1 s to 90 days")
    });
}

fn despite(problems: &mut Problems, reason: Option<&str>) {
    if let Some(reason) = reason {
        problems.ensure(!reason.trim().is_empty(), "despite_freeze", || "write why".into());
        sentence(problems, "despite_freeze", reason);
    }
}

/// All that is wrong with what an admin decides about a node.
pub fn validate_node_spec(spec: &NodeSpec) -> Vec<Problem> {
    let mut problems = Problems::default();
    labels(&mut problems, "labels", &spec.labels);
    node_resources(&mut problems, "resources", &spec.resources, 1);
    problems.0
}

/// All that is wrong with a change of a node.
pub fn validate_node_change(change: &NodeChange) -> Vec<Problem> {
    let mut problems = Problems::default();
    despite(&mut problems, change.despite_freeze.as_deref());
    labels(&mut problems, "set_labels", &change.set_labels.iter().cloned().collect());
    for key in &change.remove_labels {
        problems.judge("remove_labels", text::label_key(key));
        let set = change.set_labels.iter().any(|(name, _)| name == key);
        problems.ensure(!set, "remove_labels", || format!("{} is set and removed at once", text::quote(key)));
    }
    let names = change.set_labels.iter().map(|(name, _)| name);
    let distinct: std::collections::BTreeSet<_> = names.collect();
    problems
        .ensure(distinct.len() == change.set_labels.len(), "set_labels", || "a label is set twice".into());
    node_resources(&mut problems, "resources", &change.resources, 0);
    problems.0
}

/// All that is wrong with a wish for a join token.
pub fn validate_token(role: JoinRole, ttl: Duration, uses: u32, node_spec: &NodeSpec) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.ensure(ttl >= Duration::from_secs(1) && ttl <= MAX_TOKEN_TTL, "ttl", || {
        format!("{ttl:?}; a token lives for 1 s to 30 days")
    });
    problems.ensure((1..=MAX_TOKEN_USES).contains(&uses), "uses", || {
        format!("{uses}; a token has 1 to {MAX_TOKEN_USES} uses")
    });
    problems.ensure(role == JoinRole::Agent || *node_spec == NodeSpec::default(), "node_spec", || {
        "a manager is no node: class and labels are for agents' tokens".into()
    });
    problems.0.extend(validate_node_spec(node_spec));
    problems.0
}

/// All that is wrong with settings.
pub fn validate_settings(settings: &ClusterSettings) -> Vec<Problem> {
    let mut problems = Problems::default();
    let patience = &settings.patience;
    let spans =
        [("server", patience.server, MAX_PATIENCE), ("workstation", patience.workstation, MAX_PATIENCE)];
    at_most(&mut problems, "patience", &spans);
    for (name, span, _) in spans {
        problems.ensure(span >= MIN_PATIENCE, format!("patience.{name}"), || {
            format!("{span:?}; below {MIN_PATIENCE:?} a busy node would be taken for a dead one")
        });
    }
    let pulls = settings.pulls.0;
    problems.ensure((1..=MAX_PULLS).contains(&pulls), "pulls", || {
        format!("{pulls}; 1 to {MAX_PULLS} nodes may pull at once")
    });
    if let DefaultRegistry::Host(host) = &settings.default_registry {
        problems.judge("default_registry", text::registry_host(host));
    }
    validate_pool(&mut problems, &settings.pool);
    problems.0
}

/// Networks get addresses that belong to nobody else anywhere.
fn validate_pool(problems: &mut Problems, pool: &AddressPool) {
    let whole = pool.base.octets()[2..] == [0, 0];
    problems.ensure(whole, "pool.base", || {
        format!("{}; networks begin at addresses such as 10.128.0.0", pool.base)
    });
    let some = (1..=MAX_POOL).contains(&pool.networks);
    problems.ensure(some, "pool.networks", || {
        format!("{}; a pool has 1 to {MAX_POOL} networks, a /16 each", pool.networks)
    });
    let inside = |range: &(u8, u8, u8)| {
        let first = u32::from(pool.base) >> 16;
        let last = first + u32::from(pool.networks).saturating_sub(1);
        let number = |second: u8| u32::from(range.0) << 8 | u32::from(second);
        (number(range.1)..=number(range.2)).contains(&first) && last <= number(range.2)
    };
    problems.ensure(!some || PRIVATE.iter().any(inside), "pool.base", || {
        format!("{pool} is not private as a whole; choose it out of 10.0.0.0/8, 172.16.0.0/12, 192.168.0.0/16 or 100.64.0.0/10")
    });
}

/// What is wrong with `host:port`.
pub fn validate_address(path: &str, address: &str) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.judge(path, text::address(address));
    problems.0
}

/// All that is wrong with what an agent says of its machine: an agent may be anything.
pub fn validate_facts(facts: &Facts) -> Vec<Problem> {
    let mut problems = Problems::default();
    problems.judge("facts.hostname", text::host_name(&facts.hostname));
    labels(&mut problems, "facts.labels", &facts.labels);
    facts.mesh.iter().for_each(|address| problems.judge("facts.mesh", text::address(address)));
    problems.at_most(facts.problems.len(), MAX_PROBLEMS, "facts.problems", "problems");
    problems.at_most(facts.devices.len(), MAX_DEVICES, "facts.devices", "devices");
    // They go into one entry of the log.
    problems.at_most(
        facts
            .volumes
            .iter()
            .chain(&facts.volumes_with_options)
            .chain(&facts.local_repositories)
            .map(|name| name.len() + 8)
            .sum(),
        1 << 20,
        "facts.volumes",
        "bytes",
    );
    for device in &facts.devices {
        fact(&mut problems, "facts.devices", device);
        let (kind, _) = device.split_once('=').unwrap_or((device, ""));
        problems.judge("facts.devices", counted_name(kind));
    }
    for (position, problem) in facts.problems.iter().enumerate() {
        fact(&mut problems, &format!("facts.problems[{position}]"), problem.as_str());
        let is_bounded = problem.clipped(MAX_FACT).size() == problem.size();
        problems.ensure(is_bounded, format!("facts.problems[{position}]"), || {
            "the fields of its reason are too large".to_owned()
        });
    }
    let texts = [
        ("os", &facts.os),
        ("arch", &facts.arch),
        ("kernel", &facts.kernel),
        ("engine", &facts.engine),
        ("engine_api", &facts.engine_api),
        ("agent", &facts.agent),
    ];
    for (name, value) in texts {
        fact(&mut problems, &format!("facts.{name}"), value);
    }
    problems.0
}

fn validate_join(problems: &mut Problems, join: &JoinRequest) {
    problems.at_most(join.secret.len(), MAX_SECRET, "secret", "bytes");
    certificate_request(problems, &join.csr);
    problems.0.extend(validate_facts(&join.facts));
    if join.role == JoinRole::Manager {
        problems.0.extend(validate_address("address", &join.address));
    }
}

fn certificate_request(problems: &mut Problems, csr: &str) {
    let right = csr.len() <= MAX_CSR && csr.trim_start().starts_with("-----BEGIN");
    problems.ensure(right, "csr", || format!("not a PEM certificate request of at most {MAX_CSR} bytes"));
}

fn certificate(problems: &mut Problems, path: &str, certificate: &str) {
    let right = certificate.len() <= MAX_CSR && certificate.trim_start().starts_with("-----BEGIN");
    problems.ensure(right, path, || format!("not a PEM certificate of at most {MAX_CSR} bytes"));
}

fn reference(problems: &mut Problems, path: &str, of: &Reference) {
    let right = (1..=MAX_REFERENCE).contains(&of.len()) && of.bytes().all(|byte| byte.is_ascii_graphic());
    problems.ensure(right, path, || {
        format!("{} names nothing; write a name, an id, or the beginning of an id", text::quote(of))
    });
}

fn fact(problems: &mut Problems, path: &str, value: &str) {
    problems.ensure(value.len() <= MAX_FACT && !value.contains(char::is_control), path, || {
        format!("at most {MAX_FACT} bytes on one line")
    });
}
