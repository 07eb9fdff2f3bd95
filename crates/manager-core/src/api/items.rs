//! Secrets and configs: sealed before they enter the log, pinned in the declarations that mount them, shown without their values.

use std::{
    cell::LazyCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{
    cluster::sealed::Clear,
    command::Command,
    message,
    node::Node,
    policy::host,
    request::{ApiError, ErrorCode, ItemVersionView, ItemView, Response},
    service::{
        Rollout, Service, ServiceSpec,
        container::ContainerSpec,
        cron::Cron,
        item::{FileMount, Item, ItemKind, ItemSpec, NewVersion},
        task::{Task, TaskState},
    },
    traffic::acme::{authority_for, is_own},
    validate::{
        Problem, is_certificate_for, validate_certificate, validate_certificate_dates, validate_template,
    },
};
use store::Store;

use crate::{
    agents::files::lacking_label, api::releases::may_skip, images::pins::has_same_contents,
    lookup::not_found, pki::Pki, raft::Raft,
};

/// Whether a release is held back that changes more than values. One that failed for a wrong value
/// is mended by the next.
fn is_on_trial(service: &Service) -> bool {
    let held = service.rollout.as_ref().filter(|rollout| rollout.is_held() && !rollout.is_paused_rollback());
    let before = held.and_then(|rollout| service.template_of(rollout.from?));
    before.is_some_and(|before| !has_same_contents(before, &service.spec.template))
}

fn is_running(task: &Task) -> bool {
    task.is_active() && task.observed.state == TaskState::Running
}

/// Names of the services and crons that have a version of a secret or config.
#[derive(Clone, Default)]
struct Users {
    mounted_by: Vec<String>,
    /// Only for a way back.
    kept_for: Vec<String>,
    /// Those of them with a container that has it.
    still_used_by: Vec<String>,
}

fn versions_in(container: &ContainerSpec, kind: ItemKind) -> impl Iterator<Item = (&str, u64)> {
    let mounts = container.files().filter(move |(of, _)| *of == kind);
    mounts.filter_map(|(_, mount)| Some((mount.name.as_str(), mount.version?)))
}

pub(super) fn create_item(
    raft: &Raft,
    pki: &mut Pki,
    spec: ItemSpec,
    value: &Clear,
) -> Result<Command, ApiError> {
    let version = pki.sealed_version(raft, &spec, 1, value)?;
    Ok(Command::CreateItem { spec, version })
}

pub(super) fn update_item(
    raft: &Raft,
    pki: &mut Pki,
    kind: ItemKind,
    name: String,
    value: &Clear,
    has_to_be_same: bool,
    mut except: Vec<String>,
) -> Result<Command, ApiError> {
    let store = raft.store();
    let item = store.item(kind, &name).ok_or_else(|| not_found(&kind.to_string(), &name))?;
    let spec = item.spec.clone();
    let is_certificate = kind == ItemKind::Secret && store.certified_by(&name).next().is_some();
    let problems = match (spec.template, is_certificate) {
        (true, _) => validate_template(value),
        (_, true) => validate_certificate(value),
        _ => Vec::new(),
    };
    if !problems.is_empty() {
        return Err(problems.into());
    }
    let newest = item.newest();
    let present = pki.unseal(raft, item, newest.number).ok();
    let same = present.as_ref() == Some(value);
    let version = if same {
        // Applied it changes nothing, and nobody is told so on an old look.
        let (value, names) = (newest.value.clone(), newest.names.clone());
        NewVersion { number: newest.number, value, size: newest.size, names }
    } else if has_to_be_same {
        let message = message!(ItemImmutable { kind, name });
        return Err(ApiError::new(ErrorCode::Invalid, message));
    } else {
        // Nodes would present it within seconds, and no client would connect any more.
        let problems = is_certificate.then(|| validate_certificate_dates(value, raft.now().wall));
        if let Some(problems) = problems.filter(|problems| !problems.is_empty()) {
            return Err(problems.into());
        }
        if let Some(present) = present.as_ref().filter(|_| is_certificate) {
            keeps_hosts(store, &name, present, value)?;
        }
        let number = newest.number + 1;
        pki.sealed_version(raft, &spec, number, value)?
    };
    let follows = |service: &&Service| {
        let mut mounts = service.spec.template.container.mounts_item(kind, &name);
        !same && !service.removing && !except.contains(&service.spec.name) && mounts.next().is_some()
    };
    if let Some(service) = store.services().filter(follows).find(|service| is_on_trial(service)) {
        let (name, number) = (&service.spec.name, service.template.0);
        let message = message!(ItemUpdateInPausedRelease { number, name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    // Their next containers could not start.
    let crons = store.crons().filter(|_| !same).map(|cron| ("cron", &cron.spec.name, &cron.spec.job));
    let services = store.services().filter(follows).filter(|service| service.job.is_none());
    for (what, user, spec) in crons.chain(services.map(|it| ("service", &it.spec.name, &it.spec))) {
        let mounts = |kind, name| spec.template.container.mounts_item(kind, name).next().is_some();
        let mut lacked = version.names.iter().filter(|secret| !mounts(ItemKind::Secret, secret));
        if let Some(secret) = lacked.next().filter(|_| mounts(kind, &name)) {
            let message = message!(ItemNeedsSecret { what, user, kind, name, secret });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
    }
    for service in store.services().filter(follows).filter(|it| spec.template && it.job.is_none()) {
        let runs = store.replicas_of_service(service.id).filter(|task| is_running(task));
        let mut nodes = runs.filter_map(|task| store.node(task.node?));
        if let Some((key, node)) = nodes.find_map(|node| Some((lacking_label(value, node)?, node))) {
            let message =
                message!(ItemNeedsLabel { service: service.spec.name, node: node.facts.hostname, key });
            return Err(ApiError::new(ErrorCode::Conflict, message));
        }
    }
    let skips = |service: &&Service| service.is_rolling() && may_skip(service);
    let skipping = store.services().filter(follows).filter(skips).map(|it| it.spec.name.clone()).collect();
    except.retain(|name| store.service_by_name(name).is_some());
    Ok(Command::UpdateItem { kind, name, version, except, except_crons: Vec::new(), skipping })
}

/// # Errors
/// The `new` certificate is for no host of the ports that present it, and the `present` one is
/// for some: two files were mixed up. One that only lacks a host is a renewal, and must not
/// fail for that.
fn keeps_hosts(store: &Store, secret: &str, present: &Clear, new: &Clear) -> Result<(), ApiError> {
    let ports = || store.certified_by(secret).flat_map(|service| &service.spec.ports);
    let hosts = || ports().filter(|it| it.presents(secret)).flat_map(|it| &it.http).flat_map(|it| &it.hosts);
    let served = |value| hosts().find(|host| is_certificate_for(value, host));
    let Some(host) = served(present).filter(|_| served(new).is_none()) else { return Ok(()) };
    let message = message!(CertificateNotForHost { secret, host });
    Err(ApiError::new(ErrorCode::Invalid, message))
}

/// # Errors
/// A replica on a node could not start there again once that is `changed`: a template of its
/// names a label which the node has now.
pub(super) fn keeps_labels_of_templates(
    raft: &Raft,
    pki: &Pki,
    node: &Node,
    changed: &Node,
) -> Result<(), ApiError> {
    let store = raft.store();
    let lacked = |mount: &FileMount| {
        let item = store.item(ItemKind::Config, &mount.name).filter(|item| item.spec.template)?;
        let value =
            pki.unseal(raft, item, mount.version?).ok().filter(|it| lacking_label(it, node).is_none())?;
        Some((mount.name.clone(), lacking_label(&value, changed)?))
    };
    let found = store.tasks_on_node(node.id).filter(|task| is_running(task)).find_map(|task| {
        let service = store.service(task.service)?;
        let template = service.template_of(task.template).filter(|it| it.placement.admits(changed))?;
        Some((&service.spec.name, template.container.configs.iter().find_map(lacked)?))
    });
    let Some((service, (config, key))) = found else { return Ok(()) };
    let message = message!(LabelUsedByConfig { node: node.facts.hostname, config, service, key });
    Err(ApiError::new(ErrorCode::Conflict, message))
}

pub(super) fn remove_item(store: &Store, kind: ItemKind, name: String) -> Result<Command, ApiError> {
    let may_return = |service: &&Service| {
        let mut ports = service.previous.iter().flat_map(|previous| &previous.ports);
        (kind == ItemKind::Secret && service.rollout.as_ref().is_some_and(Rollout::is_unfinished))
            && ports.any(|port| port.certificate() == Some(&name))
    };
    if let Some(service) = store.services().find(may_return) {
        let message = message!(CertificateKeptForRollback { name, service: service.spec.name });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    store.item(kind, &name).ok_or_else(|| not_found(&kind.to_string(), &name))?;
    // The entry would name a way back first, and somebody would give that up in vain.
    if let Some(user) = store.own_uses_of_item(kind, &name).next() {
        let message = message!(ItemInUse { kind, name, why: user });
        return Err(ApiError::new(ErrorCode::Conflict, message));
    }
    Ok(Command::RemoveItem { kind, name })
}

/// The secrets that its ports present are there and hold a certificate, as far as this manager can open them.
fn has_certificates(raft: &Raft, pki: &Pki, spec: &ServiceSpec) -> Result<(), ApiError> {
    let mut problems = Vec::new();
    for (position, port) in spec.ports.iter().enumerate() {
        if port.ordered().is_some() {
            let hosts = port.http.iter().flat_map(|http| &http.hosts);
            let strange = hosts.filter(|host| authority_for(raft.store().acme(), host).is_none());
            problems.extend(strange.map(|host| Problem {
                path: format!("ports[{position}].http.tls.secret"),
                message: message!(NoAuthorityForHost { host }),
            }));
        }
        let Some(name) = port.certificate() else { continue };
        let path = format!("ports[{position}].http.tls.secret");
        match raft.store().item(ItemKind::Secret, name) {
            None => {
                let what = format!("secret \"{name}\"");
                problems.push(Problem {
                    path,
                    message: message!(ReferenceMissing {
                        what,
                        advice: host::make_certificate(name),
                        kind: "secret",
                        name
                    }),
                });
            }
            Some(item) => {
                let value = pki.unseal(raft, item, item.newest().number);
                let wrong = value.map_or_else(|_| Vec::new(), |value| validate_certificate(&value));
                problems.extend(wrong.into_iter().map(|wrong| Problem {
                    path: path.clone(),
                    message: message!(CertificateSecretInvalid { name, detail: wrong.message }),
                }));
            }
        }
    }
    if problems.is_empty() { Ok(()) } else { Err(problems.into()) }
}

/// The declaration with the version beside every secret and config that it mounts: the newest where it does not say one.
pub(super) fn with_item_versions(
    raft: &Raft,
    pki: &Pki,
    spec: Arc<ServiceSpec>,
) -> Result<Arc<ServiceSpec>, ApiError> {
    has_certificates(raft, pki, &spec)?;
    if !spec.template.container.has_files() {
        return Ok(spec);
    }
    let mut spec = (*spec).clone();
    let mut problems = Vec::new();
    let container = spec.template.container.clone();
    for (kind, mount) in spec.template.container.files_mut() {
        let path = format!("template.container.{kind}s.{}", mount.name);
        let Some(item) = raft.store().item(kind, &mount.name) else {
            let advice = format!("`orchctl {kind} create` makes one");
            problems.push(Problem {
                path,
                message: message!(ReferenceMissing {
                    what: format!("{kind} of this name"),
                    advice,
                    kind,
                    name: mount.name
                }),
            });
            continue;
        };
        let number = *mount.version.get_or_insert(item.newest().number);
        let Some(version) = item.version(number) else {
            let message = message!(NoSuchItemVersion { number });
            problems.push(Problem { path, message });
            continue;
        };
        for secret in &version.names {
            if container.secrets.iter().all(|mounted| mounted.name != *secret) {
                let message = message!(MountNeedsSecret { secret });
                problems.push(Problem { path: path.clone(), message });
            }
        }
    }
    if problems.is_empty() { Ok(Arc::new(spec)) } else { Err(problems.into()) }
}

pub(super) fn item_views(raft: &Raft, pki: &Pki, kind: ItemKind) -> Response {
    // The managers' own are nobody's to declare: a copy of all declarations has none of them.
    let items = raft.store().items().filter(|item| item.spec.kind == kind && !is_own(&item.spec.name));
    let users = users_of_versions(raft.store(), kind);
    Response::Items(items.map(|item| item_view(raft, pki, item, &users)).collect())
}

pub(super) fn item_with_value(
    raft: &Raft,
    pki: &Pki,
    kind: ItemKind,
    name: &str,
) -> Result<Response, ApiError> {
    let item = raft.store().item(kind, name).ok_or_else(|| not_found(&kind.to_string(), name))?;
    let mut view = item_view(raft, pki, item, &users_of_versions(raft.store(), kind));
    // Nobody reads a secret back.
    view.value = match kind {
        ItemKind::Config => pki.unseal(raft, item, item.newest().number).ok(),
        ItemKind::Secret => None,
    };
    Ok(Response::Item(Box::new(view)))
}

/// Who has each version of the items of a kind. One walk for all: a list has hundreds.
fn users_of_versions(store: &Store, kind: ItemKind) -> BTreeMap<(&str, u64), Users> {
    let mut all = BTreeMap::<_, Users>::new();
    for service in store.services() {
        let own = &service.spec.name;
        let mounted: BTreeSet<_> = versions_in(&service.spec.template.container, kind).collect();
        let kept: BTreeSet<_> = service.containers().flat_map(|it| versions_in(it, kind)).collect();
        kept.difference(&mounted).for_each(|key| all.entry(*key).or_default().kept_for.push(own.clone()));
        // Most services have no older version, and their tasks need no look.
        let tasks = store.tasks_of_service(service.id).take_while(|_| kept != mounted);
        let templates =
            tasks.filter(|it| it.may_have_container()).filter_map(|it| service.template_of(it.template));
        let used: BTreeSet<_> = templates.flat_map(|it| versions_in(&it.container, kind)).collect();
        used.difference(&mounted)
            .for_each(|key| all.entry(*key).or_default().still_used_by.push(own.clone()));
        let ports = service.spec.ports.iter().filter(|_| kind == ItemKind::Secret);
        let names = ports.filter_map(|port| port.certificate().map(str::to_owned).or_else(|| port.ordered()));
        let items = names.filter_map(|name| store.item(kind, &name));
        let presented = items.map(|item| (item.spec.name.as_str(), item.newest().number)).collect();
        mounted.union(&presented).for_each(|key| all.entry(*key).or_default().mounted_by.push(own.clone()));
    }
    for Cron { spec, .. } in store.crons() {
        let mounted: BTreeSet<_> = versions_in(&spec.job.template.container, kind).collect();
        mounted.into_iter().for_each(|key| all.entry(key).or_default().mounted_by.push(spec.name.clone()));
    }
    all
}

fn item_view(raft: &Raft, pki: &Pki, item: &Item, users: &BTreeMap<(&str, u64), Users>) -> ItemView {
    let (newest, value) = (item.newest(), |number| pki.unseal(raft, item, number).ok());
    let present = LazyCell::new(|| value(newest.number));
    let versions = item.versions.iter().map(|version| {
        let same_as_newest = (version.number < newest.number && version.size == newest.size)
            && value(version.number).is_some_and(|own| Some(own) == *present);
        let Users { mounted_by, kept_for, still_used_by } =
            users.get(&(&item.spec.name, version.number)).cloned().unwrap_or_default();
        ItemVersionView {
            number: version.number,
            size: version.size,
            by: version.by.clone(),
            at: version.at,
            mounted_by,
            kept_for,
            still_used_by,
            same_as_newest,
        }
    });
    ItemView {
        spec: item.spec.clone(),
        versions: versions.collect(),
        created: item.created,
        updated: item.updated,
        value: None,
        hidden: false,
    }
}
