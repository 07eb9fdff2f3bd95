//! `context …`

use std::path::{Path, PathBuf};

use model::{request::MemberStatus, time::ClusterTime};
use pki::LeafCertificate;

use super::manager;
use crate::{
    args::{ContextCommand, ListFlags},
    cmd::{Session, access::whoami},
    context::{Context, Contexts, Credentials, write_private},
    exit::{Code, Failure},
    output::{self, age, table::Table},
};

/// Runs a command about contexts.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(session: &Session, command: ContextCommand) -> Result<Code, Failure> {
    let contexts = Contexts::load(&session.config)?;
    let change = |change: &dyn Fn(&mut Contexts) -> Result<(), Failure>| {
        Contexts::change(&session.config, change)?;
        if session.global.json {
            list(session, &Contexts::load(&session.config)?, &ListFlags::default())?;
        }
        Ok::<(), Failure>(())
    };
    match command {
        ContextCommand::Ls(flags) => list(session, &contexts, &flags)?,
        ContextCommand::Show { name } => {
            let name = name.or_else(|| session.global.context.clone());
            show(session, contexts.choose(name.as_deref())?);
        }
        ContextCommand::Docker { name, dir } => {
            let name = name.or_else(|| session.global.context.clone());
            for_docker(session, contexts.choose(name.as_deref())?, dir)?;
        }
        ContextCommand::Renew { name } => return whoami::renew(session, name).await,
        ContextCommand::Sync => {
            let members = manager::members(&session.client()?).await?;
            let synced = sync(session, &members, None)?;
            let synced =
                synced.ok_or_else(|| Failure::invalid("this command uses no context of the file"))?;
            session.print(&synced, || synced.join("\n"));
        }
        ContextCommand::Use { name } => change(&|contexts| {
            contexts.get(&name)?;
            contexts.current = Some(name.clone());
            Ok(())
        })?,
        ContextCommand::Rm { names } => change(&|contexts| {
            for name in &names {
                contexts.get(name)?;
            }
            names.iter().for_each(|name| _ = contexts.remove(name));
            Ok(())
        })?,
        ContextCommand::Import { file, name, force } => {
            let added = from_file(&file, name)?;
            change(&|contexts| add(contexts, added.clone(), force))?;
        }
        ContextCommand::Add { name, manager, ca, certificate, key, force } => {
            let text = |path: &Path| path.to_string_lossy().into_owned();
            let context = Context {
                name,
                managers: manager,
                ca: text(&ca),
                certificate: text(&certificate),
                key: text(&key),
                ..Context::default()
            };
            context.check()?;
            // Paths on the command line are relative to where one stands.
            let here = context.embedded(Path::new("./here"))?;
            change(&|contexts| add(contexts, vec![here.clone()], force))?;
        }
    }
    Ok(Code::DONE)
}

/// Gives the context in use the addresses of all managers, behind those that it has: these may be
/// tunnels or names for several. It loses that of a `removed` one. Returns what it has then;
/// `None`: no context of the file is in use.
///
/// # Errors
/// The file cannot be written.
pub fn sync(
    session: &Session,
    members: &[MemberStatus],
    removed: Option<&str>,
) -> Result<Option<Vec<String>>, Failure> {
    let Some(chosen) = session.stored_context()? else { return Ok(None) };
    Contexts::change(&session.config, |contexts| {
        let mut context = contexts.get(&chosen.name)?.clone();
        context.managers.extend(unknown(&context, members));
        context.managers.retain(|address| Some(address.as_str()) != removed);
        let managers = context.managers.clone();
        contexts.put(context);
        Ok(Some(managers))
    })
}

/// Says if the context in use knows only some of the managers: it is lost with these.
pub fn warn_of_unknown(session: &Session, members: &[MemberStatus]) {
    let Ok(Some(context)) = session.stored_context() else { return };
    let (name, all) = (&context.name, members.len());
    let known = all - unknown(&context, members).len();
    // One that names none of them has a tunnel or a name, which may lead to all.
    if 0 < known && known < all {
        output::note(format!(
            "context {name} knows {known} of {all} managers; for all: orchctl context sync"
        ));
    }
}

fn unknown(context: &Context, members: &[MemberStatus]) -> Vec<String> {
    let addresses = members.iter().map(|status| &status.member.address);
    addresses.filter(|address| !context.managers.contains(address)).cloned().collect()
}

/// The certificate as Docker's clients read it, and what tells them to.
fn for_docker(session: &Session, context: &Context, dir: Option<PathBuf>) -> Result<(), Failure> {
    let name = &context.name;
    if context.token.is_some() {
        let message = format!(
            "context \"{name}\" has a deploy token, which only orchctl can show; Docker's clients need a certificate"
        );
        return Err(Failure::invalid(message));
    }
    let Credentials { ca, certificate, key } = context.credentials(&session.config)?;
    let beside = || session.config.with_file_name("docker").join(name);
    let dir =
        std::path::absolute(dir.unwrap_or_else(beside)).map_err(|error| Failure::error(error.to_string()))?;
    for (file, text) in [("ca.pem", &ca), ("cert.pem", &certificate), ("key.pem", &key)] {
        let path = dir.join(file);
        write_private(&path, text).map_err(|error| Failure::file("write", &path, &error))?;
    }
    let (host, path) = (format!("tcp://{}", context.managers[0]), dir.display().to_string());
    let document =
        serde_json::json!({ "DOCKER_HOST": host, "DOCKER_TLS_VERIFY": "1", "DOCKER_CERT_PATH": path });
    session.print(&document, || {
        format!("export DOCKER_HOST={host}\nexport DOCKER_TLS_VERIFY=1\nexport DOCKER_CERT_PATH='{path}'")
    });
    output::note(format!(
        "or as a context of Docker's: docker context create {name} --docker \"host={host},ca={path}/ca.pem,cert={path}/cert.pem,key={path}/key.pem\""
    ));
    if let Ok(leaf) = LeafCertificate::from_pem(&certificate) {
        let end = age::date(ClusterTime(leaf.validity.not_after.0));
        output::note(format!("the certificate ends on {end}; after a login or a renewal, run this again"));
    }
    Ok(())
}

/// The contexts of a file, able to move.
///
/// # Errors
/// It cannot be read, or holds none.
pub fn from_file(file: &Path, name: Option<String>) -> Result<Vec<Context>, Failure> {
    std::fs::metadata(file).map_err(|error| Failure::file("read", file, &error))?;
    let mut found = Contexts::load(file)?.contexts;
    match (&mut found[..], name) {
        ([], _) => return Err(Failure::invalid(format!("{} holds no context", file.display()))),
        ([only], Some(name)) => only.name = name,
        (_, Some(_)) => return Err(Failure::invalid("--name works for a file with one context")),
        (_, None) => {}
    }
    found.iter().map(|context| context.check().and_then(|()| context.embedded(file))).collect()
}

/// Adds contexts; the last one becomes the current one if there was none.
fn add(contexts: &mut Contexts, added: Vec<Context>, force: bool) -> Result<(), Failure> {
    for context in &added {
        if !force && contexts.get(&context.name).is_ok() {
            return Err(Failure::invalid(format!(
                "context \"{}\" exists already; --force replaces it, --name gives it another name",
                context.name
            )));
        }
    }
    for context in added {
        if contexts.current.is_none() {
            contexts.current = Some(context.name.clone());
        }
        output::note(format!("context {} added", context.name));
        contexts.put(context);
    }
    Ok(())
}

fn list(session: &Session, contexts: &Contexts, flags: &ListFlags) -> Result<(), Failure> {
    let chosen = contexts.choose(session.global.context.as_deref()).ok().map(|context| context.name.clone());
    let all: Vec<_> = contexts.contexts.iter().map(|context| document(context, chosen.as_deref())).collect();
    let name = |context: &serde_json::Value| context["name"].as_str().unwrap_or_default().to_owned();
    session.list(flags, &all, name, || {
        let mut table = Table::new(["", "NAME", "MANAGERS", "CLUSTER"]);
        for context in &contexts.contexts {
            let mark = if chosen.as_deref() == Some(&context.name) { "*" } else { "" };
            let cluster = context.cluster.clone().unwrap_or_default();
            table.row([mark.into(), context.name.clone(), context.managers.join(", "), cluster]);
        }
        table
    })
}

fn show(session: &Session, context: &Context) {
    session.print(&document(context, None), || {
        let shown = |value: &str| if value.contains("-----BEGIN") { "(in the file)".into() } else { value.to_owned() };
        format!(
            "name         {}\nmanagers     {}\ncluster      {}\nca           {}\ncertificate  {}\nkey          {}\nfile         {}",
            context.name,
            context.managers.join(", "),
            context.cluster.as_deref().unwrap_or("unknown"),
            shown(&context.ca),
            shown(&context.certificate),
            shown(&context.key),
            session.config.display(),
        )
    });
}

/// A context without its key.
fn document(context: &Context, chosen: Option<&str>) -> serde_json::Value {
    let mut document = serde_json::json!({
        "name": context.name, "managers": context.managers, "cluster": context.cluster,
    });
    if let Some(chosen) = chosen {
        document["current"] = (chosen == context.name).into();
    }
    document
}
