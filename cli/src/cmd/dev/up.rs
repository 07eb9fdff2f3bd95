//! `dev up`

use std::{
    ffi::OsStr,
    net::{Ipv4Addr, TcpListener},
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use model::{
    event::Revision,
    node::NodeState,
    request::{NodeView, Request, Response},
};
use tokio::io::AsyncWriteExt as _;

use super::{
    Session,
    engine::Engine,
    home::{CONTEXT, Home},
    process::Daemon,
};
use crate::{
    args::{RoleArg, TokenCreate},
    client::{Client, unexpected},
    cmd::{access::token, cluster::context},
    context::{Context, Contexts},
    exit::{Code, Failure},
    output,
};

/// A manager on a slow disk, an agent on a busy engine: longer than this and something is wrong.
const PATIENCE: Duration = Duration::from_secs(60);

/// Starts what does not run yet; a second time changes nothing. `preview`: without Docker, even where it is.
///
/// # Errors
/// A program is missing, or a daemon does not come up: its log's end is in the message, and what was started is
/// stopped again.
pub async fn run(session: &Session, home: &Home, port: Option<u16>, preview: bool) -> Result<Code, Failure> {
    if let Some(port) = port {
        check_port(home, port)?;
    }
    let programs = Programs::find()?;
    let engine = Engine::choose(home, preview).await?;
    home.make()?;
    let _turn = home.take()?;
    let engine = engine.start(home).await?;
    let started = start(session, home, (&programs, &engine), port).await;
    if started.is_err() {
        home.agent().stop().await?;
        home.manager().stop().await?;
        home.engine().stop().await?;
    }
    let node = started?;
    if let Some(other) = std::env::var("ORCH_CONTEXT").ok().filter(|name| !["", CONTEXT].contains(&&**name)) {
        output::note(format!(
            "warning: commands still go to the context {other}, until you unset ORCH_CONTEXT"
        ));
    }
    let preview = engine.is_preview;
    let document = serde_json::json!({
        "dir": home.dir(), "context": CONTEXT, "node": node.node.id, "preview": preview,
    });
    session.print(&document, || {
        let (publish, image) =
            if preview { ("8080:8080", "orch/mimic:1") } else { ("80", "docker.io/library/nginx:stable") };
        let ask = if preview { "curl http://127.0.0.1:8080/version\n  " } else { "" };
        format!(
            "a manager and an agent run on this machine (node {}, everything in {})\n\ntry:\n  \
             orchctl service create --name web --replicas 2 --publish {publish} {image}\n  {ask}\
             orchctl scale web=3\n  \
             orchctl status\n\nremove it all: orchctl dev down",
            node.node.facts.hostname,
            home.dir().display(),
        )
    });
    Ok(Code::DONE)
}

/// A cluster that is there keeps the address that it was made with.
fn check_port(home: &Home, port: u16) -> Result<(), Failure> {
    if !home.context_file().exists() {
        return Ok(());
    }
    let contexts = context::from_file(&home.context_file(), None)?;
    match contexts.first().and_then(|made| made.managers.first()) {
        Some(address) if !address.ends_with(&format!(":{port}")) => Err(Failure::error(format!(
            "this cluster's manager is at {address}: leave --port out, or remove it with orchctl dev down"
        ))),
        _ => Ok(()),
    }
}

async fn start(
    session: &Session,
    home: &Home,
    (programs, engine): (&Programs, &Engine),
    port: Option<u16>,
) -> Result<NodeView, Failure> {
    if !home.context_file().exists() {
        init(home, programs, port).await?;
    }
    let manager = home.manager();
    if manager.pid().is_none() {
        output::note("starting the manager");
        manager.start(&programs.manager, &arguments("run", &home.manager_dir()))?;
    }
    let mut made = context::from_file(&home.context_file(), Some(CONTEXT.into()))?;
    let mut made = made.pop().expect("a file with a context has at least one");
    let client = Client::new(&made, &home.context_file(), false, Some(PATIENCE))?;
    let cluster = serving(&client, &manager).await?;
    home.set_cluster(&cluster)?;
    made.cluster = Some(cluster);
    let address = made.managers[0].clone();
    adopt_context(session, home, made)?;
    let agent = home.agent();
    if agent.pid().is_none() {
        if !joined(home) {
            join(home, (programs, engine), &client, &address).await?;
        }
        output::note("starting the agent");
        agent.start(&programs.agent, &arguments("run", &home.agent_dir()))?;
    }
    ready(&client, &agent).await
}

/// The daemons beside this program, or in the search path.
pub(super) struct Programs {
    manager: PathBuf,
    pub(super) agent: PathBuf,
}

impl Programs {
    pub(super) fn find() -> Result<Self, Failure> {
        Ok(Self { manager: program("orch-manager")?, agent: program("orch-agent")? })
    }
}

/// A program beside this one, or in the search path.
///
/// # Errors
/// There is none.
pub(super) fn program(name: &str) -> Result<PathBuf, Failure> {
    let own = std::env::current_exe().ok().and_then(|path| path.parent().map(Path::to_owned));
    let paths: Vec<PathBuf> =
        std::env::var_os("PATH").map(|path| std::env::split_paths(&path).collect()).unwrap_or_default();
    let found = own.iter().chain(&paths).map(|dir| dir.join(name)).find(|path| path.is_file());
    found.ok_or_else(|| Failure::error(format!("{name} is neither beside orchctl nor in PATH: install it")))
}

async fn init(home: &Home, programs: &Programs, port: Option<u16>) -> Result<(), Failure> {
    output::note("making the cluster");
    // What an earlier attempt left half-made is of no use to anybody.
    let dir = home.manager_dir();
    if dir.exists() {
        std::fs::remove_dir_all(&dir).map_err(|error| Failure::file("remove", &dir, &error))?;
    }
    let address = format!("127.0.0.1:{}", port.map_or_else(free_port, Ok)?);
    let file = home.context_file();
    let mut call = arguments("init", &dir);
    // Nobody else has business with it: it listens on this machine only.
    call.extend(
        ["--name", CONTEXT, "--address", &address, "--listen", &address, "--context-out"].map(OsStr::new),
    );
    call.push(file.as_os_str());
    output_of("orch-manager init", &programs.manager, &call, "").await
}

fn free_port() -> Result<u16, Failure> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|listener| listener.local_addr());
    listener.map(|address| address.port()).map_err(|error| Failure::error(format!("no free port: {error}")))
}

async fn join(
    home: &Home,
    (programs, engine): (&Programs, &Engine),
    client: &Client,
    address: &str,
) -> Result<(), Failure> {
    let flags = TokenCreate {
        role: RoleArg::Agent,
        ttl: Duration::from_secs(600),
        uses: 1,
        class: None,
        label: Vec::new(),
        quiet: true,
    };
    let (text, _) = token::create(client, &flags).await?;
    let dir = home.agent_dir();
    let mut call = arguments("join", &dir);
    call.extend(["--manager", address, "--token-file", "-"].map(OsStr::new));
    output_of("orch-agent join", &programs.agent, &call, &text).await?;
    configure_agent(&dir, &engine.configuration())?;
    std::fs::write(joined_mark(home), "").map_err(|error| Failure::file("write", &joined_mark(home), &error))
}

/// The agent knows the usual place of the engine; another one it must be told.
fn configure_agent(dir: &Path, settings: &str) -> Result<(), Failure> {
    let file = dir.join("agent.toml");
    let text = format!("# made by orchctl dev up\n{settings}");
    let written = std::fs::create_dir_all(dir).and_then(|()| std::fs::write(&file, text));
    written.map_err(|error| Failure::file("write", &file, &error))
}

fn joined(home: &Home) -> bool {
    joined_mark(home).exists()
}

fn joined_mark(home: &Home) -> PathBuf {
    home.dir().join("agent.joined")
}

/// `COMMAND --dir DIR`
fn arguments<'a>(command: &'a str, dir: &'a Path) -> Vec<&'a OsStr> {
    vec![OsStr::new(command), OsStr::new("--dir"), dir.as_os_str()]
}

/// Runs a program to its end with a line of input; what it says is shown only when it fails.
async fn output_of(what: &str, program: &Path, arguments: &[&OsStr], input: &str) -> Result<(), Failure> {
    let failed = |error| Failure::file("start", program, &error);
    let mut command = tokio::process::Command::new(program);
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(failed)?;
    if let Some(mut stdin) = child.stdin.take() {
        // Who ends without reading it says why.
        drop(stdin.write_all(format!("{input}\n").as_bytes()).await);
    }
    let done = child.wait_with_output().await.map_err(failed)?;
    if done.status.success() {
        return Ok(());
    }
    let said = [done.stdout, done.stderr].concat();
    let said = String::from_utf8_lossy(&said);
    Err(Failure::error(format!("{what} failed ({}):\n  {}", done.status, said.trim().replace('\n', "\n  "))))
}

/// Makes the context the current one; the one before is remembered.
fn adopt_context(session: &Session, home: &Home, made: Context) -> Result<(), Failure> {
    Contexts::change(&session.config, |contexts| {
        let other = contexts.get(CONTEXT).is_ok_and(|context| context.cluster != made.cluster);
        if other {
            return Err(Failure::error(format!(
                "there is a context \"{CONTEXT}\" for another cluster: orchctl context rm {CONTEXT}"
            )));
        }
        if let Some(current) = contexts.current.as_deref().filter(|current| *current != CONTEXT) {
            home.set_previous_context(current)?;
        }
        contexts.current = Some(made.name.clone());
        contexts.put(made);
        Ok(())
    })
}

/// Waits until the manager answers; returns the cluster's id.
async fn serving(client: &Client, manager: &Daemon) -> Result<String, Failure> {
    let end = Instant::now() + PATIENCE;
    loop {
        let answered = client.call(Request::GetStatus).await;
        match answered.map(|reply| reply.response) {
            Ok(Response::Status(status)) => return Ok(status.cluster.to_string()),
            Ok(_) => return Err(unexpected()),
            Err(_) if manager.pid().is_none() => return Err(manager.failure("ended")),
            Err(failure) if Instant::now() > end => {
                return Err(manager.failure(&format!("does not answer ({failure})")));
            }
            Err(_) => {}
        }
    }
}

/// Waits until the node is ready and its engine answers it.
async fn ready(client: &Client, agent: &Daemon) -> Result<NodeView, Failure> {
    let end = Instant::now() + PATIENCE;
    let mut watch = client.watch(Some(Revision::default()));
    loop {
        let nodes: Vec<NodeView> = client.ask(Request::ListNodes).await?;
        if let Some(node) = nodes.into_iter().find(is_ready) {
            return Ok(node);
        }
        if agent.pid().is_none() {
            return Err(agent.failure("ended"));
        }
        if Instant::now() > end {
            return Err(agent.failure("does not become ready"));
        }
        // An event, or a moment in which the agent may have ended.
        if let Ok(item) = tokio::time::timeout(Duration::from_secs(1), watch.next()).await {
            item?;
        }
    }
}

fn is_ready(view: &NodeView) -> bool {
    view.node.state == NodeState::Ready && view.node.facts.engine_ok
}
