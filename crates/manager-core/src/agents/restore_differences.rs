//! What confirming a pending restore would change, for `orchctl status`.

use std::collections::BTreeSet;

use model::{
    audit::{MAX_TEXT, cut},
    cluster::restore::{CONFIRM_COMMAND, RunningTask},
    id::NodeId,
    message,
    printable::on_one_line,
    request::Waiting,
    service::task::Task,
    status::{Message, SubjectKind},
};
use store::Store;

use crate::{
    agents::{Agents, restore_credentials, session::Hello},
    raft::Raft,
};

/// Differences that the status lists; the others are counted.
const MAX_LISTED: usize = 200;

/// What a node ran when it connected.
pub(crate) struct NodeReport {
    hostname: String,
    tasks: Vec<RunningTask>,
}

impl NodeReport {
    pub(crate) fn of(hello: &Hello) -> Self {
        Self { hostname: hello.facts.hostname.clone(), tasks: hello.running.clone() }
    }

    fn differences(&self, store: &Store, node: NodeId) -> BTreeSet<Message> {
        let host = &self.hostname;
        if store.node(node).is_none() {
            return [message!(RestoreNodeUnknown { node: host })].into();
        }
        let is_wanted = |task: &&Task| task.desired.has_container() && !task.observed.state.is_terminal();
        let wanted: BTreeSet<_> = store.tasks_on_node(node).filter(is_wanted).map(|task| task.id).collect();
        let extra: Vec<_> = self.tasks.iter().filter(|task| !wanted.contains(&task.task)).collect();
        let is_missing = |task: &&Task| self.tasks.iter().all(|running| running.task != task.id);
        let missing = store.tasks_on_node(node).filter(is_wanted).filter(is_missing);
        let missing = missing.filter_map(|task| Some(&store.service(task.service)?.spec.name));
        let started = missing
            .filter(|name| extra.iter().all(|task| task.service != **name))
            .map(|name| message!(RestoreReplicaGone { name, node: host }));
        extra.iter().map(|task| describe_extra(store, task, host)).chain(started).collect()
    }
}

/// Describes a task that runs although the restored state does not want it there.
fn describe_extra(store: &Store, task: &RunningTask, host: &str) -> Message {
    let [name, image] = [&task.service, &task.image].map(|text| on_one_line(&cut(text, MAX_TEXT)));
    let running = message!(RestoreNodeRuns { name, node: host, release: task.release.0, image });
    let Some(service) = store.service_by_name(&task.service).filter(|service| !service.removing) else {
        return message!(RestoreServiceUnknown { running });
    };
    let restored = &service.spec.template.container.image;
    if (service.template, restored) == (task.release, &task.image) {
        return message!(RestoreReplicaUnknown { running });
    }
    message!(RestoreReleaseDiffers { running, release: service.template.0, restored })
}

impl Agents {
    /// The notice of a pending restore, for `status` and `why`.
    pub(crate) fn restore_notice(&self, store: &Store) -> Option<Message> {
        self.is_restore_pending(store).then(|| message!(RestorePending { command: CONFIRM_COMMAND }))
    }

    /// The notice of a pending restore, followed by the differences as far as this manager knows them.
    pub(crate) fn restore_waiting(&self, raft: &Raft) -> Vec<Waiting> {
        let Some(notice) = self.restore_notice(raft.store()) else { return Vec::new() };
        let store = raft.store();
        let restored = raft.store().pending_restore().and_then(|_| store.cluster()?.restored);
        let since = restored.unwrap_or_else(|| raft.cluster_time());
        let mut lines = Vec::new();
        if raft.store().pending_restore().is_some_and(|it| !it.credentials_checked)
            && restore_credentials::has_any(store)
        {
            lines.push(restore_credentials::unchecked_message());
        }
        let disabled = store.users().iter().filter(|user| user.disabled && user.changed > since);
        lines.extend(disabled.map(|user| {
            let name = &user.spec.name;
            message!(RestoreUserDisabled { name })
        }));
        if let Some(reports) = self.lead.as_ref().map(|lead| &lead.restore.reports) {
            let differences = reports.iter().flat_map(|(node, report)| report.differences(store, *node));
            lines.extend(differences.collect::<BTreeSet<_>>());
            let absent = store.nodes().filter(|node| !reports.contains_key(&node.id));
            lines.extend(absent.map(|node| message!(RestoreNodeAbsent { node: node.facts.hostname })));
        }
        if lines.len() > MAX_LISTED {
            let more = lines.split_off(MAX_LISTED).len();
            lines.push(message!(RestoreMoreDifferences { more }));
        }
        let waiting = |why| Waiting::new(SubjectKind::Cluster.named(Waiting::RESTORE), why, since);
        let notice = Waiting { stops_changes: true, ..waiting(notice) };
        [notice].into_iter().chain(lines.into_iter().map(waiting)).collect()
    }
}
