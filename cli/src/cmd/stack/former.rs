//! The values that the configs of a stack's jobs had before a deployment. A job that is brought
//! back can mount only the newest ones, and would run the script that has just failed.

use model::{
    cluster::sealed::Clear,
    request::{ItemView, Request},
    service::item::{FileMount, ItemKind},
};

use super::services;
use crate::{client::Client, compose::Stack};

/// The newest values at one time, each with the name and version of its config.
#[derive(Default)]
pub(super) struct FormerConfigs(Vec<(String, u64, Clear)>);

impl FormerConfigs {
    /// Reads those that the files declare and a job mounts. What cannot be read is left out.
    pub(super) async fn read(client: &Client, stack: &Stack) -> Self {
        let mut all = Self::default();
        let mut configs = stack.files.iter().filter(|file| file.kind == ItemKind::Config).peekable();
        if configs.peek().is_none() {
            return all;
        }
        let rows = services(client, &stack.name).await.unwrap_or_default();
        let jobs = || rows.iter().map(|row| &row.service.spec).filter(|spec| spec.job.is_some());
        for name in configs.map(|file| &file.name) {
            if jobs().any(|job| job.template.container.configs.iter().any(|it| it.name == *name))
                && let Some(ItemView { versions, value: Some(value), .. }) = get(client, name).await
            {
                all.0.extend(versions.last().map(|newest| (name.clone(), newest.number, value)));
            }
        }
        all
    }

    /// Makes the value of a mount its config's newest again, unless somebody has stored another one
    /// after the deployment's. No service gets a release by that. Returns whether it is the newest.
    pub(super) async fn bring_back(&self, client: &Client, mount: &FileMount) -> bool {
        let known =
            self.0.iter().find(|(name, number, _)| *name == mount.name && mount.version == Some(*number));
        let Some((name, number, value)) = known else { return false };
        let Some(now) = get(client, name).await else { return false };
        if now.value.as_ref() == Some(value) {
            return true;
        }
        let is_ours = now.versions.last().is_some_and(|newest| newest.number == number + 1);
        let except = now.versions.into_iter().flat_map(|version| version.mounted_by).collect();
        let (kind, name, value) = (ItemKind::Config, name.clone(), value.clone());
        is_ours && client.change(Request::UpdateItem { kind, name, value, same: false, except }).await.is_ok()
    }
}

async fn get(client: &Client, name: &str) -> Option<ItemView> {
    client.ask(Request::GetItem { kind: ItemKind::Config, name: name.to_owned() }).await.ok()
}
