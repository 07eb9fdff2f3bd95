//! One file per command. A command reads its arguments, asks the client, and prints.

pub(crate) mod access;
mod acme;
mod audit;
pub mod check;
pub(crate) mod cluster;
mod cp;
mod cron;
mod deploy;
mod dev;
mod events;
mod exec;
mod hosts;
mod image;
mod import;
mod inspect;
mod item;
mod job;
mod logs;
mod names;
mod network;
mod object;
mod port_forward;
mod ps;
mod registry;
mod run;
mod scale;
mod service;
mod shell;
mod stack;
mod stats;
mod status;
mod top;
mod volume;

use std::{
    io::IsTerminal as _,
    path::PathBuf,
    time::{Duration, Instant},
};

use model::{
    cluster::ObjectKind,
    command::Answer,
    id::ServiceId,
    request::{ErrorCode, NodeView, Request},
    status::ReasonCode,
};

use crate::{
    args::{Cli, Command, Global, ListFlags},
    client::{Client, bearer, id_token, unexpected},
    context::{Context, Contexts, default_path},
    exit::{Code, Failure, Failures},
    output::{self, json, select::Rows, table::Table},
};

/// See [`run`].
const GRACE: Duration = Duration::from_secs(2);

/// What every command has at hand.
pub struct Session {
    /// Flags of every command.
    pub global: Global,
    /// Where the contexts are.
    pub config: PathBuf,
    /// The session that an ID token was exchanged for.
    pub exchanged: Option<Context>,
}

impl Session {
    /// A client of the chosen cluster: of the context that was named, else of the ID token or the deploy token in the environment,
    /// else of the current context.
    ///
    /// # Errors
    /// There is none, or its context is not usable.
    pub fn client(&self) -> Result<Client, Failure> {
        if let Some(socket) = &self.global.socket {
            return Ok(Client::local(socket, self.global.stale, self.global.timeout));
        }
        if let Some(context) = &self.exchanged {
            return Client::new(context, &self.config, self.global.stale, self.global.timeout);
        }
        let named = self.global.context.is_some();
        if let Some(context) = bearer::from_environment()?.filter(|_| !named) {
            return Client::new(&context, &self.config, self.global.stale, self.global.timeout);
        }
        let contexts = Contexts::load(&self.config)?;
        let context = contexts.choose(self.global.context.as_deref())?;
        if !self.global.is_context_typed {
            bearer::agrees_with(context)?;
        }
        access::login::warn_of_end(context);
        Client::new(context, &self.config, self.global.stale, self.global.timeout)
    }

    /// The context of the file that [`client`](Self::client) uses, if it uses one.
    fn stored_context(&self) -> Result<Option<Context>, Failure> {
        let has_token = self.global.context.is_none() && bearer::from_environment()?.is_some();
        if self.global.socket.is_some() || self.exchanged.is_some() || has_token {
            return Ok(None);
        }
        let contexts = Contexts::load(&self.config)?;
        Ok(Some(contexts.choose(self.global.context.as_deref())?.clone()))
    }

    /// Prints a result: JSON if that is wanted, else what `text` makes.
    pub fn print<T: serde::Serialize + ?Sized>(&self, value: &T, text: impl FnOnce() -> String) {
        if self.global.json {
            json::print(value);
        } else {
            output::print(text());
        }
    }

    /// Prints what matches of a list, whose table has a row for each value: as a template says, as JSON, or else ids if that is
    /// wanted or the table.
    ///
    /// # Errors
    /// A filter or the template names what is not there.
    pub fn list<T: serde::Serialize>(
        &self,
        flags: &ListFlags,
        values: &[T],
        id: impl Fn(&T) -> String,
        table: impl FnOnce() -> Table,
    ) -> Result<(), Failure> {
        let is_plain =
            flags.filter.is_empty() && flags.format.is_none() && !flags.labels && !self.global.json;
        // Thousands of services have large ones.
        let tree = |value| if is_plain { serde_json::Value::Null } else { json::tree(value) };
        let mut rows = Rows { table: table(), trees: values.iter().map(tree).collect() };
        let places = rows.matching(&flags.filter)?;
        if let Some(template) = &flags.format {
            let text = rows.format(template, &places)?;
            if !text.is_empty() {
                output::print(text);
            }
        } else if self.global.json {
            json::print(&places.iter().map(|place| &rows.trees[*place]).collect::<Vec<_>>());
        } else if flags.quiet {
            places.iter().for_each(|place| output::print(id(&values[*place])));
        } else {
            if flags.labels {
                rows.add_labels();
            }
            rows.table.rows =
                places.iter().map(|place| std::mem::take(&mut rows.table.rows[*place])).collect();
            output::print(rows.table.to_string());
        }
        Ok(())
    }
}

/// Forgets objects and says which, one after the other.
async fn delete(
    session: &Session,
    client: &Client,
    kind: ObjectKind,
    names: &[String],
) -> Result<(), Failure> {
    remove(session, client, names, |name| Request::delete(kind, name)).await
}

/// As [`delete`], by requests of their own.
async fn remove(
    session: &Session,
    client: &Client,
    names: &[String],
    request: impl Fn(String) -> Request,
) -> Result<(), Failure> {
    each(session, names, async |name| client.change(request(name.to_owned())).await.map(drop)).await
}

/// Does something to each of these and prints the names for which that went well.
///
/// # Errors
/// Those of all names. After a refusal the next one is tried, so that a command that ended halfway
/// can be repeated.
async fn each(
    session: &Session,
    names: &[String],
    act: impl AsyncFn(&str) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let (mut done, mut failures) = (Vec::new(), Failures::default());
    for name in names {
        match act(name).await {
            Ok(()) if session.global.json => done.push(name),
            Ok(()) => output::step(name),
            Err(failure) => {
                if !failures.goes_on_after(failure) {
                    break;
                }
            }
        }
    }
    if !done.is_empty() {
        json::print(&done);
    }
    failures.into_result()
}

/// The certificates in the file that was named, if one was.
fn certificates(path: Option<&PathBuf>) -> Result<Option<String>, Failure> {
    let read =
        |path: &PathBuf| std::fs::read_to_string(path).map_err(|error| Failure::file("read", path, &error));
    path.map(read).transpose()
}

/// Shows the ID token of the environment, once for the whole command; `None`: there is none, or something else was named.
async fn exchange(global: &Global) -> Result<Option<Context>, Failure> {
    if global.context.is_some() || global.socket.is_some() {
        return Ok(None);
    }
    let Some(context) = id_token::from_environment()? else { return Ok(None) };
    id_token::exchange(context, global.binding.clone(), global.timeout).await.map(Some)
}

/// Runs a command, at most a little longer than `--timeout` says: most end by themselves then, and
/// say more.
///
/// # Errors
/// Why it did not do what it was asked.
pub async fn run(cli: Cli) -> Result<Code, Failure> {
    let is_stale = cli.global.stale;
    in_time(cli).await.map_err(|mut failure| {
        // Managers and clients that find no leader advise the flag.
        if is_stale && (failure.api == Some(ErrorCode::NotLeader) || failure.has(ReasonCode::NoLeader)) {
            failure.message.push_str("\nthis command needs a leader, also with --stale");
        }
        failure
    })
}

/// Ends the command when `--timeout` is over.
async fn in_time(cli: Cli) -> Result<Code, Failure> {
    let Some(limit) = cli.global.timeout else { return carry_out(cli).await };
    let over = || Failure::new(Code::DEADLINE, "the time that --timeout gives is over");
    let (json, began) = (cli.global.json, Instant::now());
    // Nothing interrupts the read of a pipe that has stalled. A terminal's user can do that.
    if !std::io::stdin().is_terminal() {
        tokio::spawn(async move {
            tokio::time::sleep(limit + 2 * GRACE).await;
            output::failure(&over(), json);
            std::process::exit(Code::DEADLINE.0.into());
        });
    }
    // Their node ends them when the time is over, and says so in words only.
    let is_ended_by_node = matches!(cli.command, Command::Exec(_) | Command::Cp(_) | Command::PortForward(_));
    let ended = tokio::time::timeout(limit + GRACE, Box::pin(carry_out(cli))).await.map_err(|_| over())?;
    ended.map_err(|failure| match failure.code {
        Code::ERROR if is_ended_by_node && began.elapsed() >= limit => {
            Failure { code: Code::DEADLINE, ..failure }
        }
        _ => failure,
    })
}

async fn carry_out(cli: Cli) -> Result<Code, Failure> {
    let Cli { global, command } = cli;
    match command {
        Command::Completions { shell } => return Ok(shell::completions(shell)),
        Command::Man { dir } => return shell::man(&dir),
        Command::Version => return Ok(shell::version(global.json)),
        _ => {}
    }
    let exchanged = match command {
        Command::Context(_) | Command::Dev(_) => Ok(None),
        _ => exchange(&global).await,
    };
    let session = match exchanged.and_then(|exchanged| Ok((default_path()?, exchanged))) {
        Ok((config, exchanged)) => Session { global, config, exchanged },
        // Plug-ins are run without HOME, and exit 1 would be a warning for ever.
        Err(failure) if matches!(command, Command::Check(_)) => return Ok(check::refuse(&failure.message)),
        Err(failure) => return Err(failure),
    };
    match Box::pin(dispatch(&session, command)).await {
        Err(failure) => Err(names::with_suggestion(&session, failure).await),
        done => done,
    }
}

async fn dispatch(session: &Session, command: Command) -> Result<Code, Failure> {
    match command {
        Command::Get(get) => object::get(session, get).await,
        Command::Apply(apply) => object::apply(session, apply).await,
        Command::Diff(diff) => object::diff(session, diff).await.map_err(Failure::of_comparison),
        Command::Delete(delete) => object::delete(session, delete).await,
        Command::Wait(wait) => object::wait(session, wait).await,
        Command::Service(command) => service::run(session, command).await,
        Command::Stack(command) => stack::run(session, command).await,
        Command::Deploy(deploy) => deploy::run(session, *deploy).await,
        Command::Run(run) => run::run(session, *run).await,
        Command::Job(command) => job::run(session, command).await,
        Command::Cron(command) => cron::run(session, command).await,
        Command::Scale(scale) => scale::run(session, scale).await,
        Command::Rebalance(rebalance) => cluster::rebalance::run(session, rebalance).await,
        Command::Node(command) => cluster::node::run(session, command).await,
        Command::Upgrade(flags) => hosts::upgrade(session, &flags).await,
        Command::Manager(command) => cluster::manager::run(session, command).await,
        Command::Freeze(command) => cluster::freeze::run(session, command).await,
        Command::Registry(command) => registry::run(session, command).await,
        Command::Image(command) => image::run(session, command).await,
        Command::Volume(command) => volume::run(session, command).await,
        Command::Alert(command) => cluster::alert::run(session, command).await,
        Command::Acme(command) => acme::run(session, command).await,
        Command::Share(command) => access::share::run(session, command).await,
        Command::Policy(command) => access::policy::run(session, command).await,
        Command::Secret(command) => item::secret(session, command).await,
        Command::Config(command) => item::config(session, command).await,
        Command::Network(command) => network::run(session, command).await,
        Command::Authority(command) => access::authority::run(session, command).await,
        Command::Token(command) => access::token::run(session, command).await,
        Command::User(command) => access::user::run(session, command).await,
        Command::Dashboard(flags) => access::dashboard::run(session, &flags).await,
        Command::Login(flags) => access::login::run(session, flags).await,
        Command::Logout(flags) => access::login::end(session, flags),
        Command::LoginMethod(command) => access::login_method::run(session, command).await,
        Command::Whoami => access::whoami::run(session).await,
        Command::CanI(question) => access::whoami::can_i(session, question).await,
        Command::DeployToken(command) => access::deploy_token::run(session, command).await,
        Command::DeployBinding(command) => access::pipeline::binding(session, command).await,
        Command::Issuer(command) => access::pipeline::issuer(session, command).await,
        Command::Audit(command) => audit::run(session, command).await,
        Command::Ps(ps) => ps::run(session, ps).await,
        Command::Logs(logs) => logs::run(session, logs).await,
        Command::Exec(exec) => exec::run(session, *exec).await,
        Command::Cp(cp) => cp::run(session, cp).await,
        Command::PortForward(forward) => port_forward::run(session, forward).await,
        Command::Stats(stats) => stats::run(session, stats).await,
        Command::Top(top) => top::run(session, top).await,
        Command::Events(events) => events::run(session, events).await,
        Command::Status => status::run(session).await,
        Command::Backup(flags) => cluster::backup::run(session, flags).await,
        Command::SupportBundle(flags) => cluster::support::run(session, flags).await,
        Command::Check(check) => check::run(session, &check).await,
        Command::Why { reference } => status::why(session, reference).await,
        Command::Import(command) => import::run(session, command).await,
        Command::Context(command) => cluster::context::run(session, command).await,
        Command::Dev(command) => dev::run(session, command).await,
        Command::Completions { .. } | Command::Man { .. } | Command::Version => Ok(Code::DONE),
    }
}

/// The service or job that a change made.
///
/// # Errors
/// It made none.
fn made(answer: &Answer) -> Result<ServiceId, Failure> {
    match answer {
        Answer::Service { id, .. } => Ok(*id),
        _ => Err(unexpected()),
    }
}

async fn get_node(client: &Client, node: String) -> Result<NodeView, Failure> {
    client.ask(Request::GetNode(node)).await
}
