//! The process that has taken over from this one: the other end of [`super::predecessor`].

use std::sync::Arc;

use model::id::TaskId;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::UnixStream,
    sync::{mpsc, watch},
};

use super::{
    control::ConfigApplier,
    predecessor::{CUT, QUEUE, SAVED},
};

/// Does what the newcomer says, as the old process, until that has gone. `is_current` says whether
/// this process goes by the node's newest configuration.
pub async fn obey(newcomer: UnixStream, applier: Arc<ConfigApplier>, is_current: watch::Sender<bool>) {
    let (mut reader, mut writer) = newcomer.into_split();
    let (done, mut queue) = mpsc::channel::<TaskId>(QUEUE);
    let writing = async {
        while let Some(task) = queue.recv().await {
            if writer.write_u64(task.0).await.is_err() {
                return;
            }
        }
    };
    let reading = async {
        while let Ok(number) = reader.read_u64().await {
            match number {
                SAVED => {
                    is_current.send_replace(reload(&applier));
                }
                CUT => {
                    let Ok(task) = reader.read_u64().await else { return };
                    applier.cut(TaskId(task)).await;
                }
                task => {
                    let (drained, done) = (applier.drain(TaskId(task)), done.clone());
                    tokio::spawn(async move {
                        drained.await;
                        // A newcomer that is gone has no use for it.
                        let _ = done.send(TaskId(task)).await;
                    });
                }
            }
        }
    };
    tokio::select! {
        () = writing => {}
        () = reading => {}
    }
    is_current.send_replace(false);
    applier.proxy.predecessor.dismiss();
}

/// Whether the file could be read: after `traffic_user` was changed it is another user's.
fn reload(applier: &ConfigApplier) -> bool {
    applier.proxy.predecessor.saved();
    applier.storage.load().ok().flatten().map(|config| applier.adopt(&config)).is_some()
}
