//! Volumes, as a file declares them and as a service mounts them.

use std::{collections::BTreeMap, path::Path};

use declaration::swarm;
use model::service::{
    ServiceSpec,
    container::{Mount, MountSource, Propagation, Tmpfs},
};
use serde_json::Value;

use super::{
    Known,
    section::{Notes, Section, Verdict, scalar, short_volume},
};

/// The engine ignores `z` and `Z` too on a node without SELinux.
const NO_RELABELLING: &str = "on nodes with SELinux, label the path there (chcon -Rt container_file_t)";
const DESKTOP_ONLY: &str = "consistency is a setting of Docker Desktop";

/// What a declared volume is, and whether nobody may write to it.
pub(super) type Source = (MountSource, bool);

/// A volume of the top level.
pub(super) fn declared(name: &str, mut section: Section<'_>, known: &mut Known) -> Source {
    let (name, is_external) = super::named(name, &mut section, known);
    if is_external {
        known.external_volumes.insert(name.clone());
    }
    let driver = section.text("driver").unwrap_or_else(|| "local".into());
    let options: BTreeMap<String, String> = section.labels("driver_opts").into_iter().collect();
    section.ignore(&[("labels", "volumes get the cluster's labels")]);
    section.notes.check(&section.at("driver_opts"), swarm::check_bind_options(&driver, &options));
    let (source, is_read_only) = MountSource::of_driver(name, driver, options);
    section.finish();
    (source, is_read_only)
}

/// Lists a service's external volumes, which no node may create for it.
pub(super) fn require_external(spec: &mut ServiceSpec, known: &Known) {
    let external = spec.template.container.volumes().filter(|it| known.external_volumes.contains(*it));
    spec.external_volumes = external.map(str::to_owned).collect();
}

/// What a service mounts by one entry of `volumes`, and the entry's `create_host_path`.
pub(super) fn entry(
    value: Value,
    service: &Section<'_>,
    position: usize,
    known: &Known,
) -> Option<(Mount, Option<bool>)> {
    let path = format!("{}[{position}]", service.at("volumes"));
    let notes = service.notes;
    if let Some(text) = scalar(&value) {
        return short(&text, &path, service, known).map(|mount| (mount, None));
    }
    let mut section = Section::new(&path, value, notes);
    let kind = section.text("type").unwrap_or_else(|| "volume".into());
    let mut source = section.text("source");
    if source.take_if(|text| text.is_empty()).is_some() && kind == "volume" {
        // Compose accepts it too, and files rely on that with `${VOLUME:-}`.
        let why = "it is empty, so the service gets a volume of its own; is a variable not set?";
        notes.remark(&section.at("source"), Verdict::Ignored(why.to_owned()));
    }
    let target = section.text("target").unwrap_or_default();
    let read_only = section.flag("read_only").unwrap_or_default();
    for other in ["bind", "volume", "tmpfs", "image"].into_iter().filter(|other| *other != kind) {
        section.refuse(&[(other, &format!("these options need type: {other}"))]);
    }
    if kind == "tmpfs" && source.is_some() {
        notes.problem(
            &section.at("source"),
            "a tmpfs has no source; write type: volume or bind to keep files",
        );
    }
    let (mut size, mut mode) = (0, 0);
    let (mut subpath, mut propagation, mut may_create) = (String::new(), Propagation::default(), None);
    if let Some(mut tmpfs) = section.section("tmpfs") {
        size = tmpfs.bytes("size").unwrap_or_default();
        if let Some(given) = tmpfs.take("mode") {
            let number = given.as_u64().and_then(|number| u32::try_from(number).ok());
            let number = number.ok_or_else(|| "write it in octal and without quotes: 01777".to_owned());
            mode = notes.check(&tmpfs.at("mode"), number).unwrap_or_default();
        }
        tmpfs.finish();
    }
    if let Some(mut bind) = section.section("bind") {
        propagation = bind.read("propagation", str::parse).unwrap_or_default();
        may_create = bind.flag("create_host_path");
        bind.accept("recursive", &["enabled"]);
        bind.refuse(&[("recursive", swarm::ALWAYS_RECURSIVE)]);
        if bind.choice("selinux", &[("z", ()), ("Z", ())]).is_some() {
            notes.remark(&bind.at("selinux"), Verdict::Ignored(NO_RELABELLING.to_owned()));
        }

        bind.finish();
    }
    if let Some(mut volume) = section.section("volume") {
        subpath = volume.text("subpath").unwrap_or_default();
        volume.refuse(&[("nocopy", swarm::ALWAYS_COPIES)]);
        volume.ignore(&[("labels", "volumes get the cluster's labels")]);
        volume.finish();
    }
    section.ignore(&[("consistency", DESKTOP_ONLY)]);
    // Its type is refused below.
    section.take("image");
    section.finish();
    let (source, is_read_only) = match (kind.as_str(), source) {
        ("tmpfs", _) => (MountSource::Tmpfs(Tmpfs { size, mode, ..Tmpfs::default() }), false),
        ("bind", Some(source)) => (bind(source, &path, service), false),
        ("volume", Some(source)) => named(&source, &path, service, known)?,
        ("volume", None) => (MountSource::Anonymous, false),
        ("bind", None) => {
            notes.problem(&format!("{path}.source"), "a bind needs the directory of the node that it mounts");
            return None;
        }
        (other, _) => {
            let text = format!("\"{other}\" cannot be mounted here; write volume, bind or tmpfs");
            notes.problem(&format!("{path}.type"), text);
            return None;
        }
    };
    let propagation = if source == MountSource::DockerApi { Propagation::default() } else { propagation };
    Some((
        Mount { read_only: read_only || is_read_only, subpath, propagation, ..Mount::new(source, target) },
        may_create,
    ))
}

fn short(text: &str, path: &str, service: &Section<'_>, known: &Known) -> Option<Mount> {
    let (source, target, options) = match short_volume(text)[..] {
        [target] => (None, target, ""),
        [source, target] => (Some(source), target, ""),
        [source, target, options] => (Some(source), target, options),
        _ => {
            service.notes.problem(path, format!("\"{text}\" is not SOURCE:TARGET[:ro]"));
            return None;
        }
    };
    check_options(options, path, service.notes);
    let (source, is_read_only) = match source {
        None => (MountSource::Anonymous, false),
        Some(source) if source.starts_with('/') => (bind(source.to_owned(), path, service), false),
        Some(source) => named(source, path, service, known)?,
    };
    let read_only = is_read_only || options.split(',').any(|option| option == "ro");
    let propagation = options
        .split(',')
        .find_map(|option| option.parse().ok())
        .filter(|_| source != MountSource::DockerApi);
    Some(Mount { read_only, propagation: propagation.unwrap_or_default(), ..Mount::new(source, target) })
}

/// Checks what follows the target in `SOURCE:TARGET:OPTIONS`. A mistyped `ro` must not leave the
/// mount writable.
fn check_options(options: &str, path: &str, notes: &Notes<'_>) {
    let options: Vec<&str> = options.split(',').collect();
    if options.contains(&"ro") && options.contains(&"rw") {
        notes.problem(path, "options ro and rw conflict; write one of them");
    }
    for option in options {
        let refuse =
            |instead: &str| notes.problem(path, format!("option \"{option}\" is not supported; {instead}"));
        match option {
            "" | "ro" | "rw" => {}
            _ if option.parse::<Propagation>().is_ok() => {}
            "z" | "Z" => notes.remark(path, Verdict::Ignored(NO_RELABELLING.to_owned())),
            "cached" | "delegated" | "consistent" => {
                notes.remark(path, Verdict::Ignored(DESKTOP_ONLY.to_owned()))
            }

            "nocopy" => refuse(swarm::ALWAYS_COPIES),
            _ => refuse("write ro or rw"),
        }
    }
}

/// The directory of a bind mount that nodes create at the service's first start. Without `create_host_path` that is a
/// relative one which is missing beside the file too. A missing file, or a directory that is only read, is a mistake.
pub(super) fn new_directory<'m>(
    mount: &'m Mount,
    may_create: Option<bool>,
    key: &str,
    notes: &Notes<'_>,
) -> Option<&'m String> {
    let MountSource::Bind(path) = &mount.source else { return None };
    let is_file = |path: &str| {
        Path::new(path)
            .extension()
            .is_some_and(|it| it != "d" && it.as_encoded_bytes().iter().any(u8::is_ascii_alphabetic))
    };
    if may_create == Some(true) || !notes.is_relative(path) {
        return may_create.unwrap_or_default().then_some(path);
    }
    if may_create.is_some() || notes.source.may_exist(path.as_ref()) {
        let how = format!(
            "{path} is not copied and must exist on the node; to send files along, declare them under configs"
        );
        notes.remark(key, Verdict::Mapped(how));
        return None;
    }
    let is_directory = !mount.read_only && !is_file(path) && !is_file(&mount.target);
    let how = match is_directory {
        true => format!("{path} is created on the node at the service's first start"),
        false => format!(
            "{path} is missing here and must exist on the node; to get a new directory, write bind: {{ create_host_path: true }}"
        ),
    };
    notes.remark(key, Verdict::Mapped(how));
    is_directory.then_some(path)
}

pub(super) fn bind(source: String, path: &str, service: &Section<'_>) -> MountSource {
    let source = MountSource::bind_of_swarm(source);
    if source == MountSource::DockerApi {
        let text = "a socket of the managers' Docker API, which knows the cluster's services; it takes a grant of an admin \
                    (orchctl policy set --grant-docker-api). The engine's own is /run/docker.sock";
        service.notes.remark(path, Verdict::Mapped(text.into()));
    }
    source
}

fn named(source: &str, path: &str, service: &Section<'_>, known: &Known) -> Option<Source> {
    let volume = known.volumes.get(source).cloned();
    if volume.is_none() {
        let text = match source {
            "" => "nothing stands before the colon; set its variable, or write a volume or a path".to_owned(),
            _ => format!(
                "there is no volume {source} below volumes: (declare it, or write ./{source} for a path)"
            ),
        };
        service.notes.problem(path, text);
    }
    if let Some((MountSource::Volume(name) | MountSource::Remote { name, .. }, _)) = &volume
        && name.contains("{{")
    {
        let text = format!(
            "templates in the name of volume {source} are not filled in; for a volume of each replica's \
             own write a plain name and max_replicas_per_node: 1, or one service for each"
        );
        service.notes.problem(path, text);
        return None;
    }
    volume
}
