//! Commands that people run in tasks, files that they copy, ports that they reach, images that they
//! send, and backups of volumes: each on a stream of its own that this agent opens to the manager
//! that asked, so that no port of the node has to be open.
//!
//! A command begins when its client is there, and ends with whatever ends first: itself, its client, the connection to it, or the time
//! that it has. What it left in its session is ended with it.

mod files;
mod images;
mod ports;
mod program;
pub(crate) mod stream;

use std::{sync::Arc, time::Duration};

pub use crate::volumes::consistent::clean_up_backups;
use agent_core::event::Event;
pub use images::{DIRECTORY as UPLOADS, keep_uploads_tidy, tidy_uploads};
use model::{
    exec::{Exec, Frame, MAX_IDLE, Work},
    message,
    volume::{AT_WORK, DataTask, DataWork},
};
use proto::{
    codec::Message as _,
    v1::{ExecPull, ExecPush, agents_client::AgentsClient},
};
use rpc::tls::{ClientTls, channel};
use rustix::fs::{MemfdFlags, memfd_create};
use tokio::{
    sync::{Semaphore, mpsc},
    time::timeout,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Streaming;

use self::stream::{Cut, FromClient, Quiet, ToClient, next};
use crate::{engine::Engine, ours::Ours};

/// Commands at a time on this node; each is a process or more in somebody's container.
const MAX_COMMANDS: usize = 32;
/// Frames read ahead of the network.
const FRAMES: usize = 4;
/// A client that asked for a command sends its first frame as soon as it hears that the command may begin.
const READY_WITHIN: Duration = Duration::from_secs(30);

/// Runs commands in containers.
#[derive(Debug, Clone)]
pub struct Execs {
    engine: Engine,
    ours: Ours,
    events: mpsc::Sender<Event>,
    tls: ClientTls,
    places: Arc<Semaphore>,
    dumps: crate::volumes::dumps::Dumps,
    stop: CancellationToken,
}

/// One command as the manager asked for it.
#[derive(Debug)]
pub struct Wanted {
    /// The number of its stream.
    pub stream: u64,
    /// Where; `None`: the task has no container.
    pub container: Option<String>,
    /// What.
    pub exec: Box<Exec>,
}

impl Execs {
    /// In containers of an engine. `events`: what is heard of its volumes.
    pub fn new((engine, ours): (Engine, Ours), tls: ClientTls, events: mpsc::Sender<Event>) -> Self {
        let (places, stop) = (Arc::new(Semaphore::new(MAX_COMMANDS)), CancellationToken::new());
        Self { engine, ours, events, tls, places, dumps: crate::volumes::dumps::Dumps::default(), stop }
    }

    /// Ends all commands: nobody carries their streams any more.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Runs one command to its end, whichever comes first. `address`: of the manager that asked;
    /// `None` when its connection has ended.
    pub async fn run(self, address: Option<String>, wanted: Wanted) {
        let work = &wanted.exec.work;
        let read = wanted.container.clone().filter(|_| work.is_in_previous() || work.reads_dump());
        if let Some(address) = address {
            self.carry(address, wanted).await;
        }
        if let Some(container) = read {
            drop(self.events.send(Event::ReadEnded { container }).await);
        }
    }

    async fn carry(&self, address: String, wanted: Wanted) {
        let number = wanted.stream;
        let (client, frames) = mpsc::channel::<Frame>(FRAMES);
        let pushes = ReceiverStream::new(frames);
        let pushes = tokio_stream::StreamExt::map(pushes, move |frame| ExecPush {
            stream: number,
            frame: frame.to_bytes(),
        });
        // The queue is new.
        drop(client.try_send(Frame::Ready));
        let opened = AgentsClient::new(channel(&address, self.tls.clone())).carry_exec(pushes).await;
        let mut from_client = match opened {
            Ok(stream) => stream.into_inner(),
            Err(status) => {
                tracing::debug!(stream = number, reason = status.message(), "nobody waits for a command");
                return;
            }
        };
        let last = match self.serve(wanted, &mut from_client, &client).await {
            Ok(code) => Frame::Exited(code),
            Err(Cut::Over(why)) => Frame::Failed(why),
            Err(Cut::Interrupted(why)) => Frame::Interrupted(why),
            Err(Cut::Gone) => return,
        };
        drop(client.send(last).await);
        drop(client);
        // The manager ends the stream when all has arrived; who ends it first loses what is on its way.
        while let Ok(Some(_)) = from_client.message().await {}
    }

    async fn serve(
        &self,
        wanted: Wanted,
        from_client: &mut Streaming<ExecPull>,
        client: &mpsc::Sender<Frame>,
    ) -> Result<i64, Cut> {
        match timeout(READY_WITHIN, next(from_client)).await {
            Ok(Some(Frame::Ready)) => {}
            _ => return Err(Cut::Gone),
        }
        let Wanted { container, exec, .. } = wanted;
        let _place = self.places.try_acquire().map_err(|_| {
            let message =
                format!("this node runs {MAX_COMMANDS} commands already, the most there may be at once");
            Cut::Over(message)
        })?;
        let missing = if exec.work.is_in_previous() { "container that has ended" } else { "container" };
        let container = container.ok_or_else(|| Cut::Over(format!("the task has no {missing} any more")));
        let (engine, quiet, life) = (&self.engine, &Quiet::since_now(), exec.life());
        let from = FromClient { frames: from_client, quiet };
        let to = ToClient { frames: client, quiet };
        let bounds = Bounds { client, quiet, life };
        if let Work::Data(work) = &exec.work {
            return self.tend(work, container, bounds, from, to).await;
        }
        if let Work::Load(upload) = &exec.work {
            return self.within(bounds, images::load(engine, upload, from, to)).await;
        }
        let container = container?;
        match &exec.work {
            Work::Run(program) => {
                // Not given up half-way: what runs has to be known to be ended.
                let mut attached = engine.attach(&container, program).await?;
                let code = self.within(bounds, program::talk(engine, program, &mut attached, from, to)).await;
                // Its input is open until then, or half a script would pass for a whole one.
                engine.end(&container, &attached.id, code.is_err() && attached.awaits_input).await;
                code
            }
            Work::Read { path } | Work::ReadPrevious { path } => {
                self.within(bounds, files::read(engine, &container, path, from, to)).await
            }
            Work::Write { path } => {
                self.within(bounds, files::write(engine, &container, path, from, to)).await
            }
            Work::Forward { ports } => {
                self.within(bounds, ports::forward(engine, &container, ports, from, to)).await
            }
            Work::Data(_) | Work::Load(_) => Err(Cut::Over("this is not done in a container".into())),
        }
    }

    /// Works on a volume's data, and leaves nothing half done.
    async fn tend(
        &self,
        work: &DataWork,
        container: Result<String, Cut>,
        bounds: Bounds<'_>,
        from: FromClient<'_>,
        to: ToClient<'_>,
    ) -> Result<i64, Cut> {
        let engine = &self.engine;
        if !work.task.needs_repository() {
            return self.within(bounds, self.manage(work, from, to)).await;
        }
        // Restic does not run all the time. This needs no disk, and goes with an agent that is
        // killed.
        let _at_work = memfd_create(AT_WORK, MemfdFlags::CLOEXEC);
        let is_verified = work.order.as_ref().is_some_and(|order| order.verify.is_some());
        let container = if is_verified || work.hook.is_some() { Some(container?) } else { None };
        let reading = self.dumps.admit(work)?;
        let preparing = crate::volumes::data::prepare(engine, self.ours.cluster, work, container.as_deref());
        let ready = self.within(bounds, preparing).await?;
        let mut hook = match work.hook.as_ref().filter(|_| work.task != DataTask::List).zip(container) {
            Some((hook, container)) => {
                // Not given up half-way, as any other command.
                let program = crate::volumes::data::program(hook, &work.task);
                let attached = engine.attach(&container, &program).await?;
                Some((container, attached))
            }
            None => None,
        };
        let doing = async {
            let hook = hook.as_mut().map(|(_, attached)| attached);
            tokio::select! {
                done = crate::volumes::data::work(engine, &ready, hook, to) => done,
                () = from.gone() => Err(Cut::Gone),
            }
        };
        let done = self.within(bounds, doing).await;
        // Its input is open until then: a database would take the end of half a dump for that of a
        // whole one, and commit it.
        if let Some((container, attached)) = &hook {
            engine.end(container, &attached.id, done.is_err() && attached.awaits_input).await;
        }
        // Giving the repository back may take long, and keeps nobody from the volume.
        drop(reading);
        crate::volumes::data::clean_up(engine, &ready, done.is_err()).await;
        self.tell_of_volumes(work).await;
        done
    }

    /// Makes, shows, copies or removes a volume.
    async fn manage(&self, work: &DataWork, from: FromClient<'_>, to: ToClient<'_>) -> Result<i64, Cut> {
        let (engine, name) = (&self.engine, work.order.as_ref().map_or("", |order| &order.volume));
        let mut facts = None;
        match work.task {
            DataTask::Send { last } => crate::volumes::transfer::send(engine, name, last, (from, to)).await?,
            DataTask::Receive { replace, last } => {
                crate::volumes::transfer::receive(engine, name, (replace, last), (from, to)).await?;
            }
            DataTask::AddKey => {
                crate::volumes::repositories::add_key(
                    &work.order.clone().unwrap_or_default(),
                    self.ours.cluster,
                )
                .await?;
            }
            _ => facts = Some(crate::volumes::volume::manage(engine, self.ours, name, &work.task).await?),
        }
        self.tell_of_volumes(work).await;
        match facts {
            Some(facts) => crate::volumes::data::answer(&to, &facts).await,
            None => Ok(0),
        }
    }

    /// The managers hear which volumes there are, if the work may have changed that.
    async fn tell_of_volumes(&self, work: &DataWork) {
        if !work.task.is_read()
            && work.task != DataTask::Backup
            && let Ok(names) = self.engine.volume_names().await
        {
            let _ = self.events.send(Event::EngineVolumes(names)).await;
        }
    }

    /// Does something until it is done or cut.
    async fn within<T>(
        &self,
        Bounds { client, quiet, life }: Bounds<'_>,
        work: impl Future<Output = Result<T, Cut>>,
    ) -> Result<T, Cut> {
        tokio::select! {
            done = work => done,
            // While a command does not take its input, only this tells.
            () = client.closed() => Err(Cut::Gone),
            () = self.stop.cancelled() => Err(Cut::Interrupted(message!(ExecAgentStops))),
            () = quiet.for_long(MAX_IDLE) => {
                Err(Cut::Interrupted(message!(ExecIdle { limit: hours(MAX_IDLE) })))
            }
            () = tokio::time::sleep(life) => {
                Err(Cut::Interrupted(message!(ExecTimeLimit { limit: hours(life) })))
            }
        }
    }
}

/// What ends the work in a container before it is done.
#[derive(Clone, Copy)]
struct Bounds<'a> {
    client: &'a mpsc::Sender<Frame>,
    quiet: &'a Quiet,
    life: Duration,
}

fn hours(span: Duration) -> String {
    match span.as_secs() {
        seconds if seconds % 3600 == 0 && seconds > 0 => format!("{} h", seconds / 3600),
        seconds => format!("{seconds} s"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_told_in_hours_where_they_are_some() {
        assert_eq!([7_200, 90].map(|seconds| hours(Duration::from_secs(seconds))), ["2 h", "90 s"]);
    }
}
