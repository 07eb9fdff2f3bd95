//! How the rest of the agent says whose logs are to be kept.

use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

/// For the last lines of a container that is to be removed.
const LAST_LINES: Duration = Duration::from_secs(5);

/// What a [`Keeper`] is told, each of a container by its id.
pub enum Wish {
    Follow(String),
    Finish(String, oneshot::Sender<()>),
}

impl std::fmt::Debug for Wish {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (Self::Follow(container) | Self::Finish(container, _)) = self;
        f.write_str(container)
    }
}

/// Says whose logs are to be kept. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Keeper(mpsc::UnboundedSender<Wish>);

impl Keeper {
    /// A keeper, and what it is told, for [`keep`](super::keep).
    pub fn new() -> (Self, mpsc::UnboundedReceiver<Wish>) {
        // Bounded by the containers that there are.
        let (sender, wishes) = mpsc::unbounded_channel();
        (Self(sender), wishes)
    }

    /// Keeps what a container has written and writes.
    pub fn follow(&self, container: &str) {
        drop(self.0.send(Wish::Follow(container.to_owned())));
    }

    /// Waits until all is kept that a stopped container has written.
    pub async fn finish(&self, container: &str) {
        let (done, finished) = oneshot::channel();
        drop(self.0.send(Wish::Finish(container.to_owned(), done)));
        if tokio::time::timeout(LAST_LINES, finished).await.is_err() {
            tracing::warn!(container, "it is removed before all of its log was read");
        }
    }
}
