//! Reports that no manager leads. Nothing can be stored then, so each manager that finds no leader
//! sends one message of its own, and another one when a leader is back.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use model::{
    cluster::{
        ObjectKind,
        alert::{Alert, AlertView},
        silence::SilenceSpec,
    },
    request::{ApiError, ClusterStatus, Request},
    time::ClusterTime,
};
use tokio::time::sleep;

use super::{FIRST_PAUSE, TICK, message::Message, send, send::Recipients, taken};
use crate::{grpc::control::Control, http::Caller};

/// An election, or a restart of all managers, takes less.
const AT_LEAST: Duration = Duration::from_secs(10);

pub async fn run(control: &Arc<Control>) {
    let caller = Caller::manager(control.clone());
    // The alerts that were told of the present outage, and when it began.
    let mut told = BTreeMap::new();
    loop {
        sleep(TICK).await;
        let leaderless = control.context.shared.standing.borrow().leaderless.map(|since| since.elapsed());
        let is_due = leaderless.map_or(!told.is_empty(), |time| time >= AT_LEAST);
        if is_due && !tell(control, &caller, leaderless, &mut told).await.unwrap_or(false) {
            sleep(FIRST_PAUSE).await;
        }
    }
}

/// Tells each receiver what it does not know yet. Returns whether all have taken their message.
async fn tell(
    control: &Control,
    caller: &Caller,
    leaderless: Option<Duration>,
    told: &mut BTreeMap<String, ClusterTime>,
) -> Result<bool, ApiError> {
    let read = async |request| caller.ask_stale(request).await.map(|reply| reply.response);
    let views: Vec<AlertView> = read(Request::List(ObjectKind::Alert)).await?.try_into()?;
    let silences = read(Request::List(ObjectKind::Silence)).await?.declared::<SilenceSpec>()?;
    let status: ClusterStatus = read(Request::GetStatus).await?.try_into()?;
    let own = status.members.iter().find(|it| it.member.id == control.member);
    let manager = own.map_or("", |own| &own.member.name);
    let is_silenced = silences.iter().any(|silence| silence.spec.covers(manager, status.time));
    told.retain(|name, _| views.iter().any(|view| view.alert.spec.name == *name));
    let news = |alert: &Alert| {
        let (spec, now) = (&alert.spec, status.time);
        match (leaderless, told.get(&spec.name)) {
            (Some(time), None) if time >= spec.after && spec.is_about(manager) && !is_silenced => {
                let since = ClusterTime(now.0.saturating_sub(u64::try_from(time.as_micros()).unwrap_or(0)));
                Some((Message::no_leader(&spec.name, manager, since), Some(since)))
            }
            (None, Some(since)) => Some((Message::leader_back(&spec.name, manager, *since, now), None)),
            _ => None,
        }
    };
    let due = Vec::from_iter(views.iter().filter_map(|view| Some((&view.alert, news(&view.alert)?))));
    let sending = due.iter().map(|(alert, (message, _))| {
        send(control, alert, message, Recipients::ALL, send::limit(&alert.spec))
    });
    let mut are_all_taken = true;
    for ((alert, (_, since)), sent) in due.iter().zip(join_all(sending).await) {
        match (sent.and_then(taken), since) {
            (Ok(_), Some(since)) => _ = told.insert(alert.spec.name.clone(), *since),
            (Ok(_), None) => _ = told.remove(&alert.spec.name),
            (Err(why), _) => {
                tracing::warn!(alert = alert.spec.name, why, "an alert cannot be delivered");
                are_all_taken = false;
            }
        }
    }
    Ok(are_all_taken)
}
