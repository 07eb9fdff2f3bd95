//! The `Ready` condition of all kinds of objects other than services.

use super::{Condition, ConditionStatus, Conditions, Message};
use crate::{
    access::{User, deployer::DeployTokenView},
    cluster::alert::AlertView,
    message,
    node::NodeState,
    request::{LoginMethodView, MemberStatus, NodeView, RegistrySaid, RegistryView, Response, TaskRow},
    service::{
        cron::{Cron, RunState},
        task::TaskState,
    },
    traffic::acme::AcmeView,
    volume::Volume,
};

impl Response {
    /// The conditions of the object at a position of this list. An object that is only a declaration
    /// is ready as soon as it exists.
    pub fn conditions(&self, position: usize) -> Conditions {
        let ready = match self {
            Self::Services(rows) => {
                return rows.get(position).map(|row| row.conditions.clone()).unwrap_or_default();
            }
            Self::Stacks(all) => {
                return all.get(position).map(|stack| stack.conditions.clone()).unwrap_or_default();
            }
            Self::Nodes(all) => all.get(position).map(node),
            Self::Tasks(all) => all.get(position).map(task),
            Self::Members(all) => all.get(position).map(manager),
            Self::Crons(all) => all.get(position).map(cron),
            Self::Volumes(all) => all.get(position).map(volume),
            Self::Registries(all) => all.get(position).map(|RegistryView { said, .. }| server(said.as_ref())),
            Self::LoginMethods(all) => {
                all.get(position).map(|LoginMethodView { said, .. }| server(said.as_ref()))
            }
            Self::Alerts(all) => all.get(position).map(alert),
            Self::AcmeAuthorities(all) => all.get(position).map(acme_authority),
            Self::Users(all) => all.get(position).map(user),
            Self::DeployTokens(all) => all.get(position).map(deploy_token),
            _ => None,
        };
        Conditions(vec![ready.unwrap_or_else(|| Condition::ready(Message::default()))])
    }
}

fn node(NodeView { node, .. }: &NodeView) -> Condition {
    let problem = match node.state {
        NodeState::Ready if node.facts.engine_ok => Message::default(),
        NodeState::Ready => message!(EngineNotAnswering),
        state => message!(NodeIsNotReady { state }),
    };
    Condition::ready(problem).observed(node.since, Some(node.generation))
}

fn task(row: &TaskRow) -> Condition {
    let (task, observed) = (&row.task, &row.task.observed);
    let is_unheard = (row.node_down || row.engine_down) && !observed.state.is_terminal();
    let ready = if is_unheard {
        let message = message!(TaskNotHeard);
        Condition { status: ConditionStatus::Unknown, ..Condition::ready(message) }
    } else if observed.is_healthy() || observed.state == TaskState::Completed {
        Condition::ready(Message::default())
    } else {
        let cause = task.pending.as_ref().map_or(&observed.message, |pending| &pending.message);
        Condition::ready(message!(InState { state: observed.state }).because(cause))
    };
    ready.observed(task.healthy_since.unwrap_or(task.since), Some(task.generation))
}

fn manager(status: &MemberStatus) -> Condition {
    Condition::ready(Message::join([
        (!status.reachable).then(|| message!(ManagerNotReachable)),
        status.disk_hangs.then(|| message!(ManagerDiskHangs)),
    ]))
}

fn cron(cron: &Cron) -> Condition {
    let last = cron.runs.iter().rfind(|run| matches!(run.state, RunState::Complete | RunState::Failed));
    let failed = last.filter(|run| run.state == RunState::Failed);
    Condition::ready(failed.map(|run| message!(LastRunHasFailed).because(&run.message)))
}

fn volume(Volume { spec, .. }: &Volume) -> Condition {
    let is_moving = spec.moving.as_deref().is_some_and(|moving| moving.is_under_way());
    let has_failed = !spec.backup_problem.is_empty();
    Condition::ready(Message::join([
        spec.lost.map(|_| message!(VolumeDataLost)),
        is_moving.then(|| message!(VolumeIsMoving)),
        (spec.restoring || spec.load.is_some()).then(|| message!(VolumeRestoreUnfinished)),
        has_failed.then(|| message!(LastBackupHasFailed { detail: spec.backup_problem })),
    ]))
}

/// Of a registry or login provider, by its last answer.
fn server(said: Option<&RegistrySaid>) -> Condition {
    let problem = said.and_then(|said| said.problem.as_ref());
    let ready = Condition::ready(problem.map(|detail| message!(LastRequestFailed { detail })));
    Condition { since: said.map(|said| said.at), ..ready }
}

fn alert(AlertView { problem, .. }: &AlertView) -> Condition {
    Condition::ready((!problem.is_empty()).then(|| message!(LastRequestFailed { detail: problem })))
}

fn acme_authority(view: &AcmeView) -> Condition {
    let failed = view.certificates.iter().find(|certificate| !certificate.problem.is_empty());
    Condition::ready(failed.map(|certificate| message!(LastRequestFailed { detail: certificate.problem })))
}

fn user(user: &User) -> Condition {
    Condition::ready(user.disabled.then(|| message!(UserLockedOut))).observed(user.changed, None)
}

fn deploy_token(token: &DeployTokenView) -> Condition {
    Condition::ready(token.expired.then(|| message!(TokenHasExpired)))
}
