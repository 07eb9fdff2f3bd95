//! The section `x-orch` of a service: flags of `orchctl`, for what Compose cannot say.

use clap::Args;
use model::service::{RestartCondition, ServiceSpec, cron::CronSpec, job::JobPolicy};
use serde_json::Value;

use super::section::{Section, Verdict, scalar};
use spec_flags::{
    InputError,
    args::{Create, CronSet, OnLostArg, SpecFlags},
    value,
};

/// The section for what Compose cannot say.
pub(super) const OWN: &str = "x-orch";

/// `x-orch` has the flags of `service create`, which go on top of what the file says otherwise.
pub(super) fn own_flags(
    flags: Value,
    spec: &ServiceSpec,
    service: &Section<'_>,
) -> Result<ServiceSpec, String> {
    let mut create: Create = parsed(flags)?;
    keep_needs(&mut create.flags, spec);
    keep_names(&mut create, spec);
    let (changed, problems) = spec_flags::create::draft(&create, spec.clone(), service.notes.source)
        .map_err(|failure| failure.to_string())?;
    note_dropped(&create, spec, &changed, service);
    problems.finish(changed).map_err(|problems| InputError::from(problems).to_string())
}

/// Refuses the keys of a service that `file` in its `x-orch` would replace.
pub(super) fn refuse_beside_file(service: &Section<'_>) {
    if service.peek(OWN).is_none_or(|flags| flags["file"].is_null()) {
        return;
    }
    for key in service.remaining().filter(|key| !["image", "build", "profiles"].contains(&key.as_str())) {
        service
            .notes
            .problem(&service.at(key), "file in x-orch replaces this key; move the setting into that file");
    }
}

/// What `x-orch` of a job has beside those.
#[derive(Args)]
struct OfJob {
    #[arg(long)]
    deadline: Option<String>,
    #[arg(long, value_enum)]
    on_lost: Option<OnLostArg>,
}

/// Takes those out of `flags`.
pub(super) fn take_job_flags(flags: &mut Value) -> Value {
    ["deadline", "on-lost"].into_iter().filter_map(|key| flags.as_object_mut()?.remove_entry(key)).collect()
}

/// Writes them into a job's `policy`.
pub(super) fn job_flags(flags: Value, policy: &mut JobPolicy) -> Result<(), String> {
    let OfJob { deadline, on_lost } = parsed(flags)?;
    policy.on_lost = on_lost.map_or(policy.on_lost, Into::into);
    if let Some(text) = deadline {
        policy.deadline = value::duration(&text).map_err(|why| format!("deadline: {why}"))?;
    }
    Ok(())
}

/// With a schedule it has the flags of `cron set`.
pub(super) fn scheduled(flags: Value, spec: &ServiceSpec, service: &Section<'_>) -> Result<CronSpec, String> {
    let mut set: CronSet = parsed(flags)?;
    keep_needs(&mut set.create.flags, spec);
    keep_names(&mut set.create, spec);
    let mut base = ServiceSpec { ports: Vec::new(), ..spec.clone() };
    let restart = &mut base.template.restart;
    // What is to run for ever asks for no retries: as with `cron set`, it gets none.
    if restart.condition != RestartCondition::Any || restart.max_attempts.is_some() {
        super::retry_as_job(restart, &service.path, service.notes);
    }
    let cron =
        spec_flags::job::cron(&set, base, service.notes.source).map_err(|failure| failure.to_string())?;
    note_dropped(&set.create, spec, &cron.job, service);
    if !spec.ports.is_empty() {
        service.notes.problem(&service.at("ports"), "a scheduled job cannot publish ports; remove ports");
    }
    Ok(CronSpec { name: super::cron_name(&spec.name), ..cron })
}

/// `needs` is the only way to name what is outside the stack, and would replace `depends_on`.
fn keep_needs(flags: &mut SpecFlags, spec: &ServiceSpec) {
    let Some(given) = flags.needs.as_deref().filter(|given| !given.is_empty()) else { return };
    let named: Vec<&str> = given.split(',').map(str::trim).collect();
    let others = spec.needs.iter().map(String::as_str).filter(|name| !named.contains(name));
    let all = named.iter().copied().chain(others).collect::<Vec<_>>().join(",");
    flags.needs = Some(all);
}

/// `alias=` of a network would replace the names by which the stack's other services call this one.
fn keep_names(create: &mut Create, spec: &ServiceSpec) {
    for text in &mut create.lists.network {
        let (network, given) = value::network_use(text);
        let Some(names) = spec.aliases.get(&network).filter(|_| !given.is_empty()) else { continue };
        for name in names.iter().filter(|name| !given.contains(name)) {
            text.extend([",alias=", name.as_str()]);
        }
    }
}

/// Refuses flags that take entries out of the file's lists, such as `extra_hosts`.
fn note_dropped(create: &Create, before: &ServiceSpec, after: &ServiceSpec, service: &Section<'_>) {
    if create.file.is_some() {
        let text = "file is the whole declaration, with name, image and networks";
        service.notes.remark(&service.at(OWN), Verdict::Mapped(text.to_owned()));
    }
    let (before, after) = (&before.template.container.runtime, &after.template.container.runtime);
    for text in spec_flags::runtime::dropped(&create.flags.runtime, before, after) {
        service.notes.problem(&service.at(OWN), format!("{text}; write the whole list in one place"));
    }
}

fn parsed<T: Args>(flags: Value) -> Result<T, String> {
    let Value::Object(flags) = flags else { return Err("flags of service create are expected here".into()) };
    let command = T::augment_args(clap::Command::new("x-orch").no_binary_name(true));
    let mut words = Vec::new();
    for (name, value) in &flags {
        let is_plain = command
            .get_arguments()
            .find(|argument| argument.get_long() == Some(name))
            .is_some_and(|argument| !argument.get_action().takes_values());
        let joined;
        let values = match value {
            Value::Object(parts) if name == "autoscale" => {
                let part =
                    |(key, value): (&String, &Value)| format!("{key}={}", scalar(value).unwrap_or_default());
                joined = Value::String(parts.iter().map(part).collect::<Vec<_>>().join(","));
                std::slice::from_ref(&joined)
            }
            Value::Array(values) => &values[..],
            value => std::slice::from_ref(value),
        };
        for value in values.iter().filter(|value| !value.is_null()) {
            let text =
                scalar(value).ok_or(format!("{name}: write the text that --{name} takes, no mapping"))?;
            if !is_plain {
                words.push(format!("--{name}={text}"));
            } else if super::section::truth(&text).map_err(|why| format!("{name}: {why}"))? {
                words.push(format!("--{name}"));
            }
        }
    }
    let one_line = |error: clap::Error| {
        let text = error.to_string();
        text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
    };
    let matches = command.try_get_matches_from(words).map_err(one_line)?;
    T::from_arg_matches(&matches).map_err(one_line)
}
