//! Laboratory clusters that tests share, one test at a time. Starting engines and loading their
//! images is half of the work of a short test.
//!
//! A test may create services and jobs, and do anything to their containers; the pool
//! removes them afterwards. A test that touches a daemon, a host or any other object needs a cluster
//! of its own. Idle clusters end with the test process.

use std::ops::Deref;
use std::sync::{Mutex, MutexGuard, PoisonError};

use anyhow::{Context, Result, ensure};

use super::{Cluster, Daemon, Node, PATIENCE, Plan};

/// The idle clusters of a test program. `S` is the program's own wrapper of a cluster.
pub struct Pool<S>(Mutex<Vec<Member<S>>>);

struct Member<S> {
    site: S,
    initial: State,
}

/// What every test must find as it was at the cluster's start.
#[derive(Debug, PartialEq)]
struct State {
    objects: String,
    daemons: Vec<Option<i32>>,
}

/// One test's use of a cluster. After a failed test, the cluster ends instead of returning.
pub struct Lease<S: AsRef<Cluster> + 'static> {
    member: Option<Member<S>>,
    pool: &'static Pool<S>,
}

impl<S> Pool<S> {
    pub const fn empty() -> Pool<S> {
        Pool(Mutex::new(Vec::new()))
    }

    fn idle(&self) -> MutexGuard<'_, Vec<Member<S>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<S: AsRef<Cluster>> Pool<S> {
    /// Takes an idle cluster of this plan, or starts one with the mimic's images and wraps it.
    ///
    /// # Errors
    /// The cluster does not come up.
    pub fn lease(&'static self, plan: Plan, wrap: fn(Cluster) -> S) -> Result<Lease<S>> {
        let idle = self.idle().extract_if(.., |member| member.site.as_ref().plan() == plan).next();
        let member = match idle {
            Some(member) => member,
            None => {
                let cluster = Cluster::start(plan)?;
                cluster.load_mimic()?;
                Member { initial: state(&cluster)?, site: wrap(cluster) }
            }
        };
        Ok(Lease { member: Some(member), pool: self })
    }
}

impl<S: AsRef<Cluster>> Deref for Lease<S> {
    type Target = S;

    fn deref(&self) -> &S {
        &self.member.as_ref().expect("a lease has its cluster until it is dropped").site
    }
}

impl<S: AsRef<Cluster>> Drop for Lease<S> {
    fn drop(&mut self) {
        let Some(member) = self.member.take().filter(|_| !std::thread::panicking()) else { return };
        if let Err(error) = reset(member.site.as_ref(), &member.initial) {
            panic!("cannot return the cluster to its pool: {error:#}");
        }
        self.pool.idle().push(member);
    }
}

fn reset(cluster: &Cluster, initial: &State) -> Result<()> {
    remove_all(cluster, "service")?;
    remove_all(cluster, "job")?;
    cluster.ask("all containers and tasks to be removed", PATIENCE, || {
        let is_empty =
            |node: &Node| node.engine().get("/containers/json?all=1").is_ok_and(|all| all.trim() == "[]");
        let has_no_tasks = || cluster.ctl().ok(&["ps", "--json"]).is_ok_and(|tasks| tasks == "[]");
        (cluster.nodes().iter().all(is_empty) && has_no_tasks()).then_some(())
    })?;
    let left = state(cluster)?;
    ensure!(left == *initial, "the test needs a cluster of its own: it changed {initial:#?} to {left:#?}");
    Ok(())
}

fn remove_all(cluster: &Cluster, kind: &str) -> Result<()> {
    for name in cluster.ctl().ok(&[kind, "ls", "--quiet"])?.lines() {
        cluster.ctl().ok(&[kind, "rm", name]).with_context(|| format!("cannot remove {kind} {name}"))?;
    }
    Ok(())
}

fn state(cluster: &Cluster) -> Result<State> {
    let daemons = cluster.managers().iter().chain(cluster.nodes().iter().map(Node::agent));
    Ok(State {
        objects: cluster.ctl().ok(&["get", "all", "-o", "yaml"])?,
        daemons: daemons.map(Daemon::pid).collect(),
    })
}
