//! Decides what a receiver is to hear now, from what is wrong and what it has heard.

use std::{collections::BTreeMap, time::Duration};

use model::{
    cluster::alert::{AlertView, MAX_TOLD, Told},
    overview::{Level, Problem},
    time::ClusterTime,
};

/// The worst first.
const LEVELS: [Level; 3] = [Level::Down, Level::Degraded, Level::Waits];
/// A problem that is back so soon has not ended: a replica that crashes runs for moments.
const GAP: Duration = Duration::from_secs(10);

/// How long things have been wrong or well, as this leader has seen it. A problem's own `since`
/// does not say that: it is the start of the last attempt, or the day on which the node came up.
#[derive(Default)]
pub struct History {
    has_looked: bool,
    /// By kind, name and level: when it was at least so bad.
    spans: BTreeMap<(String, String, Level), Span>,
    /// Causes of messages that failed. Those may have arrived all the same, so their end is told.
    tried: Vec<Told>,
    /// By kind and name: what such messages called better, or over (`None`). A relapse is told.
    relieved: BTreeMap<(String, String), Option<Level>>,
}

struct Span {
    began: ClusterTime,
    ended: Option<ClusterTime>,
    /// It was in a message, and found no room among the causes that are remembered.
    unkept: bool,
}

impl History {
    fn look(&mut self, problems: &[Problem], told: &[Told], now: ClusterTime) {
        let mut before = std::mem::take(&mut self.spans);
        let is_recent = |span: &Span| span.ended.is_none_or(|ended| now.since(ended) <= GAP);
        let from = |worst: Level| LEVELS.into_iter().filter(move |level| *level >= worst);
        for problem in problems {
            for key in from(problem.level).map(|level| (problem.kind.clone(), problem.name.clone(), level)) {
                // A new leader has only the problem's own word.
                let first = if self.has_looked { now } else { problem.since };
                let span = before.remove(&key).filter(is_recent).unwrap_or(Span::since(first));
                self.spans.insert(key, Span { ended: None, ..span });
            }
        }
        for told in told.iter().chain(&self.tried) {
            for key in from(told.level()).map(|level| (told.kind.clone(), told.name.clone(), level)) {
                let known = before.remove(&key).unwrap_or(Span::since(now));
                self.spans.entry(key).or_insert(known.end(now));
            }
        }
        self.spans.extend(
            before.into_iter().filter(|(_, span)| is_recent(span)).map(|(key, span)| (key, span.end(now))),
        );
        self.relieved.retain(|(kind, name), _| level_among(kind, name, told).is_some());
        self.has_looked = true;
    }

    /// A message has failed.
    pub fn failed(&mut self, news: &News<'_>) {
        for told in &news.told {
            if self.tried.len() < MAX_TOLD && !is_among(told, &self.tried) {
                self.tried.push(told.clone());
            }
        }
        let back = news.back.iter().map(|problem| (&problem.kind, &problem.name));
        for (kind, name) in back.chain(news.over.iter().map(|told| (&told.kind, &told.name))) {
            self.relieved.insert((kind.clone(), name.clone()), level_among(kind, name, &news.told));
        }
    }

    /// A message has arrived.
    pub fn sent(&mut self, news: &News<'_>) {
        self.tried.retain(|tried| !is_among(tried, &news.told) && !is_among(tried, &news.over));
        for problem in news.new.iter().chain(&news.back) {
            self.relieved.remove(&(problem.kind.clone(), problem.name.clone()));
        }
        for problem in &news.unkept {
            for level in LEVELS.into_iter().filter(|level| *level >= problem.level) {
                let key = (problem.kind.clone(), problem.name.clone(), level);
                self.spans.entry(key).and_modify(|span| span.unkept = true);
            }
        }
    }

    /// How bad the receiver surely knows a problem to be.
    fn known(&self, Problem { kind, name, .. }: &Problem, told: &[Told]) -> Option<Level> {
        let relieved = self.relieved.get(&(kind.clone(), name.clone()));
        relieved.copied().unwrap_or_else(|| level_among(kind, name, told))
    }

    /// The worst that was told of a cause which is not remembered in the state.
    fn unkept(&self, problem: &Problem) -> Option<Level> {
        LEVELS
            .into_iter()
            .find(|level| self.span(&problem.kind, &problem.name, *level).is_some_and(|span| span.unkept))
    }

    fn span(&self, kind: &str, name: &str, level: Level) -> Option<&Span> {
        self.spans.get(&(kind.to_owned(), name.to_owned(), level))
    }
}

fn is_among(cause: &Told, all: &[Told]) -> bool {
    level_among(&cause.kind, &cause.name, all).is_some()
}

fn level_among(kind: &str, name: &str, all: &[Told]) -> Option<Level> {
    all.iter().find(|told| told.kind == kind && told.name == name).map(Told::level)
}

impl Span {
    fn since(began: ClusterTime) -> Self {
        Self { began, ended: None, unkept: false }
    }

    fn end(self, now: ClusterTime) -> Self {
        Self { ended: self.ended.or(Some(now)), ..self }
    }
}

/// What goes into one message. Nothing is sent when only `told` has changed.
#[derive(Debug, PartialEq)]
pub struct News<'a> {
    /// What is wrong and was not told, or is worse than was told; the worst first.
    pub new: Vec<&'a Problem>,
    /// So many more there are, which is all that is said of them.
    pub more: usize,
    /// What was told as down or degraded and is back, but still needs a person for something.
    pub back: Vec<&'a Problem>,
    /// What was told and is over.
    pub over: Vec<Told>,
    /// What is remembered once the message has arrived.
    pub told: Vec<Told>,
    /// What is or was named or counted, and finds no room in `told`.
    unkept: Vec<&'a Problem>,
}

/// `None`: nothing is due. What has lasted for as long as the alert says is told, with all that has lasted half as long: what
/// fails together comes together. Of nodes that are left alone nothing is told before their freeze ends.
pub fn news<'a>(
    view: &AlertView,
    problems: &'a [Problem],
    now: ClusterTime,
    history: &mut History,
) -> Option<News<'a>> {
    let spec = &view.alert.spec;
    history.look(problems, &view.told, now);
    let is = |told: &Told, problem: &Problem| told.kind == problem.kind && told.name == problem.name;
    let finds_room =
        |problem: &Problem| view.told.iter().filter(|told| told.level() <= problem.level).count() < MAX_TOLD;
    // For how long it has been worse than the receiver knows.
    let lasts = |problem: &'a Problem| {
        let known = history.known(problem, &view.told);
        let known = known.or_else(|| history.unkept(problem).filter(|_| !finds_room(problem)));
        let worse = LEVELS.into_iter().rfind(|level| known.is_none_or(|known| *level < known))?;
        let span = history.span(&problem.kind, &problem.name, worse).filter(|span| span.ended.is_none())?;
        Some((problem, now.since(span.began)))
    };
    // Through a receiver that hears nothing nobody hears so.
    let is_own = |problem: &Problem| problem.kind == "alert" && problem.name == spec.name;
    let is_chosen = |it: &Problem| it.used_by.iter().chain([&it.name]).any(|name| spec.is_about(name));
    let is_about = |problem: &&Problem| is_chosen(problem) && !problem.frozen && !is_own(problem);
    let mut untold: Vec<(&Problem, Duration)> = problems.iter().filter(is_about).filter_map(lasts).collect();
    let is_due = untold.iter().any(|(_, lasts)| *lasts >= spec.after);
    untold.retain(|(_, lasts)| is_due && *lasts >= spec.after / 2);
    let mut new: Vec<&Problem> = untold.into_iter().map(|(problem, _)| problem).collect();

    let (mut told, mut back, mut over) = (Vec::new(), Vec::new(), Vec::new());
    let level_of = |known: &Told| {
        LEVELS.into_iter().find(|level| {
            let span = history.span(&known.kind, &known.name, *level).filter(|_| *level >= known.level());
            span.is_some_and(|span| span.ended.is_none_or(|ended| now.since(ended) < spec.after))
        })
    };
    let has_ended = |tried: &&Told| !is_among(tried, &view.told) && level_of(tried).is_none();
    over.extend(history.tried.iter().filter(has_ended).cloned());
    for known in view.told.iter().filter(|told| !new.iter().any(|problem| is(told, problem))) {
        let level = level_of(known);
        if level.is_some_and(|level| level > known.level()) {
            back.extend(problems.iter().find(|problem| is(known, problem)));
        }
        match level {
            Some(level) => told.push(known.clone().at(level)),
            None => over.push(known.clone()),
        }
    }
    told.extend(new.iter().map(|problem| {
        let Problem { kind, name, since, level, .. } = *problem;
        let since = history.span(kind, name, *level).map_or(*since, |span| span.began.min(*since));
        Told { kind: kind.clone(), name: name.clone(), down: false, degraded: false, since }.at(*level)
    }));
    // An outage takes the place of something minor.
    if told.len() > MAX_TOLD {
        told.sort_by_key(Told::level);
        told.truncate(MAX_TOLD);
    }
    let is_kept = |problem: &Problem| told.iter().any(|told| is(told, problem));
    let before = problems.iter().filter(|problem| view.told.iter().any(|told| is(told, problem)));
    let unkept = new.iter().copied().chain(before).filter(|problem| !is_kept(problem)).collect();
    // What was told before and only hoped for a place that has become free is no news.
    new.retain(|problem| is_kept(problem) || history.unkept(problem).is_none_or(|told| problem.level < told));
    let due = new.len();
    new.truncate(MAX_TOLD);
    let is_same = told.len() == view.told.len() && told.iter().all(|told| view.told.contains(told));
    (!is_same || !new.is_empty() || !over.is_empty()).then_some(News {
        more: due - new.len(),
        new,
        back,
        over,
        told,
        unkept,
    })
}

#[cfg(test)]
mod tests {
    use model::{
        access::identity::Identity,
        cluster::alert::{Alert, AlertSpec},
        id::Generation,
        message,
    };

    use super::*;

    fn problem(name: &str, level: Level, since: u64) -> Problem {
        Problem {
            level,
            kind: "service".into(),
            name: name.into(),
            summary: message!(LoggedError { detail: "fails" }),
            since: at(since),
            restarts: 0,
            reasons: Vec::new(),
            logs: None,
            used_by: Vec::new(),
            frozen: false,
        }
    }

    fn at(seconds: u64) -> ClusterTime {
        ClusterTime(seconds * 1_000_000)
    }

    fn view(about: &[&str]) -> AlertView {
        let about = about.iter().map(ToString::to_string).collect();
        let spec =
            AlertSpec { name: "it".into(), about, after: Duration::from_secs(30), ..Default::default() };
        let alert = Alert { spec, generation: Generation(0), by: Identity::Anonymous, set: at(0) };
        AlertView { alert, told: Vec::new(), problem: String::new() }
    }

    /// What is told at a time, as `+new ~back -over`; and it is remembered.
    fn tell(view: &mut AlertView, problems: &[Problem], now: u64, history: &mut History) -> String {
        let Some(news) = news(view, problems, at(now), history) else { return String::new() };
        let new = news.new.iter().map(|problem| format!("+{}", problem.name));
        let over = news.over.iter().map(|told| format!("-{}", told.name));
        let back = news.back.iter().map(|problem| format!("~{}", problem.name));
        let text = new.chain(back).chain(over).collect::<Vec<_>>().join(" ");
        history.sent(&news);
        view.told = news.told;
        text
    }

    #[test]
    fn who_asks_about_a_service_hears_of_its_volumes() {
        let of = |name, user: &str| Problem { used_by: vec![user.into()], ..problem(name, Level::Waits, 0) };
        let volumes = [of("rows", "db"), of("pages", "wiki")];
        assert_eq!(tell(&mut view(&["db"]), &volumes, 30, &mut History::default()), "+rows");
    }

    #[test]
    fn what_lasts_is_told_once_with_what_fails_beside_it_and_again_when_it_is_over() {
        let (mut view, mut history) = (view(&[]), History::default());
        let both = [problem("web", Level::Degraded, 100), problem("db", Level::Degraded, 110)];
        assert_eq!(tell(&mut view, &both, 129, &mut history), "");
        assert_eq!(tell(&mut view, &both, 130, &mut history), "+web +db");
        assert_eq!(tell(&mut view, &both, 500, &mut history), "");
        assert_eq!(tell(&mut view, &both[..1], 600, &mut history), "", "it may come back");
        assert_eq!(tell(&mut view, &both, 620, &mut history), "");
        assert_eq!(tell(&mut view, &both[..1], 640, &mut history), "");
        assert_eq!(tell(&mut view, &both[..1], 669, &mut history), "");
        assert_eq!(tell(&mut view, &both[..1], 670, &mut history), "-db");
        let worse = [problem("web", Level::Down, 100)];
        assert_eq!(tell(&mut view, &worse, 671, &mut history), "");
        assert_eq!(tell(&mut view, &worse, 701, &mut history), "+web", "nobody serves any more");
        assert_eq!(tell(&mut view, &both[..1], 702, &mut history), "");
    }

    /// When something is told of web, which is at these levels for 20 s each; its `since` is far
    /// off.
    fn told_of(levels: &[Option<Level>], since: impl Fn(u64) -> u64) -> Vec<(u64, String)> {
        let (mut view, mut history) = (view(&[]), History::default());
        tell(&mut view, &[], 998, &mut history);
        let looks = (0..levels.len() * 20).step_by(2).map(|second| {
            let now = 1_000 + second as u64;
            let problems = Vec::from_iter(levels[second / 20].map(|level| problem("web", level, since(now))));
            (now - 1_000, tell(&mut view, &problems, now, &mut history))
        });
        looks.filter(|(_, text)| !text.is_empty()).collect()
    }

    #[test]
    fn how_long_something_lasts_is_what_the_leader_saw() {
        let down = Some(Level::Down);
        assert_eq!(told_of(&[down, None, down, None], |_| 0), [], "it is dated weeks back");
        assert_eq!(told_of(&[down, down], |now| now), [(30, "+web".into())], "each attempt has a new date");
    }

    #[test]
    fn something_minor_that_stays_hides_neither_an_outage_nor_its_end() {
        for worse in [Level::Degraded, Level::Down] {
            let [minor, worse] = [Level::Waits, worse].map(Some);
            let told = told_of(&[minor, minor, worse, worse, minor, minor, worse, worse], |_| 0);
            let expected = [(30, "+web"), (70, "+web"), (110, "~web"), (150, "+web")];
            assert_eq!(told, expected.map(|(second, text)| (second, text.into())));
        }
    }

    #[test]
    fn an_outage_has_ended_when_some_replicas_serve_again() {
        let [down, some] = [Level::Down, Level::Degraded].map(Some);
        assert_eq!(told_of(&[down, down, some, some], |_| 0), [(30, "+web".into()), (70, "~web".into())]);
        assert_eq!(
            told_of(&[down, down, some, None, None], |_| 0),
            [(30, "+web".into()), (90, "-web".into())]
        );
    }

    #[test]
    fn the_end_of_what_may_have_arrived_is_told() {
        let (mut view, mut history) = (view(&[]), History::default());
        let web = [problem("web", Level::Down, 0)];
        let unanswered = news(&view, &web, at(60), &mut history).expect("due");
        history.failed(&unanswered);
        assert_eq!(tell(&mut view, &[], 62, &mut history), "");
        assert_eq!(tell(&mut view, &[], 92, &mut history), "-web");
        assert_eq!(tell(&mut view, &[], 94, &mut history), "");
    }

    #[test]
    fn an_outage_is_told_again_after_an_end_that_may_have_arrived() {
        for rest in [vec![], vec![problem("web", Level::Waits, 0)]] {
            let (mut view, mut history) = (view(&[]), History::default());
            let web = [problem("web", Level::Down, 0)];
            assert_eq!(tell(&mut view, &web, 60, &mut history), "+web");
            assert_eq!(tell(&mut view, &rest, 62, &mut history), "");
            let unanswered = news(&view, &rest, at(92), &mut history).expect("due");
            history.failed(&unanswered);
            assert_eq!(news(&view, &rest, at(94), &mut history), Some(unanswered));
            let told = [100, 130, 200].map(|now| tell(&mut view, &web, now, &mut history));
            assert_eq!(told, ["", "+web", ""]);
        }
    }

    #[test]
    fn many_minor_causes_hide_no_outage() {
        let (mut view, mut history) = (view(&[]), History::default());
        let mut all: Vec<Problem> = (0..100).map(|n| problem(&format!("s{n}"), Level::Waits, 0)).collect();
        tell(&mut view, &all, 60, &mut history);
        all.insert(0, problem("ispyb", Level::Down, 70));
        assert_eq!(tell(&mut view, &all, 70, &mut history), "");
        assert_eq!(tell(&mut view, &all, 90, &mut history), "");
        assert_eq!(tell(&mut view, &all, 100, &mut history), "+ispyb");
        assert_eq!(news(&view, &all, at(200), &mut history), None);
    }

    #[test]
    fn outage_is_told_once_although_all_places_are_taken_by_others() {
        let (mut view, mut history) = (view(&[]), History::default());
        let mut all: Vec<Problem> = (0..100).map(|n| problem(&format!("s{n}"), Level::Down, 0)).collect();
        tell(&mut view, &all, 60, &mut history);
        all.push(problem("ispyb", Level::Down, 70));
        assert_eq!(tell(&mut view, &all, 70, &mut history), "");
        assert_eq!(news(&view, &all, at(100), &mut history).map(|news| news.more), Some(0));
        assert_eq!(tell(&mut view, &all, 100, &mut history), "+ispyb");
        assert_eq!(news(&view, &all, at(200), &mut history), None);
    }

    #[test]
    fn a_new_leader_tells_nothing_twice_and_forgets_no_end() {
        let (mut view, mut history) = (view(&[]), History::default());
        let web = [problem("web", Level::Down, 0)];
        assert_eq!(tell(&mut view, &web, 60, &mut history), "+web");
        let mut history = History::default();
        assert_eq!(tell(&mut view, &web, 61, &mut history), "");
        assert_eq!(tell(&mut view, &[], 62, &mut history), "");
        assert_eq!(tell(&mut view, &[], 92, &mut history), "-web");
    }

    #[test]
    fn a_freeze_and_what_an_alert_is_not_about_are_left_out() {
        let (mut view, mut history) = (view(&["mx-*"]), History::default());
        let mut frozen = problem("mx-db", Level::Down, 0);
        frozen.frozen = true;
        let mut problems = [frozen, problem("web", Level::Down, 0)];
        assert_eq!(tell(&mut view, &problems, 1_000, &mut history), "");
        (problems[0].frozen, problems[0].since) = (false, at(1_000));
        assert_eq!(tell(&mut view, &problems, 1_001, &mut history), "+mx-db");
        assert_eq!(view.told[0].since, at(0), "not since its last attempt");
        problems[0].frozen = true;
        assert_eq!(tell(&mut view, &problems, 2_000, &mut history), "", "a freeze is no end");
    }

    #[test]
    fn a_thousand_causes_are_one_message_and_a_number() {
        let (mut view, mut history) = (view(&[]), History::default());
        let all: Vec<Problem> =
            (0..1_000).map(|number| problem(&format!("s{number}"), Level::Down, 0)).collect();
        let told = news(&view, &all, at(60), &mut history).expect("due");
        assert_eq!((told.new.len(), told.more, told.told.len()), (MAX_TOLD, 1_000 - MAX_TOLD, MAX_TOLD));
        history.sent(&told);
        view.told = told.told;
        assert_eq!(tell(&mut view, &all, 62, &mut history), "");
    }
}
