//! Tells people outside the cluster what needs one of them: the causes that `/v1/overview` lists.
//!
//! The manager that leads looks at them every two seconds and decides from the present state alone what a receiver is to
//! hear ([`news`]), so that nothing waits in a queue, and a receiver that was down hears how things are then. What it has
//! heard lies in the replicated state: noted after it was sent, so that a new leader loses nothing. One that dies between
//! the two leaves a message that comes twice, with the same id.
//!
//! Read in this order: this file, [`news`], [`message`], [`send`], [`chat`].

mod chat;
mod leaderless;
mod message;
mod news;
mod send;
mod teams;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use manager_core::{Event, NODES_CONNECT};
use model::{
    cluster::{
        ObjectKind,
        alert::{Alert, AlertView},
        sealed::Clear,
        silence::SilenceSpec,
    },
    overview::Overview,
    request::{ApiError, Request as Question},
};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    grpc::control::Control,
    http::Caller,
    inputs::{Class, Input},
    overview,
};
use message::Message;
use news::History;
use send::{Recipients, Refused, Sent};
use teams::Workloads;

/// Between two looks.
const TICK: Duration = Duration::from_secs(2);
/// After the first failure; each further one doubles it.
const FIRST_PAUSE: Duration = Duration::from_secs(10);
/// A receiver that is down for days is tried so often.
const LONGEST_PAUSE: Duration = Duration::from_secs(600);
/// For how long recipients that a mail server put off are tried, and for how many mails at once.
const DEFERRED_FOR: Duration = Duration::from_secs(3600);
const MAX_DEFERRED: usize = 32;
/// Whoever asks for a test waits 10 s for the answer.
const TEST_LIMIT: Duration = Duration::from_secs(8);
/// From a note's proposal to its application.
const NOTED: Duration = Duration::from_secs(2);
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// What this leader remembers of one receiver.
#[derive(Default)]
struct Desk {
    history: History,
    pause: Option<(Duration, Instant)>,
    /// The message whose last try failed. It may have arrived all the same.
    failed: Option<Message>,
    /// Of earlier messages, the newest first.
    ids: VecDeque<String>,
    /// The oldest first.
    deferred: VecDeque<Deferred>,
}

/// A mail that some of its recipients have, and others may take later.
struct Deferred {
    message: Message,
    to: Vec<Refused>,
    since: Instant,
    again: Instant,
}

impl Deferred {
    /// `None`: nobody is left.
    fn of(message: Message, mut to: Vec<Refused>, since: Instant) -> Option<Self> {
        to.retain(|refused| refused.is_transient);
        let again = Instant::now() + since.elapsed().clamp(FIRST_PAUSE, LONGEST_PAUSE);
        (!to.is_empty()).then_some(Self { message, to, since, again })
    }
}

/// Sends for as long as it is polled: whenever this manager leads, and when no manager does.
pub async fn run(control: Arc<Control>) {
    tokio::join!(run_as_leader(control.clone()), leaderless::run(&control));
}

async fn run_as_leader(control: Arc<Control>) {
    let caller = Caller::manager(control.clone());
    let mut standing = control.context.shared.standing.clone();
    while standing.wait_for(|standing| standing.is_leader).await.is_ok() {
        let (mut desks, elected) = (BTreeMap::new(), Instant::now());
        while standing.borrow().is_leader {
            if let Err(error) = look(&control, &caller, &mut desks, elected.elapsed()).await {
                tracing::debug!(%error, "alerts are looked at again in a moment");
            }
            sleep(TICK).await;
        }
    }
}

/// Begins to tell each receiver what it is to hear now, in a task that gives its desk back: one
/// that does not answer holds no other up. `led`: for how long this manager has led.
async fn look(
    control: &Arc<Control>,
    caller: &Caller,
    desks: &mut BTreeMap<String, AbortOnDropHandle<Desk>>,
    led: Duration,
) -> Result<(), ApiError> {
    // Before the question: its answer may lack what these are about to note.
    let busy = desks.iter().filter(|(_, telling)| !telling.is_finished());
    let busy: BTreeSet<String> = busy.map(|(name, _)| name.clone()).collect();
    let views = alerts(caller).await?;
    desks.retain(|name, _| views.iter().any(|view| view.alert.spec.name == *name));
    if views.is_empty() {
        return Ok(());
    }
    let mut seen = overview::see(caller).await?;
    let silences = caller.ask(Question::List(ObjectKind::Silence)).await?.declared::<SilenceSpec>()?;
    for problem in &mut seen.problems {
        // As in a freeze: not told now, and not taken for over.
        let is_covered = |name: &String| silences.iter().any(|silence| silence.spec.covers(name, seen.time));
        problem.frozen |= is_covered(&problem.name);
        problem.frozen |= !problem.used_by.is_empty() && problem.used_by.iter().all(is_covered);
        // It may have ended while nobody led: the nodes are only connecting.
        problem.frozen |= led < NODES_CONNECT && seen.time.since(problem.since) > led;
    }
    let seen = Arc::new(seen);
    let has_teams = views.iter().any(|view| view.alert.spec.team.is_some());
    let workloads = if has_teams { Workloads::ask(caller).await? } else { Workloads::default() };
    for view in views.into_iter().filter(|view| !busy.contains(&view.alert.spec.name)) {
        let (name, control) = (view.alert.spec.name.clone(), control.clone());
        let seen = view
            .alert
            .spec
            .team
            .as_ref()
            .map_or_else(|| seen.clone(), |team| Arc::new(workloads.of_team(&seen, team)));
        let mut desk = match desks.remove(&name) {
            Some(told) => told.await.unwrap_or_default(),
            None => Desk::default(),
        };
        let telling = tokio::spawn(async move {
            tell(&control, &Caller::manager(control.clone()), view, &seen, &mut desk).await;
            desk
        });
        desks.insert(name, AbortOnDropHandle::new(telling));
    }
    Ok(())
}

async fn tell(control: &Control, caller: &Caller, view: AlertView, seen: &Overview, desk: &mut Desk) {
    let Some(news) = news::news(&view, &seen.problems, seen.time, &mut desk.history) else {
        desk.failed = None;
        if let Some(problem) = send_deferred(control, &view.alert, &mut desk.deferred).await {
            note(control, caller, AlertView { problem, ..view }).await;
        }
        return;
    };
    if news.new.is_empty() && news.back.is_empty() && news.over.is_empty() {
        return note(control, caller, AlertView { told: news.told, ..view }).await;
    }
    // Without a problem, a test has gone through meanwhile.
    if desk.pause.is_some_and(|(_, until)| until > Instant::now()) && !view.problem.is_empty() {
        return;
    }
    // The end of an outage must not come before its beginning.
    desk.deferred.iter_mut().for_each(|mail| mail.again = Instant::now());
    let given_up = send_deferred(control, &view.alert, &mut desk.deferred).await;
    let behind = waiting(&desk.deferred);
    let message = Message::new(caller, &view.alert.spec.name, seen, &news).await;
    let message = message.apart_from(&mut desk.ids, seen.time).in_place_of(desk.failed.take());
    // Another manager may lead since the question.
    if !control.context.shared.standing.borrow().is_leader {
        return;
    }
    let limit = send::limit(&view.alert.spec);
    let sent = send(control, &view.alert, &message, Recipients::AllBut(&behind), limit).await;
    let sent = sent.map(|sent| Sent { refused: [sent.refused, behind].concat(), ..sent });
    let (told, problem) = match sent.and_then(taken) {
        Ok(refused) => {
            desk.pause = None;
            desk.history.sent(&news);
            let has_room = desk.deferred.len() < MAX_DEFERRED;
            let problem = left_out(refused.iter().filter(|one| !(one.is_transient && has_room)));
            desk.deferred.extend(Deferred::of(message, refused, Instant::now()).filter(|_| has_room));
            (news.told, problem.or(given_up).unwrap_or_default())
        }
        Err(why) => {
            desk.failed = Some(message);
            desk.history.failed(&news);
            let pause = desk.pause.map_or(FIRST_PAUSE, |(last, _)| (last * 2).min(LONGEST_PAUSE));
            desk.pause = Some((pause, Instant::now() + pause));
            tracing::warn!(alert = view.alert.spec.name, why, "an alert cannot be delivered");
            (view.told.clone(), why)
        }
    };
    if (&told, &problem) != (&view.told, &view.problem) {
        note(control, caller, AlertView { told, problem, ..view }).await;
    }
}

/// Tries those deferred mails again whose time it is; each recipient gets them in their order.
/// Returns who will not get one, if anybody.
async fn send_deferred(control: &Control, alert: &Alert, all: &mut VecDeque<Deferred>) -> Option<String> {
    let mails = std::mem::take(all);
    // The alert may have been given a receiver of another kind.
    alert.spec.mail_server()?;
    let mut problem = None;
    for mail in mails {
        let behind = waiting(all);
        let is_next = |one: &Refused| Recipients::AllBut(&behind).include(&one.to);
        if mail.again > Instant::now() || !mail.to.iter().any(is_next) {
            all.push_back(mail);
            continue;
        }
        let Deferred { message, to, since, .. } = mail;
        let (next, later): (Vec<_>, Vec<_>) = to.into_iter().partition(is_next);
        let sent = send(control, alert, &message, Recipients::Only(&next), send::limit(&alert.spec)).await;
        let refused = [sent.map_or(next, |sent| sent.refused), later].concat();
        let has_time = since.elapsed() < DEFERRED_FOR;
        problem = left_out(refused.iter().filter(|one| !(one.is_transient && has_time))).or(problem);
        all.extend(Deferred::of(message, refused, since).filter(|_| has_time));
    }
    problem
}

/// Everybody for whom one of these mails waits, once.
fn waiting(mails: &VecDeque<Deferred>) -> Vec<Refused> {
    let all: BTreeMap<_, _> = mails.iter().flat_map(|mail| &mail.to).map(|one| (&one.to, one)).collect();
    all.into_values().cloned().collect()
}

/// The recipients that were refused, or an error if they are all.
fn taken(Sent { refused, is_taken }: Sent) -> Result<Vec<Refused>, String> {
    if is_taken { Ok(refused) } else { Err(send::words(&refused)) }
}

/// That these recipients do not get a mail which others have.
fn left_out<'a>(refused: impl IntoIterator<Item = &'a Refused>) -> Option<String> {
    let words = send::words(refused);
    (!words.is_empty()).then(|| format!("{words}; the others have it"))
}

async fn alerts(caller: &Caller) -> Result<Vec<AlertView>, ApiError> {
    caller.ask(Question::List(ObjectKind::Alert)).await?.try_into()
}

/// Keeps what a receiver has heard. Until that is applied the next look would tell it again.
async fn note(control: &Control, caller: &Caller, view: AlertView) {
    let mut standing = control.context.shared.standing.clone();
    while standing.borrow_and_update().is_leader {
        let AlertView { alert, told, problem } = view.clone();
        let event = Event::AlertSent { alert: Box::new(alert.spec), told, problem };
        let _ = control.context.inputs.of(Class::Raft).send(Input::Core(event)).await;
        let until = Instant::now() + NOTED;
        while Instant::now() < until {
            let known = alerts(caller).await;
            let is_known =
                known.is_ok_and(|known| match known.iter().find(|known| known.alert == view.alert) {
                    Some(known) => (&known.told, &known.problem) == (&view.told, &view.problem),
                    // It was removed or declared anew meanwhile.
                    None => true,
                });
            if is_known {
                return;
            }
            sleep(LOOK_AGAIN).await;
        }
    }
}

/// Sends a message as [`send::send`] does, with the secret that the alert names.
///
/// # Errors
/// Why it was not taken, in words without the secret.
async fn send(
    control: &Control,
    alert: &Alert,
    message: &Message,
    recipients: Recipients<'_>,
    limit: Duration,
) -> Result<Sent, String> {
    let secret = match &alert.spec.secret {
        Some(name) => Some(secret(control, name).await?),
        None => None,
    };
    let late = |_elapsed| format!("it did not answer within {} s", limit.as_secs());
    timeout(limit, send::send(&alert.spec, secret.as_ref(), message, recipients)).await.map_err(late)?
}

async fn secret(control: &Control, name: &str) -> Result<Clear, String> {
    let (answer, opened) = oneshot::channel();
    let input = Input::OpenSecret { name: name.to_owned(), answer };
    let _ = control.context.inputs.of(Class::Raft).send(input).await;
    opened.await.unwrap_or_else(|_| Err("this manager is ending".into()))
}

/// Sends a message that says that it is a test, from this manager. If that leads, a message that is
/// taken ends the alert's problem.
///
/// # Errors
/// Why the message was not taken.
pub async fn test(caller: &Caller, alert: &Alert) -> Result<(), String> {
    let control = caller.control();
    let sent = send(control, alert, &Message::test(&alert.spec.name), Recipients::ALL, TEST_LIMIT).await?;
    left_out(&taken(sent)?).map_or(Ok(()), Err)?;
    let mut views = alerts(caller).await.unwrap_or_default().into_iter();
    if let Some(view) = views.find(|view| view.alert == *alert && !view.problem.is_empty()) {
        note(control, caller, AlertView { problem: String::new(), ..view }).await;
    }
    Ok(())
}
