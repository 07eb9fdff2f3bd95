//! What containers print, and where the files lie that they write their logs to.

pub(crate) mod cause;
pub(crate) mod follower;
pub(crate) mod last_words;
pub(crate) mod lines;
pub(crate) mod raw;

use std::{path::Path, time::Duration};

use agent_core::engine::{
    EngineErrorKind,
    labels::{LOG_FILES, SERVICE_NAME, SLOT},
};
use bollard::models::ContainerInspectResponse;
use futures_util::{Stream, StreamExt, TryFutureExt as _};
use http::Request;
use http_body_util::Full;
use logs::{Source, Stamp};
use time::{OffsetDateTime, format_description::well_known::Rfc3339};

use super::{
    Engine,
    error::{Doing, PATIENCE, sorted, within},
    view,
};
use crate::{
    engine::{
        logs::{
            follower::Query,
            lines::{Stamped, lines},
        },
        mounts::layers::Layers,
    },
    kept::file::Place,
};

/// What there is to keep of a container.
pub struct ContainerLog {
    /// Whose it is.
    pub source: Source,
    /// Its declared files.
    pub places: Vec<Place>,
    /// False where the engine throws away what it prints.
    pub has_output: bool,
}

impl Engine {
    /// What there is to keep of a container; `None` when it is gone or not ours.
    ///
    /// # Errors
    /// The engine cannot be asked; in words.
    pub async fn log_source(&self, container: &str) -> Result<Option<ContainerLog>, String> {
        let failed = |error| sorted(Doing::Use, &error);
        let client = self.client().await.map_err(|error| failed(error).message)?;
        let inspected = match client.inspect_container(container, None).await.map_err(failed) {
            Err(error) if error.kind == EngineErrorKind::NotFound => return Ok(None),
            inspected => inspected.map_err(|error| error.message)?,
        };
        let labels = inspected.config.as_ref().and_then(|config| config.labels.clone()).unwrap_or_default();
        let image = inspected.config.as_ref().and_then(|config| config.image.as_ref());
        let Some(own) = view::labels(&labels, image) else { return Ok(None) };
        let text = |key: &str| labels.get(key).cloned().unwrap_or_default();
        let mut places = Vec::new();
        for file in text(LOG_FILES).lines() {
            match self.place(&inspected, file) {
                Ok(place) => places.push(place),
                Err(why) => tracing::warn!(container, file, why, "a log file is not kept"),
            }
        }
        let source = Source {
            service: own.service,
            name: text(SERVICE_NAME),
            slot: text(SLOT),
            release: own.template.0,
            task: own.task,
            attempt: own.attempt,
            file: String::new(),
        };
        let driver = inspected.host_config.and_then(|host| host.log_config?.typ);
        Ok(Some(ContainerLog { source, places, has_output: driver.as_deref() != Some("none") }))
    }

    /// Where a file of a container lies on this machine.
    fn place(&self, container: &ContainerInspectResponse, file: &str) -> Result<Place, &'static str> {
        if !self.0.address.starts_with("unix://") {
            return Err("the engine is on another machine");
        }
        let layers = Layers::of(container);
        let is_mount = |path: &Path| {
            let mut mounts = container.mounts.iter().flatten();
            mounts.any(|mount| mount.destination.as_deref().is_some_and(|to| Path::new(to) == path))
        };
        let file = layers.real(Path::new(file), is_mount);
        let mounts = container.mounts.iter().flatten().filter_map(|mount| {
            let path = file.strip_prefix(mount.destination.as_ref()?).ok()?;
            Some((path, mount))
        });
        if let Some((path, mount)) = mounts.min_by_key(|(path, _)| path.as_os_str().len()) {
            // The agent could read more in a directory of the machine than the container's user.
            if mount.typ.as_deref() != Some("volume") {
                return Err(
                    "it lies in a directory of the node or in memory; only the container's own and volumes are read",
                );
            }
            let root = mount.source.as_deref().unwrap_or_default().into();
            return Ok(Place { root, path: path.to_owned(), is_volume: true });
        }
        let root = layers
            .own()
            .ok_or("neither the engine nor the kernel says where the container's files are")?
            .into();
        Ok(Place { root, path: file.strip_prefix("/").unwrap_or(&file).to_owned(), is_volume: false })
    }

    /// What a container has printed since a time, and if it is followed what it prints until it
    /// stops, as [`lines`]. The engine knows whole seconds only, so some of it is older.
    ///
    /// # Errors
    /// The engine cannot be asked; in words. So does an item that says what went wrong.
    pub async fn log(
        &self,
        container: &str,
        follow: bool,
        tail: Option<u32>,
        since: Option<Stamp>,
    ) -> Result<impl Stream<Item = Stamped> + Send + use<>, String> {
        let failed = |error| sorted(Doing::Use, &error).message;
        let (client, container) = (self.client().await.map_err(failed)?, container.to_owned());
        let mut rotated = None;
        if follow && self.0.address.starts_with("unix://") {
            let file = client.inspect_container(&container, None).await.ok().and_then(|found| found.log_path);
            rotated = file.filter(|file| !file.is_empty()).map(|file| format!("{file}.1").into());
        }
        let (engine, path) =
            (self.clone(), format!("/v{}/containers/{container}/logs", client.client_version()));
        let open = move |query| {
            let (engine, request) = (engine.clone(), Request::get(format!("{path}?{}", options(query))));
            let asking = async move {
                let request = request.body(Full::default()).map_err(|error| error.to_string())?;
                Ok(raw::pieces(engine.send(request).await?.into_body()))
            };
            asking.try_flatten_stream().boxed()
        };
        Ok(lines(follower::pieces(open, Query { follow, tail, since }, rotated)))
    }

    /// For whoever waits at a terminal: a container that the engine has locked, or an engine that
    /// hangs, would keep a log from beginning for ever.
    ///
    /// # Errors
    /// It says nothing about the container in time; in words.
    pub async fn answers_about(&self, container: &str) -> Result<(), String> {
        within(PATIENCE, async { Ok(self.process_of(container).await) })
            .await
            .map(drop)
            .map_err(|it| it.message)
    }
}

/// So long ago; the beginning of all logs where that is further than time goes.
pub(crate) fn before_now(span: Duration) -> OffsetDateTime {
    let span = time::Duration::try_from(span).ok();
    let then = span.and_then(|span| OffsetDateTime::now_utc().checked_sub(span));
    then.unwrap_or(OffsetDateTime::UNIX_EPOCH)
}

/// The time stamp before the first blank, and what follows.
pub(super) fn stamped(line: &[u8]) -> (Option<OffsetDateTime>, &[u8]) {
    let blank = line.iter().position(|byte| *byte == b' ');
    let stamp = blank.and_then(|at| str::from_utf8(&line[..at]).ok());
    match (stamp.and_then(|stamp| OffsetDateTime::parse(stamp, &Rfc3339).ok()), blank) {
        (Some(stamp), Some(at)) => (Some(stamp), &line[at + 1..]),
        _ => (None, line),
    }
}

/// As [`stamped`], and much faster for the stamps that Docker writes.
pub(crate) fn split_stamp(piece: &[u8]) -> (Option<Stamp>, &[u8]) {
    if let Some(at) = Stamp::of(piece) {
        return (Some(at), piece.get(at.as_str().len() + 1..).unwrap_or_default());
    }
    let (at, text) = stamped(piece);
    (at.map(Stamp::from), text)
}

fn options(Query { follow, tail, since }: Query) -> String {
    let tail = tail.map_or("all".to_owned(), |lines| lines.to_string());
    let since = since.map_or(0, |since| since.unix_seconds().max(0));
    format!("stdout=true&stderr=true&timestamps=true&follow={follow}&tail={tail}&since={since}")
}
