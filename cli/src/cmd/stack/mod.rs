//! `stack …`: applications from their Compose files.
//!
//! A stack is no object of the cluster: its services, networks, secrets and configs carry a label, the one
//! that Docker's tools know. Read `plan` first (what has to change), then `deploy` (how it is done)
//! and `undo` (how it is taken back); `remove` is `stack rm`.

mod admit;
mod data;
mod deploy;
mod former;
mod migrations;
mod plan;
mod remove;
mod undo;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    sync::Arc,
};

use futures_util::future::join_all;
use model::{
    access::hidden::HIDDEN,
    registry::names_contents,
    request::{
        ApiError, ErrorCode, ItemView, NetworkView, Preview, PreviewedTask, Request, ServiceRow, TaskFilter,
    },
    service::{
        RolloutState, Service, ServiceSpec,
        cron::{Cron, CronSpec},
        item::ItemKind,
        job::JobState,
    },
    stack::{DIGEST, REMOVED},
    validate::lint_service,
};

use super::{Session, ps, service};
use crate::{
    args::{ComposeFiles, Get, ListFlags, OutputArg, ShowValues, StackCommand},
    client::Client,
    compose::{self, NAMESPACE, Remark, Stack, StackFile, Verdict, short},
    exit::{Code, Failure},
    output::{self, redact::Redaction, rows, table::Table},
};
use model::{cluster::ObjectKind, message};
use plan::{Change, Field, Plan, Present, is_of};

/// Runs a command about stacks.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: StackCommand) -> Result<Code, Failure> {
    match command {
        StackCommand::Deploy { files, prune, wait } => {
            let stack = read(&files)?;
            tell(&stack.remarks);
            let is_empty =
                |it: &&Remark| matches!(&it.verdict, Verdict::Ignored(why) if why == compose::EMPTY_FILE);
            if let Some(Remark { path, .. }) = stack.remarks.iter().find(is_empty).filter(|_| prune) {
                let message = format!(
                    "{path} is empty, and --prune would remove what it has declared; nothing was changed"
                );
                return Err(Failure::invalid(message));
            }
            let mut spread = Vec::new();
            match deploy::run(session, &stack, prune, &wait, &mut spread).await {
                Err(failure) if !spread.is_empty() => {
                    let message = format!("{failure}\n{}; that is not taken back", spread.join("\n"));
                    Err(Failure { message, problems: Vec::new(), ..failure })
                }
                ended => {
                    spread.into_iter().for_each(output::note);
                    ended
                }
            }
        }
        StackCommand::Diff { files, exit_code, values } => {
            let compared = async {
                let stack = read(&files)?;
                tell(&stack.remarks);
                diff(session, &stack, exit_code, values).await
            };
            compared.await.map_err(|failure| if exit_code { failure.of_comparison() } else { failure })
        }
        StackCommand::Check { files, all } => {
            let (mut stack, problems) = compose::check(&options(&files))?;
            let code = if problems.is_empty() { Code::DONE } else { Code::INVALID };
            if problems.is_empty() {
                advise(&stack);
            }
            let refused = problems.into_iter().map(|problem| Remark {
                path: problem.path,
                verdict: Verdict::Refused(problem.message.to_string()),
            });
            stack.remarks.extend(refused);
            let shown = |remark: &&Remark| all || remark.verdict != Verdict::Honoured;
            let remarks: Vec<&Remark> = stack.remarks.iter().filter(shown).collect();
            session.print(&remarks, || checked(&stack, &remarks));
            Ok(code)
        }
        StackCommand::Ls(flags) => list(session, &flags).await,
        StackCommand::Ps { stack, all, list } => {
            let services = services(&session.client()?, &stack).await?;
            let filters = services.iter().map(|row| TaskFilter {
                service: Some(row.service.id.to_string()),
                all,
                ..TaskFilter::default()
            });
            ps::list(session, filters.collect(), &list).await
        }
        StackCommand::Services { stack, list } => {
            let client = session.client()?;
            let mut services = services(&client, &stack).await?;
            services.retain(|row| is_declared(&row.service));
            session.list(&list, &services, |row| row.service.id.to_string(), || rows::services(&services))?;
            let crons = crons(&client, &stack).await?;
            if !crons.is_empty()
                && !session.global.json
                && !list.quiet
                && list.format.is_none()
                && list.filter.is_empty()
            {
                output::print(format!("\n{}", output::jobs::crons(&crons, output::age::now())));
            }
            Ok(Code::DONE)
        }
        StackCommand::Drift { stack, values } => {
            drift(session, &stack, values).await.map_err(Failure::of_comparison)
        }
        StackCommand::Rollback { stack, once, migration, wait } => {
            undo::rollback(session, &stack, (once, migration), &wait).await
        }
        StackCommand::Export { stack } => {
            services(&session.client()?, &stack).await?;
            let selector = Some(format!("{NAMESPACE}={stack}"));
            let (kind, output) = (Some("services,crons".to_owned()), Some(OutputArg::Toml));
            super::object::get(session, Get { kind, names: Vec::new(), output, selector }).await
        }
        StackCommand::Rm { stacks } => remove::remove(session, &stacks).await,
    }
}

fn read(files: &ComposeFiles) -> Result<Stack, Failure> {
    compose::read(&options(files))
}

fn options(files: &ComposeFiles) -> compose::Options {
    // `env::vars` panics at a variable that is not UTF-8, whether the files name it or not.
    let as_text = |(name, value): (OsString, OsString)| name.into_string().ok().zip(value.into_string().ok());
    let mut variables: BTreeMap<_, _> = std::env::vars_os().filter_map(as_text).collect();
    // Only shells set it, and Compose has it everywhere.
    if let Ok(directory) = std::env::current_dir() {
        variables.entry("PWD".into()).or_insert_with(|| directory.display().to_string());
    }
    compose::Options {
        files: files.files.clone(),
        name: files.stack.clone().unwrap_or_default(),
        profiles: files.profile.iter().cloned().collect(),
        variables,
        env_files: files.env_file.clone(),
    }
}

/// Says what means something else here, beside the result.
fn tell(remarks: &[Remark]) {
    for remark in remarks {
        match &remark.verdict {
            Verdict::Honoured | Verdict::Refused(_) => {}
            Verdict::Mapped(how) => output::note(format!("{}: {how}", remark.path)),
            Verdict::Ignored(instead) => output::warn(format!("{} has no effect: {instead}", remark.path)),
        }
    }
}

/// Warns as a first deployment does.
fn advise(stack: &Stack) {
    let services = stack.services.iter().map(|spec| ("service", &spec.name, spec));
    for (kind, name, spec) in services.chain(stack.crons.iter().map(|cron| ("cron", &cron.name, &*cron.job)))
    {
        lint_service(spec).iter().for_each(|advice| output::warn(format!("{kind} {name}: {advice}")));
    }
}

fn checked(stack: &Stack, remarks: &[&Remark]) -> String {
    let honoured = stack.remarks.iter().filter(|remark| remark.verdict == Verdict::Honoured).count();
    let mut table = Table::new(["KEY", "HERE", "REMARK"]);
    for remark in remarks {
        let (here, text) = match &remark.verdict {
            Verdict::Honoured => ("yes", ""),
            Verdict::Mapped(how) => ("in its way", how.as_str()),
            Verdict::Ignored(instead) => ("no effect", instead.as_str()),
            Verdict::Refused(why) => ("refused", why.as_str()),
        };
        table.row([remark.path.clone(), here.to_owned(), text.to_owned()]);
    }
    let sum = format!(
        "stack {}: {} services; {honoured} of {} keys mean here what they mean to Compose",
        stack.name,
        stack.services.len(),
        stack.remarks.len()
    );
    if table.is_empty() { sum } else { format!("{table}\n\n{sum}") }
}

/// What of a stack is in the cluster.
async fn present(client: &Client, stack: &str) -> Result<Present, Failure> {
    let networks: Vec<NetworkView> = client.ask(Request::List(ObjectKind::Network)).await?;
    let mut items = Vec::new();
    for kind in [ItemKind::Secret, ItemKind::Config] {
        let views: Vec<ItemView> = client.ask(Request::List(ObjectKind::Item(kind))).await?;
        items.extend(views);
    }
    let networks = networks.into_iter().map(|view| view.network.spec).collect();
    let mut rows = service::rows(client).await?;
    rows.retain(|row| is_of(stack, &row.service.spec.labels) && is_declared(&row.service));
    let unsettled =
        rows.iter().filter(|row| !is_settled(row)).map(|row| row.service.spec.name.clone()).collect();
    let services = rows.into_iter().map(|row| row.service).collect();
    let crons = crons(client, stack).await?.into_iter().map(|cron| (*cron.spec).clone()).collect();
    Ok(Present { services, unsettled, networks, items, crons, ..Present::default() })
}

fn is_settled(row: &ServiceRow) -> bool {
    match (&row.service.job, &row.service.rollout) {
        (Some(job), _) => job.is_over(),
        (None, Some(rollout)) if rollout.state.is_open() || rollout.has_gone_past_failures() => false,
        (None, _) => !row.conditions.is_degraded(),
    }
}

/// What a cron has made is its, and nobody declared it.
fn is_declared(service: &Service) -> bool {
    service.job.as_ref().is_none_or(|job| job.cron.is_none())
}

async fn crons(client: &Client, stack: &str) -> Result<Vec<Cron>, Failure> {
    let mut crons = super::cron::crons(client).await?;
    crons.retain(|cron| is_of(stack, &cron.spec.job.labels));
    Ok(crons)
}

/// The services of a stack, with the jobs that its crons have made.
///
/// # Errors
/// There is no such stack.
async fn services(client: &Client, stack: &str) -> Result<Vec<ServiceRow>, Failure> {
    let mut rows = service::rows(client).await?;
    rows.retain(|row| is_of(stack, &row.service.spec.labels));
    if rows.is_empty() && crons(client, stack).await?.is_empty() {
        let message = message!(StackNotFound { stack });
        return Err(ApiError::new(ErrorCode::NotFound, message).into());
    }
    Ok(rows)
}

async fn list(session: &Session, flags: &ListFlags) -> Result<Code, Failure> {
    let client = session.client()?;
    let (rows, crons) = (service::rows(&client).await?, super::cron::crons(&client).await?);
    // A stack may have nothing but crons.
    let of_crons = crons.iter().filter_map(|cron| cron.spec.job.labels.get(NAMESPACE));
    let mut stacks: BTreeMap<&str, (usize, usize)> = of_crons.map(|stack| (&**stack, (0, 0))).collect();
    for row in rows.iter().filter(|row| is_declared(&row.service)) {
        if let Some(stack) = row.service.spec.labels.get(NAMESPACE) {
            let (services, healthy) = stacks.entry(stack).or_default();
            *services += 1;
            let has_failed = row.service.job.as_ref().is_some_and(|job| job.state == JobState::Failed);
            *healthy += usize::from(!row.conditions.is_degraded() && !has_failed);
        }
    }
    let values: Vec<_> = stacks
        .iter()
        .map(|(name, (services, healthy))| serde_json::json!({ "name": name, "services": services, "as_declared": healthy }))
        .collect();
    let name = |stack: &serde_json::Value| stack["name"].as_str().unwrap_or_default().to_owned();
    session.list(flags, &values, name, || {
        let mut table = Table::new(["STACK", "SERVICES", "AS DECLARED"]);
        for (name, (services, healthy)) in &stacks {
            table.row([(*name).to_owned(), services.to_string(), healthy.to_string()]);
        }
        table
    })?;
    Ok(Code::DONE)
}

/// As [`present`], with the services whose tag means another image by now. One of which nobody can
/// say that keeps its image, with a warning.
async fn present_with_tags(client: &Client, stack: &Stack) -> Result<Present, Failure> {
    let present = present(client, &stack.name).await?;
    let questions = stack.services.iter().filter_map(|spec| {
        let (known, image) = (present.service(&spec.name)?, spec.template.container.image.clone());
        // What has never had a replica of this release gets what its tag means then.
        let is_signed = !known.spec.template.container.signatures.is_empty();
        let is_pinned = is_signed || known.pins.contains_key(&known.template);
        // It may have lacked an image that is there by now.
        let is_paused = known.rollout.as_ref().is_some_and(|rollout| rollout.state == RolloutState::Paused);
        let is_kept =
            known.job.is_some() == spec.job.is_some() && known.spec.template.container.has_image(&image);
        ((is_pinned || is_paused) && is_kept && !names_contents(&image)).then(|| {
            let deploy = Request::Deploy { service: known.id.to_string(), image, note: Box::default() };
            async { (&spec.name, client.ask::<Preview>(Request::Preview(Box::new(deploy))).await) }
        })
    });
    let mut outdated = BTreeSet::new();
    for (name, answer) in join_all(questions).await {
        let is_outdated = match answer {
            Ok(preview) => preview.changes == Some(true),
            // Only another image can conflict with a release or a freeze.
            Err(refusal) if matches!(refusal.api, Some(ErrorCode::Conflict | ErrorCode::Frozen)) => true,
            Err(refusal) if refusal.api.is_some() => {
                output::warn(format!("service {name} is not updated for its tag: {refusal}"));
                false
            }
            Err(failure) => return Err(failure),
        };
        outdated.extend(is_outdated.then(|| name.clone()));
    }
    let legacy_volumes = data::legacy_volumes(client, stack, &present).await?;
    Ok(Present { outdated, legacy_volumes, ..present })
}

async fn diff(session: &Session, stack: &Stack, exit_code: bool, shown: ShowValues) -> Result<Code, Failure> {
    let client = session.client()?;
    let mut present = present_with_tags(&client, stack).await?;
    present.keeps_networks(stack)?;
    // No refusal: a pipeline may make them between this and the deployment.
    present.lacking(stack).into_iter().chain(present.late_labels(stack)).for_each(output::warn);
    data::refusals(&client, stack, &present, true).await?.into_iter().for_each(output::warn);
    present.left_volumes(stack).into_iter().for_each(output::warn);
    let jobs = present.crons.iter().map(|cron| (&cron.name, &cron.job));
    let mut specs = present.services.iter().map(|known| (&known.spec.name, &known.spec)).chain(jobs);
    let is_other_teams =
        |spec: &ServiceSpec| spec.template.container.is_redacted() && plan::is_of(&stack.name, &spec.labels);
    if let Some((name, _)) = specs.find(|(_, spec)| is_other_teams(spec)) {
        let message = format!(
            "\"{name}\" belongs to another team; comparing it takes that team's role or its team-viewer role"
        );
        return Err(Failure::new(Code::DENIED, message));
    }
    for known in &mut present.services {
        if let Some(declared) = stack.services.iter().find(|spec| spec.name == known.spec.name) {
            assume_hidden(&declared.name, Arc::make_mut(&mut known.spec), declared);
        }
    }
    for known in &mut present.crons {
        if let Some(declared) = stack.crons.iter().find(|cron| cron.name == known.name) {
            assume_hidden(&declared.name, Arc::make_mut(&mut known.job), &declared.job);
        }
    }
    let mut plan = Plan::new(stack, &present, 0);
    present.older_values(stack, &plan).into_iter().for_each(output::warn);
    let effects = admit::effects(&client, &plan, &present).await?;
    let mut refused = match migrations::no_job_runs_ahead(&client, &plan, &present, None).await {
        Err(refusal) if refusal.api == Some(ErrorCode::Frozen) => Some(refusal.to_string()),
        other => other.map(|()| None)?,
    };
    let (mut values, mut others) = (Vec::new(), BTreeMap::new());
    for (file, _) in plan.files.iter().filter(|(_, is_new)| !is_new) {
        let what = format!("{} {}", file.kind, file.name);
        match client
            .ask::<Preview>(Request::Preview(Box::new(deploy::new_value(stack, &present, file))))
            .await
        {
            Ok(Preview { changes: Some(true), .. }) => {
                others.insert(what.clone(), followers(&client, stack, file).await?);
                values.push(what);
            }
            Ok(_) => {}
            Err(refusal) if refusal.api == Some(ErrorCode::Invalid) => {
                refused = Some(present.explain(&stack.name, file, refusal).to_string());
                others.insert(what.clone(), Vec::new());
                values.push(what);
            }
            Err(refusal) if refusal.api.is_some() => {
                output::note(format!("{what} is not compared: {refusal}"))
            }
            Err(failure) => return Err(failure),
        }
    }
    let changes = plan.changes_services() || !plan.networks.is_empty() || !values.is_empty();
    plan.services.iter_mut().for_each(|service| redact(&mut service.fields, shown));
    let redacted = |(cron, fields): &mut (CronSpec, Vec<Field>)| {
        let mut tree = serde_json::json!(cron);
        Redaction { kind: "cron", show_values: shown.show_values }.apply("", &mut tree);
        redact(fields, shown);
        serde_json::json!([tree, fields])
    };
    let crons: Vec<_> = plan.crons.iter_mut().map(redacted).collect();
    let told = serde_json::json!({
        "changes": changes, "services": plan.services, "crons": crons, "values": values, "effects": effects, "surplus": plan.surplus,
        "refusal": refused, "others": others,
    });
    let last = refused.map(|why| format!("\nthe deployment would be refused: {why}")).unwrap_or_default();
    session.print(&told, || format!("{}{last}", planned(stack, &plan, &others, &effects)));
    Ok(if exit_code && changes { Code::ERROR } else { Code::DONE })
}

/// The services outside the files that get a new value as soon as it is stored.
async fn followers(client: &Client, stack: &Stack, file: &StackFile) -> Result<Vec<String>, Failure> {
    let follows = |service: &Service| {
        let ServiceSpec { name, template, .. } = &*service.spec;
        let is_own = stack.services.iter().any(|own| own.name == *name) || stack.left_out.contains(name);
        let mounts = template.container.mounts_item(file.kind, &file.name).next().is_some();
        mounts && !is_own && !service.removing && service.job.is_none()
    };
    let rows = service::rows(client).await?;
    Ok(rows.iter().filter(|row| follows(&row.service)).map(|row| row.service.spec.name.clone()).collect())
}

/// Takes values that are hidden from this user to be as declared, and says so of variables.
fn assume_hidden(of: &str, known: &mut ServiceSpec, declared: &ServiceSpec) {
    let container = &mut known.template.container;
    for (known, declared) in container.mounts.iter_mut().zip(&declared.template.container.mounts) {
        if known.source == declared.source.concealed() {
            known.source = declared.source.clone();
        }
    }
    let mut hidden = container.env.iter_mut().filter(|(_, value)| *value == HIDDEN).peekable();
    if hidden.peek().is_some() {
        output::note(format!("the values of {of}'s variables are not compared: you may not see them"));
    }
    for (name, value) in hidden {
        if let Some(declared) = declared.template.container.env.get(name) {
            value.clone_from(declared);
        }
    }
}

/// `values`: secrets and configs that get another one, each with its [`followers`].
fn planned(
    stack: &Stack,
    plan: &Plan,
    values: &BTreeMap<String, Vec<String>>,
    effects: &BTreeMap<String, Result<Preview, String>>,
) -> String {
    let mut lines = Vec::new();
    lines.extend(plan.networks.iter().map(|network| format!("+ network {}", network.name)));
    lines.extend(
        plan.files
            .iter()
            .filter(|(_, is_new)| *is_new)
            .map(|(file, _)| format!("+ {} {}", file.kind, file.name)),
    );
    for (what, others) in values {
        let jobs = if what.starts_with("config") { ", and the jobs that do run again" } else { "" };
        lines.push(format!("~ {what}: another value; the replicas that mount it are replaced{jobs}"));
        if !others.is_empty() {
            let others = others.join(", ");
            lines.push(format!("    also those of {others}: at once, and even if the deployment fails"));
        }
    }
    for service in &plan.services {
        let name = short(&service.name, &stack.name);
        match service.change {
            Change::Same => {}
            Change::Create => lines.push(format!("+ service {name}")),
            Change::Update => lines.push(format!("~ service {name}")),
            Change::Again => lines.push(format!("~ job {name}: it is removed and runs again")),
        }
        lines.extend(service.fields.iter().map(|field| format!("    {}", changed(field))));
        lines.extend(effects.get(&service.name).map(|effect| format!("    {}", effect_of(effect))));
    }
    for (cron, fields) in &plan.crons {
        lines.push(format!("{} cron {}", if fields.is_empty() { '+' } else { '~' }, cron.name));
        lines.extend(fields.iter().map(|field| format!("    {}", changed(field))));
        lines.extend(effects.get(&cron.name).map(|effect| format!("    {}", effect_of(effect))));
    }
    lines.extend(
        plan.surplus.names().map(|what| format!("- {what}: no longer declared; stays unless deploy --prune")),
    );
    if lines.is_empty() { "nothing to change".to_owned() } else { lines.join("\n") }
}

fn effect_of(effect: &Result<Preview, String>) -> String {
    let list = |tasks: &[PreviewedTask]| {
        let place = |task: &PreviewedTask| match &task.node {
            Some(node) => format!("{} on {node}", task.slot),
            None => task.slot.to_string(),
        };
        tasks.iter().map(place).collect::<Vec<_>>().join(", ")
    };
    match effect {
        Err(refusal) => format!("would be refused to you: {refusal}"),
        Ok(Preview { replaced, stopped, .. }) => match (&replaced[..], &stopped[..]) {
            ([], []) => "no replica is replaced".to_owned(),
            (replaced, []) => format!("replaces replica {}", list(replaced)),
            ([], stopped) => format!("stops replica {}", list(stopped)),
            (replaced, stopped) => {
                format!("replaces replica {}; stops {}", list(replaced), list(stopped))
            }
        },
    }
}

/// Hides the values of fields that may contain a password.
fn redact(fields: &mut [Field], ShowValues { show_values }: ShowValues) {
    let redaction = Redaction { kind: "service", show_values };
    for Field { path, before, after } in fields {
        before.iter_mut().chain(after).for_each(|value| redaction.apply(path, value));
    }
}

fn changed(field: &Field) -> String {
    let shown = |value: &Option<serde_json::Value>| match value {
        None => "(default)".to_owned(),
        Some(serde_json::Value::String(text)) => text.clone(),
        Some(value) => value.to_string(),
    };
    format!("{}: {} -> {}", field.path, shown(&field.before), shown(&field.after))
}

/// Renews what `stack drift` compares with, for services that are as the files say although somebody
/// has changed them: the files have followed, or it was a forced update or a signature.
async fn note_as_deployed(client: &Client, stack: &Stack) -> Result<(), Failure> {
    let present = present(client, &stack.name).await?;
    for planned in Plan::new(stack, &present, 0).services {
        let is_as_declared = planned.change == Change::Same && !present.unsettled.contains(&planned.name);
        let known = present.service(&planned.name).filter(|known| is_as_declared && known.job.is_none());
        let Some(known) = known else { continue };
        let digest = plan::digest(&known.spec);
        if known.spec.labels.get(DIGEST).is_some_and(|noted| *noted != digest) {
            set_label(client, known, DIGEST, digest).await?;
        }
    }
    Ok(())
}

/// Notes removed services in one service of the last deployment, unless that has noted them: one
/// that only prunes leaves no other trace, and a rollback would take back the one before it.
async fn note_pruned(client: &Client, stack: &str, pruned: &[String]) {
    let Some(name) = pruned.first() else { return };
    let Ok(rows) = services(client, stack).await else { return };
    let staying = rows.iter().map(|row| &row.service).filter(|it| it.job.is_none() && !it.removing);
    let Some(last) = staying.max_by_key(|service| plan::stamp(&service.spec)) else { return };
    let mut noted = last.spec.labels.get(REMOVED).into_iter().flat_map(|names| names.split(','));
    if !noted.any(|noted| pruned.iter().any(|it| it == noted)) {
        // All is deployed, and one name is enough for the refusal.
        drop(set_label(client, last, REMOVED, name.clone()).await);
    }
}

/// Gives a service a label, where that changes nothing else.
async fn set_label(client: &Client, known: &Service, key: &str, value: String) -> Result<(), Failure> {
    let mut spec = ServiceSpec::clone(&known.spec);
    spec.labels.insert(key.to_owned(), value);
    let expected = known.generation;
    let update =
        |spec| Request::UpdateService { service: known.id.to_string(), expected, spec, keeps_image: false };
    let (same, noted) = (update(known.spec.clone()), update(Arc::new(spec)));
    // Under a newer policy the managers add signatures to any update, which makes it a release, or
    // they refuse it, which a preview keeps out of the audit.
    if would_change(client, same).await == Some(false) && would_change(client, noted.clone()).await.is_some()
    {
        client.change(noted).await?;
    }
    Ok(())
}

/// Whether a request would change anything; `None`: it would be refused, or nobody can tell.
async fn would_change(client: &Client, request: Request) -> Option<bool> {
    client.ask::<Preview>(Request::Preview(Box::new(request))).await.ok()?.changes
}

async fn drift(session: &Session, stack: &str, shown: ShowValues) -> Result<Code, Failure> {
    let client = session.client()?;
    let mut drifted: BTreeMap<String, Vec<Field>> = BTreeMap::new();
    let mut unknown = Vec::new();
    for row in services(&client, stack).await? {
        let (view, _) = crate::wait::view(&client, row.service.id.to_string()).await?;
        let service = view.service;
        let container = &service.spec.template.container;
        let is_concealed = container.mounts.iter().any(|mount| mount.source.is_concealed());
        if container.is_redacted() || is_concealed || container.env.values().any(|value| value == HIDDEN) {
            let name = &service.spec.name;
            let message = format!("service {name} can be compared only by those who may see its environment");
            return Err(Failure::new(Code::DENIED, message));
        }
        let Some(deployed) = service.spec.labels.get(DIGEST) else {
            unknown.extend(is_declared(&service).then(|| service.spec.name.clone()));
            continue;
        };
        // A job never changes, but the managers may have added signatures to it.
        if service.job.is_some() || plan::digest(&service.spec) == *deployed {
            continue;
        }
        let earlier = service.releases.iter().rev().map(|release| &release.spec).chain(&service.previous);
        let as_deployed = earlier.into_iter().find(|spec| plan::digest(spec) == *deployed);
        let mut fields =
            as_deployed.map(|before| plan::differences(before, &service.spec)).unwrap_or_default();
        redact(&mut fields, shown);
        drifted.insert(service.spec.name.clone(), fields);
    }
    if !unknown.is_empty() {
        let names = unknown.join(", ");
        output::warn(format!(
            "not compared, as orchctl has not deployed them: {names}; see orchctl stack diff"
        ));
    }
    session.print(&drifted, || {
        if drifted.is_empty() {
            let state =
                if unknown.is_empty() { "is as it was deployed" } else { "has no change that is known" };
            return format!("stack {stack} {state}");
        }
        let lines = drifted.iter().flat_map(|(name, fields)| {
            let head = format!("service {} was changed since the last deployment", short(name, stack));
            std::iter::once(head).chain(fields.iter().map(|field| format!("    {}", changed(field))))
        });
        lines.collect::<Vec<_>>().join("\n")
    });
    Ok(if drifted.is_empty() { Code::DONE } else { Code::ERROR })
}
