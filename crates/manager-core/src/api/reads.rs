//! Answers made from the state: lists, single objects, the status, where logs come from. Those that
//! read many tasks are in `listing`.

use std::time::Duration;

use consensus::Role;
use model::{
    access::identity::Identity,
    cluster::{Member, ObjectKind},
    message,
    node::NodeState,
    request::{ApiError, ClusterStatus, ErrorCode, Request, Response, Waiting},
    status::SubjectKind,
};

use crate::{
    Action, Listing,
    agents::clock_skew::time_waiting,
    api::{
        Api, Parts,
        items::{item_views, item_with_value},
    },
    audit::audit_page,
    auth::{deploy_tokens::deploy_token_views, logins::login_offers},
    effects::Effects,
    lookup::to_u32,
    members::views::member_rows,
    pki::ca::{authority_view, rotation_waits},
    raft::Raft,
    views::listing::Question,
};

impl Api {
    /// `None`: this request is answered at once, by [`Manager::view`].
    pub(super) fn question_of(&self, parts: &Parts<'_>, request: &Request) -> Option<Question> {
        Some(match request {
            Request::ListServices => Question::Services,
            Request::GetService(reference) => Question::Service(reference.clone()),
            Request::ListTasks(filter) => Question::Tasks(filter.clone()),
            Request::GetStacks(name) => Question::Stacks(name.clone()),
            Request::ListNodes => Question::Nodes,
            Request::GetNode(reference) => Question::Node(reference.clone()),
            Request::List(ObjectKind::Network) => Question::Networks,
            Request::GetNetwork(reference) => Question::Network(reference.clone()),
            Request::CheckPolicies { with, ownership } => {
                Question::Policies { with: with.clone(), ownership: *ownership }
            }
            Request::GetStatus => Question::Status {
                status: self.cluster_status(parts).map(Box::new),
                unanswered: parts.routing.unanswered_waiting(parts.raft),
            },
            Request::Explain(reference) => Question::Explain {
                reference: reference.clone(),
                failed: parts.routing.failed_requests(parts.raft, reference),
                stalled: parts.raft.stalled().or_else(|| parts.agents.restore_notice(parts.raft.store())),
            },
            _ => return None,
        })
    }

    /// Without what it takes all tasks or services to say: a [`Listing`](crate::Listing) adds that.
    fn cluster_status(&self, parts: &Parts<'_>) -> Result<ClusterStatus, ApiError> {
        let Some(cluster) = parts.raft.store().cluster() else {
            return Err(ApiError::new(ErrorCode::Unavailable, message!(StateNotReceived)));
        };
        let nodes = parts.raft.store().nodes();
        let ready = nodes.filter(|node| node.state == NodeState::Ready).count();
        Ok(ClusterStatus {
            cluster: cluster.id,
            settings: cluster.settings.clone(),
            answered_by: parts.raft.config().member,
            leader: parts.raft.node().leader(),
            term: parts.raft.node().term(),
            applied: parts.raft.node().applied(),
            time: parts.raft.cluster_time(),
            members: member_rows(parts.raft),
            nodes_ready: (to_u32(ready), to_u32(parts.raft.store().node_count())),
            services: to_u32(parts.raft.store().service_count()),
            tasks_running: (0, 0),
            waiting: self.managers_waiting(parts),
            volumes_without_backup: Vec::new(),
            confirmed_volumes: (cluster.volume_copies.keys())
                .filter(|volume| parts.raft.store().confirmed_nodes(volume).next().is_some())
                .cloned()
                .collect(),
        })
    }

    /// What waits for people among the managers themselves.
    fn managers_waiting(&self, parts: &Parts<'_>) -> Vec<Waiting> {
        let newest = parts.raft.store().members().map(|member| member.joined).max().unwrap_or_default();
        let waiting = |part: &str, why| Waiting::new(SubjectKind::Cluster.named(part), why, newest);
        let mut list = parts.agents.restore_waiting(parts.raft);
        list.extend(parts.members.membership_advice(parts.raft).map(|why| waiting("managers", why)));
        list.extend(parts.pki.data_keys_wait(parts.raft).map(|why| waiting("secrets", why)));
        list.extend(rotation_waits(parts.raft.store()));
        list.extend(parts.raft.state_waits());
        list.extend(self.backups_wait(parts.raft));
        let rehearsal = message!(Rehearsal);
        list.extend(parts.raft.store().is_rehearsal().then(|| waiting("cluster", rehearsal)));
        list.extend(parts.auth.logins_waiting(parts.raft.store()));
        list.extend(parts.images.registries_waiting(parts.raft.store()));
        list.extend(parts.members.joiner_views(parts.raft).into_iter().map(|view| {
            let why = message!(JoinerWaits { name: view.name });
            Waiting::new(SubjectKind::Manager.named(&view.name), why, view.since)
        }));
        if parts.raft.node().role() == Role::Leader {
            let silent = member_rows(parts.raft).into_iter().filter(|row| !row.reachable);
            list.extend(silent.map(|row| {
                let Member { id, name, address, joined, .. } = row.member;
                let since = parts.raft.time_before(parts.raft.silent_for(id));
                let is_new = since < joined;
                let start = if is_new { " It has joined, and may not be started yet." } else { "" };
                let disk = parts
                    .raft
                    .disks()
                    .last_word_of(id)
                    .map(|it| format!(" It last said that {}.", it.words()));
                let disk = disk.unwrap_or_default();
                let why = message!(ManagerUnreachable { address, start, disk, id });
                Waiting::new(SubjectKind::Manager.named(name), why, since.max(joined))
            }));
        }
        list.extend(parts.raft.disks_waiting());
        list.extend(parts.agents.doubles_waiting(parts.raft));
        list.extend(time_waiting(parts.raft));
        list.extend(parts.agents.clocks_waiting(parts.raft));
        list
    }
}

pub(super) fn answer_listing(
    raft: &Raft,
    effects: &mut Effects,
    handle: u64,
    identity: Identity,
    question: Question,
    stale: bool,
) {
    let (store, last_entry, index) = (raft.present(), raft.store().time(), raft.node().applied());
    let patience = effects.request_deadline(handle).map_or(Duration::ZERO, |at| at.since(raft.now().mono));
    let listing = Listing { handle, identity, patience, question, store, last_entry, index, stale };
    if raft.store().task_count() < MANY_TASKS {
        effects.reply(handle, listing.answer());
    } else if effects.close_request(handle) {
        effects.act(Action::List(Box::new(listing)));
    }
}

/// The answer to a read, from the state as it is applied here.
pub(super) fn read_view(parts: &Parts<'_>, request: &Request) -> Result<Response, ApiError> {
    Ok(match request {
        Request::List(ObjectKind::Cron) => Response::Crons(parts.raft.store().crons().cloned().collect()),
        Request::GetEndpoints(reference) => Response::Endpoints(Box::new(
            parts.routing.endpoints(parts.raft.store(), parts.raft.store().resolve_service(reference)?),
        )),
        Request::ListMembers => Response::Members(member_rows(parts.raft)),
        Request::ListTokens => Response::Tokens(parts.raft.store().tokens().cloned().collect()),
        Request::List(ObjectKind::DeployToken) => Response::DeployTokens(deploy_token_views(parts.raft)),
        Request::GetTraffic { of, span } => {
            Response::Traffic(parts.routing.traffic_view(parts.raft, of.as_deref(), *span)?)
        }
        Request::List(ObjectKind::User) => Response::Users(parts.raft.store().users().to_vec()),
        Request::GetAudit { after } => audit_page(parts.raft.store(), *after)?,
        Request::List(ObjectKind::Item(kind)) => item_views(parts.raft, parts.pki, *kind),
        Request::GetItem { kind, name } => item_with_value(parts.raft, parts.pki, *kind, name)?,
        Request::GetKeys => Response::Keys(parts.pki.keys_view(parts.raft)),
        Request::List(ObjectKind::LoginMethod) => {
            Response::LoginMethods(parts.auth.login_method_views(parts.raft))
        }
        Request::ListLogins => Response::Logins(login_offers(parts.raft.store())),
        Request::ListJoiners => Response::Joiners(parts.members.joiner_views(parts.raft)),
        Request::GetAuthority => Response::Authority(Box::new(authority_view(parts.raft.store())?)),
        // Changes, and what is answered with more than the state.
        Request::List(kind) => parts.images.list_objects(parts.raft, *kind),
        _ => {
            return Err(ApiError::internal("this request has no view"));
        }
    })
}

/// Reading fewer tasks takes less than a millisecond.
const MANY_TASKS: usize = 1_000;
