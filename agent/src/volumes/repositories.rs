//! The two [repositories](model::volume::repository) of a volume: its own, which takes new snapshots, and
//! the root, which holds those of 0.3.

use model::{id::ClusterId, volume::DataOrder};

use super::restic::{Closed, Listed, Restic};

pub struct Repositories {
    root: Restic,
    own: Restic,
    /// Ids of the snapshots that the last listing found in the root.
    in_root: Vec<String>,
}

impl Repositories {
    /// # Errors
    /// The repository's secret is invalid.
    pub fn of(order: &DataOrder, cluster: ClusterId) -> Result<Self, String> {
        let root = Restic::of(&order.repository, order, cluster)?;
        Ok(Self { root, own: Restic::of(&order.target, order, cluster)?, in_root: Vec::new() })
    }

    /// The repository that a backup writes to, created if this is the volume's first.
    pub async fn into_writable(self) -> Result<Restic, String> {
        match self.own.open().await {
            Ok(()) => return Ok(self.own),
            Err(Closed::Missing(_)) => {}
            Err(closed) => return Err(explain(closed)),
        }
        // Without the root, the location is mistyped or a share is not mounted.
        if let Err(Closed::Missing(why) | Closed::Failed(why)) = self.root.open().await {
            return Err(why);
        }
        match self.own.init().await {
            // Another node with a copy of the volume may have been first.
            Err(why) if self.own.open().await.is_err() => Err(why),
            _ => Ok(self.own),
        }
    }

    /// Removes the locks that killed processes have left. A read-only repository keeps them.
    pub async fn unlock(&self) {
        let _ = tokio::join!(self.root.unlock(), self.own.unlock());
    }

    /// The volume's snapshots. Those in the root are older than all of its own.
    pub async fn snapshots(&mut self) -> Result<Listed, String> {
        let (root, own) = tokio::join!(self.root.snapshots(), self.own.snapshots());
        let (root, own) = (root.map_err(Closed::from), own.map_err(Closed::from));
        let mut listed = match root {
            Ok(listed) => listed,
            Err(closed @ Closed::WrongPassword(_)) if own.is_ok() => {
                Listed { snapshots: Vec::new(), unreadable: Some(explain(closed)) }
            }
            Err(closed) => return Err(explain(closed)),
        };
        self.in_root = listed.snapshots.iter().map(|snapshot| snapshot.id.clone()).collect();
        match own {
            Ok(own) => {
                listed.snapshots.extend(own.snapshots);
                listed.unreadable = own.unreadable.or(listed.unreadable);
            }
            Err(Closed::Missing(_)) => {}
            Err(closed) => return Err(explain(closed)),
        }
        Ok(listed)
    }

    /// The repository that holds a listed snapshot.
    pub fn into_holder_of(self, snapshot: &str) -> Restic {
        if self.in_root.iter().any(|id| id == snapshot) { self.root } else { self.own }
    }

    /// The volume's own repository, which may not exist.
    pub fn into_own(self) -> Restic {
        self.own
    }
}

/// Adds the password of the order's target to the root, unless it opens the root already.
pub async fn add_key(order: &DataOrder, cluster: ClusterId) -> Result<(), String> {
    let (root, keyed) =
        (Restic::of(&order.repository, order, cluster)?, Restic::of(&order.target, order, cluster)?);
    match keyed.open().await {
        Err(Closed::WrongPassword(_)) => root.add_key(&keyed).await,
        opened => opened.map_err(explain),
    }
}

fn explain(closed: Closed) -> String {
    match closed {
        Closed::WrongPassword(why) => format!(
            "{why}; restore the former RESTIC_PASSWORD, or add the derived keys as docs/volumes.md describes"
        ),
        Closed::Missing(why) | Closed::Failed(why) => why,
    }
}
