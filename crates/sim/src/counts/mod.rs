//! Fixed pieces of a manager's work, for `cargo xtask counts` to count what each costs.
//!
//! In: a piece and an empty directory. The same cluster is set up each time, to the last id; then the piece is done inside
//! [`counted`], the one function that callgrind looks at. Not here: what a piece may cost, which `crates/lab` knows.

mod site;

use std::{path::Path, time::Duration};

use manager_core::{Event, SpaceState};
use model::{
    cluster::ClusterSettings,
    id::TaskId,
    node::session::{AgentMessage, TaskReport},
    request::Request,
};

use site::{Site, running, spec};

/// Changes that clients ask for while the first of them is being written.
const BATCH: usize = 256;
/// Replicas of the service that is placed: so many that they cost more than the two entries of the log.
const PLACED: u32 = 100;
/// Replicas of the large service: so many that work which grows with their square stands out.
const SPREAD: u32 = 5_000;

/// A piece of work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Piece {
    /// A client's change, from the request to the answer
    Commit,
    /// 256 changes that clients ask for at once
    Batch,
    /// A new service of 100 replicas, until each is assigned to a node
    Placement,
    /// A new service of 5,000 replicas, whose image only the nodes have, until each is said to run
    Spread,
    /// An agent says that a container was restarted
    Report,
    /// The state is written as a snapshot, and read again
    Snapshot,
}

/// Sets the cluster up and does the piece.
///
/// # Panics
/// The manager refuses or leaves out what it is there for, or a file cannot be written: then there is nothing to count.
pub fn run(piece: Piece, directory: &Path) {
    let mut site = Site::found(directory);
    let restarted = site.manager().store().tasks().next().expect("services run").id;
    let mut events = match piece {
        Piece::Commit => vec![change(&mut site)],
        Piece::Batch => (0..BATCH).map(|_| change(&mut site)).collect(),
        Piece::Placement => vec![site.request(Request::CreateService(spec("placed", PLACED).into()))],
        Piece::Spread => {
            let mut spec = spec("spread", SPREAD);
            spec.template.container.image = "spread:1".to_owned();
            vec![site.request(Request::CreateService(spec.into()))]
        }
        Piece::Report => vec![report(&site, restarted)],
        // A manager whose disk has little room takes a snapshot at once.
        Piece::Snapshot => vec![Event::Space(SpaceState::Low)],
    };
    let mut read = None;
    counted(&mut || {
        events.drain(..).for_each(|event| site.feed(event));
        site.settle();
        if piece == Piece::Spread {
            site.run_assigned();
        }
        if piece == Piece::Snapshot {
            read = Some(site.read_snapshot());
        }
    });
    assert_eq!(site.unanswered(), 0, "every request is answered");
    let store = site.manager().store();
    match piece {
        Piece::Commit | Piece::Batch => {}
        Piece::Placement => assert_eq!(site.assigned(), PLACED as usize, "every replica is assigned"),
        Piece::Spread => {
            assert!(site.all_run() && store.task_count() > SPREAD as usize, "every replica runs")
        }
        Piece::Report => assert_eq!(store.task(restarted).map(|task| task.observed.attempt), Some(2)),
        Piece::Snapshot => {
            assert_eq!(read.map(|state| state.objects_hash()), Some(store.objects_hash()), "the same state");
        }
    }
}

/// Callgrind is told this name, and counts what happens inside.
#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    work();
    // Without anything to do after the call it would be a jump, and this function over before the work begins.
    std::hint::black_box(());
}

/// What `cargo xtask bench` counts as a commit too.
fn change(site: &mut Site) -> Event {
    site.request(Request::SetSettings(ClusterSettings::default()))
}

fn report(site: &Site, task: TaskId) -> Event {
    let node = site.manager().store().task(task).and_then(|task| task.node).expect("it runs somewhere");
    let mut observed = running(task, 2);
    observed.restarts = 1;
    observed.attempts = vec![model::service::task::Attempt {
        number: 1,
        container: running(task, 1).container,
        ran: Duration::from_secs(60),
        startup: Duration::ZERO,
        exit: model::service::task::Exit { code: 1, ..Default::default() },
    }];
    let message = AgentMessage::Report(vec![TaskReport { task, observed }]);
    Event::AgentMessage { connection: node.0, message }
}
