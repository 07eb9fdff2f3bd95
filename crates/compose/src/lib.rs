//! Compose files as declarations of this cluster.
//!
//! In come files, out come networks, secrets, configs and services, in the order in which they start, and
//! a remark for each key that means something else here. A value that changes data or access is carried
//! out or refused, never dropped. The YAML, its variables, anchors and merge keys are read by a library;
//! which key means what is said here, by hand, since the cluster's own words differ.
//!
//! All files and variables come from the caller's [`Source`]: the machine of `orchctl`, or an [`Upload`] to a manager.
//!
//! Names: service `db` of stack `ispyb` is `ispyb_db` in the cluster, as in Swarm, and `db` to the
//! services of its networks. So two stacks may both have a `db`.
//!
//! Read in this order: this file, `load` (files to a tree), `section` (a tree's keys, and what became of
//! them), `service`, `deploy`, `environment`, `volume`, `port`, `device`, `keys` (what is not
//! implemented).

mod advice;
mod deploy;
mod device;
mod directory;
mod environment;
mod flags;
mod jobs;
mod keys;
mod load;
mod origin;
mod port;
mod section;
mod service;
mod tags;
#[cfg(test)]
mod tests;
mod upload;
mod volume;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use model::{
    cluster::sealed::Clear,
    service::{
        Mode, RestartPolicy, ServiceSpec,
        cron::CronSpec,
        item::{ItemKind, ItemSpec, MAX_VALUE},
        job::JobPolicy,
    },
    stack::{StackItem, StackObjectKind, StackSpec, registry_auth_secret},
    traffic::network::NetworkSpec,
    validate::{Problem, validate_cron, validate_network, validate_service},
};
use serde_json::Value;

use model::message;
use section::{Notes, Section};
pub use section::{Remark, Verdict};
use spec_flags::{InputError, Source, env::Written};
pub use upload::Upload;

use model::stack::NAMESPACE;

/// Why a file without any text is [ignored](Verdict::Ignored).
const EMPTY_FILE: &str = "the file is empty";

/// The variable that has the stack's name, and may give it.
const PROJECT: &str = "COMPOSE_PROJECT_NAME";

/// The stack's network, unless its services name others.
const DEFAULT: &str = "default";

/// Where to read, and what files cannot know.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The files, later ones on top of earlier ones. None: those of `COMPOSE_FILE`, or the usual ones of
    /// the working directory.
    pub files: Vec<PathBuf>,
    /// The stack's name; empty: the one in the files, or that of the first file's directory.
    pub name: String,
    /// Services with a profile are left out unless it is here, or in `COMPOSE_PROFILES` if none is.
    pub profiles: BTreeSet<String>,
    /// Variables of the environment, which go before those of `.env`.
    pub variables: BTreeMap<String, String>,
    /// Read in place of `.env` beside the first file, later ones on top of earlier ones.
    pub env_files: Vec<PathBuf>,
}

/// What files say, in the cluster's words.
#[derive(Debug, Clone)]
pub struct Stack {
    /// Its name.
    pub name: String,
    /// Those of all its services, for whatever else it brings along.
    pub labels: BTreeMap<String, String>,
    /// Networks that it brings along.
    pub networks: Vec<NetworkSpec>,
    /// Secrets and configs that it brings along.
    pub files: Vec<StackFile>,
    /// The names of all networks that the files declare, also of external ones.
    pub declared_networks: BTreeSet<String>,
    /// The same of secrets and configs, also of those whose value cannot be read.
    pub declared_files: BTreeSet<(ItemKind, String)>,
    /// The volumes that must exist before the stack is deployed.
    pub external_volumes: BTreeSet<String>,
    /// Services, each behind those that it needs.
    pub services: Vec<ServiceSpec>,
    /// The services whose replica count the files name.
    pub counted: BTreeSet<String>,
    /// Services with a schedule: each time makes a job.
    pub crons: Vec<CronSpec>,
    /// For each of the crons, the name that it would have as a service.
    pub cron_services: Vec<String>,
    /// Services, by their names in the cluster, whose profile is not asked for: those that run go on.
    pub left_out: BTreeSet<String>,
    /// What became of each key.
    pub remarks: Vec<Remark>,
    /// The files as one, with their variables filled in and their paths made absolute.
    pub resolved: Value,
}

impl Stack {
    /// # Errors
    /// `prune` is asked for and a file is empty, as when the program that writes it has failed.
    pub fn check_prune(&self, prune: bool) -> Result<(), InputError> {
        let is_empty = |it: &&Remark| matches!(&it.verdict, Verdict::Ignored(why) if why == EMPTY_FILE);
        self.remarks.iter().find(is_empty).filter(|_| prune).map_or(Ok(()), |Remark { path, .. }| {
            Err(InputError::invalid(format!(
                "{path} is empty, and --prune would remove what it has declared; nothing was changed"
            )))
        })
    }

    /// The [`resolved`](Self::resolved) file as YAML that gives the same stack when it is read again.
    ///
    /// # Errors
    /// It cannot be written as YAML.
    pub fn to_yaml(&self) -> Result<String, InputError> {
        fn escaped(value: &Value) -> Value {
            match value {
                Value::String(text) => text.replace('$', "$$").into(),
                Value::Array(all) => all.iter().map(escaped).collect(),
                Value::Object(all) => all.iter().map(|(key, value)| (key.clone(), escaped(value))).collect(),
                other => other.clone(),
            }
        }
        serde_saphyr::to_string(&escaped(&self.resolved))
            .map_err(|error| InputError::invalid(error.to_string()))
    }

    /// Lets its services pull their images with these logins; see [`ServiceSpec::pull_secret`].
    pub fn set_registry_logins(&mut self, value: Vec<u8>) {
        let name = registry_auth_secret(&self.name);
        let jobs = self.crons.iter_mut().map(|cron| std::sync::Arc::make_mut(&mut cron.job));
        for spec in self.services.iter_mut().chain(jobs) {
            spec.pull_secret.get_or_insert_with(|| name.clone());
        }
        self.files.push(StackFile { kind: ItemKind::Secret, name, value, labels: BTreeMap::new() });
    }

    /// What the managers get.
    pub fn spec(&self) -> StackSpec {
        let item = |file: &StackFile| {
            let labels = self.labels.clone().into_iter().chain(file.labels.clone()).collect();
            let spec = ItemSpec { kind: file.kind, name: file.name.clone(), labels, template: false };
            StackItem { spec, value: Clear::new(file.value.clone()) }
        };
        let left_out = self.left_out.iter().flat_map(|name| {
            [StackObjectKind::Service.named(name), StackObjectKind::Cron.named(cron_name(name))]
        });
        let networks = self.declared_networks.iter().map(|name| StackObjectKind::Network.named(name));
        let files = self.declared_files.iter().map(|(kind, name)| StackObjectKind::from(*kind).named(name));
        let logins = StackObjectKind::from(ItemKind::Secret).named(registry_auth_secret(&self.name));
        StackSpec {
            services: self.services.clone(),
            counted: self.counted.clone(),
            crons: self.crons.clone(),
            networks: self.networks.clone(),
            items: self.files.iter().map(item).collect(),
            spared: left_out.chain(networks).chain(files).chain([logins]).collect(),
            external_volumes: self.external_volumes.clone(),
        }
    }
}

/// A secret or config of a stack.
#[derive(Clone)]
pub struct StackFile {
    /// Which kind.
    pub kind: ItemKind,
    /// Its name in the cluster.
    pub name: String,
    /// Its value.
    pub value: Vec<u8>,
    /// Its own labels, which go on top of the stack's and may say which team owns it.
    pub labels: BTreeMap<String, String>,
}

impl std::fmt::Debug for StackFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {} ({} bytes)", self.kind, self.name, self.value.len())
    }
}

/// A secret or config whose value cannot be had.
struct Unreadable {
    kind: ItemKind,
    name: String,
    /// Where it stands in the files.
    path: String,
    why: String,
}

/// What the services of a stack may name.
#[derive(Default)]
struct Known {
    stack: String,
    /// By the name in the files, that in the cluster; `None`: the node's own network.
    networks: BTreeMap<String, Option<String>>,
    volumes: BTreeMap<String, volume::Source>,
    external_volumes: BTreeSet<String>,
    secrets: BTreeMap<String, String>,
    configs: BTreeMap<String, String>,
    /// The files of the secrets and configs that are directories, by their names in the cluster.
    directories: BTreeMap<(ItemKind, String), Vec<directory::Entry>>,
    services: BTreeSet<String>,
    /// Services whose profile is not asked for.
    left_out: BTreeSet<String>,
    /// The services for whose end others wait, also others that a profile leaves out.
    complete: BTreeSet<String>,
    variables: BTreeMap<String, String>,
    /// In their place for services of included files, by service.
    included: BTreeMap<String, BTreeMap<String, String>>,
}

impl Known {
    /// The name that something of the stack has in the cluster.
    fn scoped(&self, name: &str) -> String {
        format!("{}_{name}", self.stack)
    }
}

/// The files that `docker compose` takes in the working directory when none is named.
fn usual_files(source: &dyn Source) -> Vec<PathBuf> {
    let first = |names: [&str; 4]| names.into_iter().map(PathBuf::from).find(|path| source.may_exist(path));
    let base = first(["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"]);
    let names = [
        "compose.override.yaml",
        "compose.override.yml",
        "docker-compose.override.yml",
        "docker-compose.override.yaml",
    ];
    base.into_iter().flat_map(|base| std::iter::once(base).chain(first(names))).collect()
}

/// Reads a stack.
///
/// # Errors
/// Every mistake in the files, each with its path.
pub fn read(options: &Options, source: &dyn Source) -> Result<Stack, InputError> {
    let (stack, problems) = check(options, source)?;
    if problems.is_empty() { Ok(stack) } else { Err(problems.into()) }
}

/// Reads a stack as far as it can be read, and says what is wrong with it.
///
/// # Errors
/// Files that cannot be read at all.
pub fn check(options: &Options, source: &dyn Source) -> Result<(Stack, Vec<Problem>), InputError> {
    let notes = Notes::new(source);
    let mut variables = variables(options, &notes)?;
    let given = variables.get(PROJECT).cloned();
    let mut files = options.files.clone();
    if files.is_empty() {
        files = match variables.get("COMPOSE_FILE") {
            Some(named) => std::env::split_paths(named).collect(),
            None => usual_files(source),
        };
    }
    if files.is_empty() {
        return Err(InputError::invalid("there is no compose.yaml here; name the file with -c"));
    }
    let directory = directory_name(&files[0], source);
    if let (None, Some(name)) = (&given, &directory) {
        variables.insert(PROJECT.to_owned(), name.clone());
    }
    let mut profiles = options.profiles.clone();
    if profiles.is_empty() {
        let named = variables.get("COMPOSE_PROFILES").map(String::as_str).unwrap_or_default();
        profiles.extend(named.split(',').map(|name| name.trim().to_owned()));
    }
    let mut tree = load::read(&files, &variables, &notes)?;
    let declared = tree.get("name").and_then(section::scalar);
    if declared.as_deref() == Some("") && given.as_deref().is_none_or(str::is_empty) {
        // The directory's name may be that of another stack, which this one would replace.
        notes.problem("name", "it is empty; set its variable, or give the stack's name");
    }
    let name = [given, declared, directory];
    let name = name.into_iter().flatten().find(|name| !name.is_empty()).unwrap_or_else(|| "stack".into());
    if variables.insert(PROJECT.to_owned(), name.clone()).as_ref() != Some(&name) {
        tree = load::read(&files, &variables, &notes)?;
    }
    let complete = awaited_ends(&tree);
    let mut left_out = leave_out(&mut tree, "services", &profiles, &notes);
    left_out.extend(leave_out(&mut tree, "jobs", &profiles, &notes));
    let included = load::included_variables(&mut tree);
    let mut resolved = tree.clone();
    resolved.insert("name".to_owned(), name.clone().into());
    let jobs = jobs::as_services(&mut tree, &notes);
    let known = Known { stack: name, left_out, complete, variables, included, ..Known::default() };
    let stack = convert(Section::new("", Value::Object(tree), &notes), known);
    // Not renamed: a stack that runs under this name would get a twin.
    let of_compose = project_name(&stack.name);
    if of_compose != stack.name && options.name.is_empty() {
        let how = format!(
            "Compose makes {of_compose} of it; a stack finds that project's volumes only under that name"
        );
        notes.remark("name", Verdict::Mapped(how));
    }
    environment::resolve(&mut resolved, &notes);
    let (remarks, problems) = notes.into_parts(&jobs);
    Ok((Stack { remarks, resolved: resolved.into(), ..stack }, problems))
}

/// Those of the environment, and below them those of `.env`.
fn variables(options: &Options, notes: &Notes<'_>) -> Result<BTreeMap<String, String>, InputError> {
    let beside = options.files.first().map_or(".env".into(), |file| file.with_file_name(".env"));
    let told = |name: &str| options.variables.get(name).filter(|value| !value.is_empty());
    let is_off =
        told("COMPOSE_DISABLE_ENV_FILE").is_some_and(|it| ["1", "t", "true"].contains(&&*it.to_lowercase()));
    let given: Vec<PathBuf> = match told("COMPOSE_ENV_FILES") {
        Some(named) if options.env_files.is_empty() => named.split(',').map(PathBuf::from).collect(),
        _ => options.env_files.clone(),
    };
    let is_usual = |path: &PathBuf| given.is_empty() && !is_off && notes.source.may_exist(path);
    let beside = Some(beside).filter(is_usual);
    let mut variables = options.variables.clone();
    if !options.name.is_empty() {
        variables.insert(PROJECT.to_owned(), options.name.clone());
    }
    let files = if given.is_empty() { beside.as_slice() } else { &given };
    variables = with_defaults(variables, files, notes)?;
    // That may have named a file elsewhere, which has its own.
    let named = variables.get("COMPOSE_FILE").and_then(|named| std::env::split_paths(named).next());
    let named = named.filter(|_| options.files.is_empty());
    let beside = named.map(|file| file.with_file_name(".env")).filter(is_usual);
    with_defaults(variables, beside.as_slice(), notes)
}

/// `variables`, and below them those of files, later ones on top of earlier ones.
fn with_defaults(
    variables: BTreeMap<String, String>,
    files: &[PathBuf],
    notes: &Notes<'_>,
) -> Result<BTreeMap<String, String>, InputError> {
    let mut all = BTreeMap::new();
    for path in files {
        all.extend(env_file(path, &variables, &all, notes)?);
    }
    all.extend(variables);
    Ok(all)
}

/// Reads a file of variables, whose values may name others: `variables`, else those of the lines
/// above, else `earlier` ones. A name without a value takes it from there too, or is left out.
fn env_file(
    path: &Path,
    variables: &BTreeMap<String, String>,
    earlier: &BTreeMap<String, String>,
    notes: &Notes<'_>,
) -> Result<Vec<(String, String)>, InputError> {
    let mut problems = declaration::Problems::default();
    let fill = |above: &[(String, String)], written: Written<'_>| {
        let mut all = earlier.clone();
        all.extend(above.iter().cloned().chain(variables.clone()));
        match written {
            Written::Value(text) => load::fill(text, &all, notes).map(Some),
            Written::Name(name, line) => {
                if !all.contains_key(name) {
                    // The name is not told: it may be a line with a password that lacks its `=`.
                    let place = format!("{}:{line}", path.file_name().unwrap_or_default().display());
                    let why = "the line has no =, and no variable of this name is set here";
                    notes.remark(&place, Verdict::Ignored(why.to_owned()));
                }
                Ok(all.remove(name))
            }
        }
    };
    let pairs = spec_flags::env::env_file(path, &mut problems, Some(&fill), notes.source);
    Ok(problems.finish(pairs)?)
}

fn directory_name(file: &Path, source: &dyn Source) -> Option<String> {
    let directory = load::resolved(".", file.parent()?, source);
    Some(project_name(&Path::new(&directory).file_name()?.to_string_lossy()))
}

/// What Compose makes of a name.
fn project_name(name: &str) -> String {
    let is_kept = |letter: &char| letter.is_ascii_alphanumeric() || "-_".contains(*letter);
    name.to_lowercase().chars().filter(is_kept).skip_while(|letter| "-_".contains(*letter)).collect()
}

/// The services that others depend on with `service_completed_successfully`.
fn awaited_ends(tree: &serde_json::Map<String, Value>) -> BTreeSet<String> {
    let services = tree.get("services").and_then(Value::as_object).into_iter().flat_map(|all| all.values());
    let needs = services.filter_map(|service| service["depends_on"].as_object()).flatten();
    needs
        .filter(|(_, how)| how["condition"] == "service_completed_successfully")
        .map(|(name, _)| name.clone())
        .collect()
}

/// Takes the services or jobs away whose profiles are not asked for. Returns their names.
fn leave_out(
    tree: &mut serde_json::Map<String, Value>,
    kind: &str,
    profiles: &BTreeSet<String>,
    notes: &Notes<'_>,
) -> BTreeSet<String> {
    let mut left_out = BTreeSet::new();
    let Some(Value::Object(services)) = tree.get_mut(kind) else { return left_out };
    services.retain(|name, service| {
        let asked: Vec<String> = match service.get("profiles") {
            Some(Value::Array(asked)) => asked.iter().filter_map(section::scalar).collect(),
            _ => Vec::new(),
        };
        let stays = asked.is_empty()
            || profiles.contains("*")
            || asked.iter().any(|profile| profiles.contains(profile));
        if !stays {
            let text = format!("left out; --profile {} brings it", asked[0]);
            notes.remark(&format!("{kind}.{name}"), Verdict::Ignored(text));
            left_out.insert(name.clone());
        }
        stays
    });
    left_out
}

fn convert(mut tree: Section<'_>, mut known: Known) -> Stack {
    let notes = tree.notes;
    tree.text("name");
    tree.ignore(&[("version", "nobody needs it any more")]);
    let services = tree.sections("services");
    if services.is_empty() {
        notes.problem("services", "there is none");
    }
    known.services = services.iter().map(|(name, _)| name.clone()).collect();
    let mut networks = networks(tree.sections("networks"), &mut known);
    known.volumes = tree
        .sections("volumes")
        .into_iter()
        .map(|(name, section)| (name.clone(), volume::declared(&name, section, &mut known)))
        .collect();
    let mut files = Vec::new();
    known.secrets = self::files(ItemKind::Secret, tree.sections("secrets"), &mut known, &mut files);
    known.configs = self::files(ItemKind::Config, tree.sections("configs"), &mut known, &mut files);
    tree.ignore(&[("models", "AI models are no objects of this cluster; name their address in environment")]);
    tree.finish();
    let mut said = service::Said::default();
    let mut specs: Vec<ServiceSpec> = services
        .into_iter()
        .map(|(name, section)| service::convert(&name, section, &known, &mut said))
        .collect();
    let service::Said { mut crons, may_end, links, counted } = said;
    let complete: BTreeSet<String> = known.complete.iter().map(|name| known.scoped(name)).collect();
    for name in may_end
        .iter()
        .filter(|name| !complete.contains(*name) && specs.iter().all(|spec| !spec.needs.contains(name)))
    {
        let how = "without it a container that ends is started again, as in Swarm; write \"no\" to run it once, or always";
        notes.remark(&format!("services.{}.restart", short(name, &known.stack)), Verdict::Mapped(how.into()));
    }
    links.iter().for_each(|link| name_as(link, &mut specs));
    let jobs = crons.iter().map(|cron| &cron.job.name).chain(&complete).collect();
    share_volumes(&mut specs, &jobs, &known.stack, notes);
    specs.iter_mut().for_each(|spec| volume::require_external(spec, &known));
    note_needs_without_replicas(&specs, &known.stack, notes);
    let files =
        files.into_iter().filter_map(|file| file.map_err(|file| file.note(&specs, notes)).ok()).collect();
    let cron_services = crons.iter().map(|cron| cron.job.name.clone()).collect();
    take_jobs(&mut crons, &mut specs, notes);
    note_shared_names(&specs, &known.stack, notes);
    for spec in specs.iter_mut().filter(|spec| complete.contains(&spec.name)) {
        // Others wait for its end, so that it has one.
        spec.job.get_or_insert_with(JobPolicy::default);
        let path = format!("services.{}", short(&spec.name, &known.stack));
        retry_as_job(&mut spec.template.restart, &path, notes);
        if spec.mode == Mode::Replicated(0) {
            let text = "others wait for its end, and it has no replicas; turn it off with a profile";
            notes.problem(&path, text);
            // So that it is not refused once more, in the cluster's words.
            spec.mode = Mode::Replicated(1);
        }
        if !std::mem::take(&mut spec.ports).is_empty() {
            let text = "other services wait for its completion, and a job cannot publish ports; remove ports";
            notes.problem(&format!("{path}.ports"), text);
        }
    }
    let all = || specs.iter().chain(crons.iter().map(|cron| &*cron.job));
    let uses_default = all().any(|spec| spec.template.container.networks.contains(&known.scoped(DEFAULT)));
    if uses_default && !known.networks.contains_key(DEFAULT) {
        networks.push(NetworkSpec { name: known.scoped(DEFAULT), ..NetworkSpec::default() });
    }
    // Whose the services are, the rest is too.
    let mut labels = all().next().map(|spec| spec.labels.clone()).unwrap_or_default();
    labels.retain(|key, value| all().all(|spec| spec.labels.get(key) == Some(value)));
    labels.insert(NAMESPACE.to_owned(), known.stack.clone());
    for network in &mut networks {
        network.labels = labels.clone().into_iter().chain(std::mem::take(&mut network.labels)).collect();
        for problem in validate_network(network) {
            notes.problem(&format!("networks.{}.{}", network.name, problem.path), problem.message);
        }
    }
    for spec in &specs {
        // A service without an image has been told so in the files' own words.
        let is_told = |problem: &Problem| {
            spec.template.container.image.is_empty() && problem.path == "template.container.image"
        };
        for mut problem in validate_service(spec).into_iter().filter(|problem| !is_told(problem)) {
            if problem.path == "name" {
                problem.message = problem.message.and(message!(NameHasStackPrefix));
            }
            notes.problem(
                &format!("services.{}: {}", short(&spec.name, &known.stack), problem.path),
                problem.message,
            );
        }
    }
    let services = in_order(specs).unwrap_or_else(|circle| {
        let names: Vec<&str> =
            circle.iter().chain(&circle[..1]).map(|name| short(name, &known.stack)).collect();
        let text = format!("none of them can start: {}", names.join(" waits for "));
        notes.problem(&format!("services.{}.depends_on", names[0]), text);
        Vec::new()
    });
    let left_out = known.left_out.iter().map(|name| known.scoped(name)).collect();
    let own = networks.iter().map(|network| network.name.clone());
    let secrets = known.secrets.into_values().map(|name| (ItemKind::Secret, name));
    let of_directories = known
        .directories
        .into_iter()
        .flat_map(|((kind, _), all)| all.into_iter().map(move |it| (kind, it.name)));
    let configs = known.configs.into_values().map(|name| (ItemKind::Config, name));
    Stack {
        cron_services,
        name: known.stack,
        labels,
        declared_networks: known.networks.into_values().flatten().chain(own).collect(),
        declared_files: secrets.chain(configs).chain(of_directories).collect(),
        external_volumes: known.external_volumes,
        networks,
        files,
        services,
        crons,
        counted,
        left_out,
        remarks: Vec::new(),
        resolved: Value::Null,
    }
}

/// Makes the restarts of the service at `path` those of a job.
fn retry_as_job(restart: &mut RestartPolicy, path: &str, notes: &Notes<'_>) {
    if !restart.window.is_zero() {
        let text = "it runs as a job, whose retries count for its whole life";
        notes.remark(&format!("{path}.deploy.restart_policy.window"), Verdict::Ignored(text.to_owned()));
    }
    *restart = declaration::swarm::restart_of_job(restart);
}

/// What a service is called in the files.
pub fn short<'a>(name: &'a str, stack: &str) -> &'a str {
    name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(name)
}

fn networks(sections: Vec<(String, Section<'_>)>, known: &mut Known) -> Vec<NetworkSpec> {
    let mut networks = Vec::new();
    for (name, mut section) in sections {
        let (mut in_cluster, is_external) = named(&name, &mut section, known);
        // `name: ${NET}` without the variable is as good as none, as in Swarm. Not so for a volume,
        // where that would be other data.
        if in_cluster.is_empty() {
            in_cluster = if is_external { name.clone() } else { known.scoped(&name) };
        }
        let driver = section.text("driver");
        let is_host = in_cluster == "host" || driver.as_deref() == Some("host");
        if driver.is_some_and(|driver| !["bridge", "overlay", "host"].contains(&&*driver)) {
            let text =
                "only bridge, overlay and host are supported; publish ports, or write network_mode: host";
            section.notes.problem(&section.at("driver"), text);
        }
        let labels = section.labels("labels").into_iter().collect();
        let internal = section.flag("internal").unwrap_or_default();
        section.take_mapped(
            "attachable",
            "containers of `docker run` join the engine's network of a node; `docker network ls` names it",
        );
        if internal && (is_external || is_host) {
            let text = "only a network that the stack creates can be made internal; remove the key";
            section.notes.problem(&section.at("internal"), text);
        }
        for (option, _) in section.labels("driver_opts") {
            let path = section.at("driver_opts");
            if let Some(why) = section.notes.check(&path, declaration::swarm::network_option(&option)) {
                section.notes.remark(&path, Verdict::Ignored(why.to_owned()));
            }
        }
        if section.flag("enable_ipv4") == Some(false) {
            section
                .notes
                .problem(&section.at("enable_ipv4"), "networks have IPv4 addresses only; remove the key");
        }
        section.refuse(keys::UNSUPPORTED_NETWORK);
        section.ignore(&[("encrypted", "nodes always talk over TLS")]);
        section.finish();
        known.networks.insert(name, (!is_host).then(|| in_cluster.clone()));
        if !is_external && !is_host {
            networks.push(NetworkSpec { name: in_cluster, labels, internal, default: false });
        }
    }
    networks
}

/// The name that something of the stack has in the cluster, and whether it is there already:
/// `external: true`, or in old files `external: { name: … }`.
fn named(name: &str, section: &mut Section<'_>, known: &Known) -> (String, bool) {
    let own_name = section.text("name");
    let (is_external, old_name) = match section.take("external") {
        Some(old @ Value::Object(_)) => {
            let mut old = Section::new(&section.at("external"), old, section.notes);
            let name = old.text("name");
            old.finish();
            (true, name)
        }
        None | Some(Value::Null) => (false, None),
        Some(other) => {
            let text = section::scalar(&other).unwrap_or_else(|| other.to_string());
            (section.notes.check(&section.at("external"), section::truth(&text)).unwrap_or_default(), None)
        }
    };
    let other_name = || if is_external { name.to_owned() } else { known.scoped(name) };
    (own_name.or(old_name).unwrap_or_else(other_name), is_external)
}

/// Secrets or configs: the names that they have in the cluster, and the values of those that the stack
/// brings along.
fn files(
    kind: ItemKind,
    sections: Vec<(String, Section<'_>)>,
    known: &mut Known,
    files: &mut Vec<Result<StackFile, Unreadable>>,
) -> BTreeMap<String, String> {
    let mut names = BTreeMap::new();
    for (name, mut section) in sections {
        let notes = section.notes;
        let (in_cluster, is_external) = named(&name, &mut section, known);
        if ["file", "environment", "content"].into_iter().filter(|key| section.has(key)).count() > 1 {
            notes.problem(&section.path, "file, environment and content conflict; write one of them");
        }
        let key = ["environment", "content"].into_iter().find(|key| section.has(key));
        let path = section.at(key.unwrap_or("file"));
        let read = |file: &Path| {
            notes.source.read(file).map_err(|error| format!("cannot read {}: {error}", file.display()))
        };
        let file = section.text("file").map(PathBuf::from);
        let listing = file.as_ref().filter(|_| !is_external).and_then(|file| notes.source.files_below(file));
        let mut entries = Vec::new();
        let from_file = match listing.map(|listing| directory::entries(&in_cluster, listing)) {
            None => file.as_deref().map(read),
            Some(Err(why)) => Some(Err(why)),
            Some(Ok(found)) => {
                entries = found;
                None
            }
        };
        let from_variable = section.text("environment").map(|variable| {
            let value = known.variables.get(&variable).cloned().map(String::into_bytes);
            value.ok_or_else(|| format!("{variable} is not set"))
        });
        let value = from_file.or(from_variable).or(section.text("content").map(|text| Ok(text.into_bytes())));
        let labels = section.labels("labels").into_iter().collect();
        section.refuse(keys::UNSUPPORTED_ITEM);
        section.finish();
        let mut add = |name: &String, value: Result<Vec<u8>, String>| {
            let fitting = |value: Vec<u8>| match value.len() {
                1..=MAX_VALUE => Ok(value),
                bytes => Err(format!("it has {bytes} bytes, and a {kind} needs 1 to {MAX_VALUE}")),
            };
            let (name, labels) = (name.clone(), BTreeMap::clone(&labels));
            files.push(match value.and_then(fitting) {
                Ok(value) => Ok(StackFile { kind, name, value, labels }),
                Err(why) => Err(Unreadable { kind, name, path: path.clone(), why }),
            });
        };
        match value {
            None if !entries.is_empty() => {
                let directory = file.unwrap_or_default();
                entries.retain(|entry| {
                    let value = read(&directory.join(&entry.path));
                    let is_empty = value.as_ref().is_ok_and(Vec::is_empty);
                    match is_empty {
                        true => notes.remark(
                            &path,
                            Verdict::Mapped(format!("{} is empty, and left out", entry.path.display())),
                        ),
                        false => add(&entry.name, value),
                    }
                    !is_empty
                });
                known.directories.insert((kind, in_cluster.clone()), entries);
            }
            None if !is_external => notes.problem(&path, "a file, a variable or external: true is needed"),
            Some(value) if !is_external => add(&in_cluster, value),
            Some(_) => notes.problem(&path, "conflicts with external; write one of them"),
            None => {}
        }
        names.insert(name, in_cluster);
    }
    names
}

impl Unreadable {
    /// It is a mistake only if a service needs it: it may be of a profile that is not asked for.
    fn note(self, specs: &[ServiceSpec], notes: &Notes<'_>) {
        let mounts =
            specs.iter().map(|spec| &spec.template.container).flat_map(|container| match self.kind {
                ItemKind::Secret => &container.secrets,
                ItemKind::Config => &container.configs,
            });
        if mounts.into_iter().any(|mount| mount.name == self.name) {
            notes.problem(&self.path, self.why);
        } else {
            notes.remark(&self.path, Verdict::Ignored(format!("{}, and no service has it", self.why)));
        }
    }
}

/// Gives a service the name by which one that has a link to it calls it.
fn name_as([from, to, alias]: &[String; 3], specs: &mut [ServiceSpec]) {
    let caller = specs.iter().find(|spec| spec.name == *from);
    let networks = caller.map(|spec| spec.template.container.networks.clone()).unwrap_or_default();
    let Some(called) = specs.iter_mut().find(|spec| spec.name == *to) else { return };
    for (_, names) in called.aliases.iter_mut().filter(|(network, _)| networks.contains(network)) {
        if !names.contains(alias) {
            names.push(alias.clone());
            names.sort();
        }
    }
}

/// Tells of waits for a service that the files turn off with 0 replicas, which Compose skips.
fn note_needs_without_replicas(specs: &[ServiceSpec], stack: &str, notes: &Notes<'_>) {
    let is_off = |spec: &ServiceSpec| spec.mode == Mode::Replicated(0);
    for spec in specs.iter().filter(|spec| !is_off(spec)) {
        for needed in specs.iter().filter(|other| is_off(other) && spec.needs.contains(&other.name)) {
            let how = format!(
                "{} has no replicas, and unlike Compose this one waits until it has; take it \
                 out here, or turn it off with a profile",
                short(&needed.name, stack)
            );
            notes.remark(&format!("services.{}.depends_on", short(&spec.name, stack)), Verdict::Mapped(how));
        }
    }
}

/// Refuses a name that several services have in one network: clients would reach only one of them.
/// With Compose such an alias leads to all of them, and the name of a link holds only for the service
/// that has the link. A shared host name takes no service's name away, and gets a remark.
fn note_shared_names(specs: &[ServiceSpec], stack: &str, notes: &Notes<'_>) {
    let mut called: BTreeMap<(&str, String), BTreeSet<&str>> = BTreeMap::new();
    for spec in specs {
        for network in &spec.template.container.networks {
            let hostname = spec.template.container.hostname.iter().filter(|name| !name.contains(['.', '{']));
            for name in spec.names_in(network).chain(hostname) {
                let services = called.entry((network.as_str(), name.to_ascii_lowercase())).or_default();
                services.insert(short(&spec.name, stack));
            }
        }
    }
    for ((network, name), services) in called.into_iter().filter(|(_, services)| services.len() > 1) {
        let has_name = |spec: &&ServiceSpec| {
            spec.template.container.networks.iter().any(|own| own == network)
                && spec.names_in(network).any(|own| own.eq_ignore_ascii_case(&name))
        };
        let how = format!(
            "{} are called {name} there, by aliases, links or host names, and everybody finds only one \
             of them by it; give each a name of its own",
            services.into_iter().collect::<Vec<_>>().join(" and ")
        );
        let mut named = specs.iter().filter(has_name);
        match named.nth(1) {
            Some(second) => {
                let path =
                    format!("services.{}.networks.{}", short(&second.name, stack), short(network, stack));
                notes.problem(&path, how);
            }
            None => notes.remark(&format!("networks.{}", short(network, stack)), Verdict::Mapped(how)),
        }
    }
}

/// Marks the volumes that several containers write to in Compose as shared. All jobs and crons
/// count as one writer, because they take turns. `jobs`: the names of those whose specs do not say so yet.
fn share_volumes(specs: &mut [ServiceSpec], jobs: &BTreeSet<&String>, stack: &str, notes: &Notes<'_>) {
    let mut writers: BTreeMap<String, u32> = BTreeMap::new();
    let mut of_jobs = BTreeSet::new();
    for spec in specs.iter() {
        let is_job = spec.job.is_some() || jobs.contains(&spec.name);
        let replicas = match spec.mode {
            Mode::Replicated(count) if spec.template.placement.max_per_node != 1 => count,
            // One on each node, with a volume of its own.
            Mode::Replicated(_) | Mode::Global => 1,
        };
        let mounts = spec.template.container.mounts.iter();
        for volume in mounts.filter_map(|mount| mount.exclusive_volume()).collect::<BTreeSet<_>>() {
            // The managers count a service without replicas too: anybody may scale it.
            let takes_turns = is_job && !of_jobs.insert(volume.to_owned());
            *writers.entry(volume.to_owned()).or_default() += replicas.max(1) - u32::from(takes_turns);
        }
    }
    for (volume, count) in writers.iter().filter(|(_, count)| **count > 1) {
        let name = volume.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(volume);
        let how = format!(
            "{count} containers may write to it at once, so nothing keeps a second database off it; \
             add :ro where it is only read"
        );
        notes.remark(&format!("volumes.{name}"), Verdict::Mapped(how));
    }
    for mount in specs.iter_mut().flat_map(|spec| &mut spec.template.container.mounts) {
        mount.shared |= mount.exclusive_volume().is_some_and(|volume| writers[volume] > 1);
    }
}

/// What the cron of a service with a schedule is called: names of crons are those of hosts.
pub fn cron_name(service: &str) -> String {
    service.to_ascii_lowercase().replace(['_', '.'], "-")
}

/// What has a schedule is no service: its declaration is that of a cron's jobs.
fn take_jobs(crons: &mut [CronSpec], specs: &mut Vec<ServiceSpec>, notes: &Notes<'_>) {
    let mut named = BTreeMap::new();
    for cron in crons {
        if let Some(other) = named.insert(cron.name.clone(), cron.job.name.clone()) {
            let message =
                format!("its cron would be called {}, as that of {other} is: rename one", cron.name);
            notes.problem(&format!("services.{}", cron.job.name), message);
        }
        let Some(at) = specs.iter().position(|spec| spec.name == cron.job.name) else { continue };
        let job = specs.remove(at);
        let awaited = specs.iter().find(|spec| spec.needs.contains(&job.name));
        let path = format!("services.{}", job.name);
        if let Some(spec) = awaited {
            notes.problem(&path, format!("it runs by a schedule, and {} cannot wait for that", spec.name));
        }
        cron.job = ServiceSpec { name: String::new(), ..job }.into();
        for problem in validate_cron(cron) {
            notes.problem(&format!("{path}: {}", problem.path), problem.message);
        }
    }
}

/// Each service behind those that it needs, or the names of some that need each other.
fn in_order(mut specs: Vec<ServiceSpec>) -> Result<Vec<ServiceSpec>, Vec<String>> {
    let mut ordered: Vec<ServiceSpec> = Vec::new();
    while !specs.is_empty() {
        let awaited = |spec: &ServiceSpec| specs.iter().position(|other| spec.needs.contains(&other.name));
        if let Some(next) = specs.iter().position(|spec| awaited(spec).is_none()) {
            ordered.push(specs.remove(next));
            continue;
        }
        // Each waits for one that is left: following them comes back to one that was seen.
        let mut seen = vec![0];
        loop {
            let next = awaited(&specs[seen[seen.len() - 1]]).unwrap_or_default();
            if let Some(start) = seen.iter().position(|at| *at == next) {
                return Err(seen[start..].iter().map(|at| specs[*at].name.clone()).collect());
            }
            seen.push(next);
        }
    }
    Ok(ordered)
}
