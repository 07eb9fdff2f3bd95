//! The table of lanes: what each one shows, which suite it belongs to, and what it runs.

use ::tests::{
    require::{LAB, Need},
    versions::{self, Version},
};

use super::step::Step;

/// One part of the suite.
pub struct Lane {
    pub name: &'static str,
    /// One line for `--list`.
    pub shows: &'static str,
    /// The smallest suite that has this lane.
    pub suite: Suite,
    pub kind: Kind,
    pub needs: &'static [Need],
    pub steps: Vec<Step>,
    /// Minutes that CI reserves to add this lane to the default suite: its time on two cores, with
    /// its downloads and builds. `None` if CI must not add it.
    pub ci_minutes: Option<u64>,
}

/// Each suite has the lanes of the smaller ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Suite {
    Quick,
    Default,
    Full,
}

/// How a lane uses the processor, which decides what runs beside it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Computes without deadlines, on whatever the other lanes leave.
    Background,
    /// Has deadlines, so the kernel serves it first and no other lane of this kind runs beside it.
    Foreground,
}

/// Every lane, in the order in which lanes start. `quick` selects the short forms.
pub fn all(quick: bool) -> Vec<Lane> {
    [sources(quick), real_programs(), full()].into_iter().flatten().collect()
}

/// Lanes that start no cluster.
fn sources(quick: bool) -> Vec<Lane> {
    let check = |name, shows, steps| Lane {
        suite: Suite::Quick,
        kind: Kind::Background,
        needs: &[],
        ..lane(name, shows, steps)
    };
    let (units, seeds) = if quick {
        (vec![Step::QuickUnits], Step::Lab("sim --all --from 81 --seeds 20"))
    } else {
        (vec![Step::Units, Step::Files(&["gitlab"])], Step::Seeds)
    };
    vec![
        check("fmt", "the sources are formatted", vec![Step::Cargo("fmt --all --check")]),
        check(
            "architecture",
            "imports follow the architecture, and each security claim has a test",
            vec![Step::Files(&["architecture", "circles", "claims", "reasons"])],
        ),
        Lane { kind: Kind::Foreground, ..check("unit", "each package's own tests and scripts", units) },
        check("sim", "simulated clusters under faults: the kept seeds and fresh ones", vec![seeds]),
        check(
            "clippy",
            "no lint fires, and the pure crates call no clock",
            vec![Step::Cargo("clippy --workspace --all-targets --quiet -- --deny warnings")],
        ),
        Lane {
            suite: Suite::Default,
            ..check(
                "api-docs",
                "the OpenAPI description is current, and the examples in doc comments compile",
                vec![
                    Step::Cargo("test --workspace --quiet --features declaration/schema --test openapi"),
                    Step::Cargo("test --workspace --doc --quiet"),
                ],
            )
        },
        Lane {
            suite: Suite::Default,
            // The seeds on record are tried first, so the bound is rarely reached.
            ..check("planted", "the simulator catches each planted bug", vec![Step::Lab(PLANTED)])
        },
        Lane {
            suite: Suite::Default,
            ..check("deny", "licences, sources and bans of the dependencies", vec![Step::Deny])
        },
    ]
}

const PLANTED: &str = "planted-bugs --bound 5000";

/// The default lanes with real managers, agents and engines.
fn real_programs() -> Vec<Lane> {
    let files = |name, shows, files| lane(name, shows, vec![Step::Files(files)]);
    let on_loopback = |name, shows, names| Lane { needs: &[], ..files(name, shows, names) };
    let command = |name, shows, line| lane(name, shows, vec![Step::Lab(line)]);
    vec![
        on_loopback(
            "processes",
            "managers under kills, freezes, damage and bad input; data of earlier releases",
            &["processes", "upgrade"],
        ),
        files("nodes", "a manager, an agent and a Docker Engine, each failing in turn", &["nodes", "engine"]),
        files("docker-api", "docker and docker-py use the managers as a Swarm", &["docker_api"]),
        on_loopback("dashboard", "a browser opens each page and presses each button", &["dashboard"]),
        on_loopback("preview", "the demo without Docker and without root", &["preview"]),
        on_loopback("mesh", "the proxy with replicas that come, go and hang", &["mesh"]),
        files("traffic", "published ports, names and sessions under load", &["traffic"]),
        command(
            "chaos",
            "one round of faults on three managers and three nodes while clients write",
            "chaos --short --rounds 1 --seed 45433",
        ),
        command(
            "java",
            "a WildFly from a plain Compose file recovers from a killed JVM, a killed database and paused hosts",
            "scenario java --debug --short",
        ),
    ]
}

/// The lanes that `--full` adds.
fn full() -> Vec<Lane> {
    let added = |minutes, name, shows, step| Lane {
        suite: Suite::Full,
        ci_minutes: Some(minutes),
        ..lane(name, shows, vec![step])
    };
    let background = |minutes, name, shows, line| Lane {
        kind: Kind::Background,
        needs: &[],
        ..added(minutes, name, shows, Step::Lab(line))
    };
    let engine = |version: Version| {
        let shows = "images, specs and failures on this Docker Engine";
        let lane = added(4, version.name, shows, Step::Engine(version));
        // A suite that moves could fail CI without a commit.
        Lane { ci_minutes: lane.ci_minutes.filter(|_| !version.is_moving()), ..lane }
    };
    let mut lanes = vec![
        background(5, "seeds", "600 more simulated clusters", "sim --all --seeds 600"),
        Lane {
            needs: &[Need::Counters],
            ..background(3, "counts", "no fixed piece of work costs more than on record", "counts")
        },
        Lane {
            needs: &[Need::Root, Need::Docker, Need::Network, Need::Packaging],
            ..added(
                6,
                "packages",
                "packages are installed, upgraded and removed on fresh Debian systems",
                Step::Files(&["packages"]),
            )
        },
        added(5, "hosts", "commands over ssh, firewalld, cut links and dead hosts", Step::Files(&["hosts"])),
        Lane {
            needs: &[Need::Root, Need::Docker, Need::Network, Need::Conda],
            ..added(3, "beamline", "EPICS clients find their IOCs as the guide says", Step::Ignored("hosts"))
        },
        Lane {
            ci_minutes: None,
            ..added(0, "mixed-engines", "image stores, CDI and an upgraded engine", Step::Ignored("nodes"))
        },
        added(4, "cluster", "three managers and three nodes on hosts", Step::Files(&["cluster_hosts"])),
        added(
            2,
            "chaos-rounds",
            "further rounds: with the first, they kill daemons and a node, fail syncs and damage a log",
            Step::Lab("chaos --short --rounds 3 --seed 45434"),
        ),
        added(
            2,
            "soak",
            "a minute of crashing services beside 60 simulated agents: no daemon grows",
            Step::Lab("scenario soak --debug --hours 0.015 --agents 60"),
        ),
        added(
            2,
            "half-dead",
            "a hanging disk and a silent node stop neither writes nor requests",
            Step::Lab("scenario half-dead --debug --short"),
        ),
        added(
            2,
            "faults",
            "the dashboard names the cause of full disks, taken ports and lost nodes",
            Step::Lab("scenario faults --debug --short"),
        ),
        added(
            6,
            "java-guide",
            "a WildFly with the probes of the Java guide recovers from a killed database",
            Step::Lab("scenario java --debug --short --only=remedy"),
        ),
        added(
            8,
            "java-cluster",
            "three replicas of WildFly form one cluster, and keep sessions through a kill and a release",
            Step::Lab("scenario java-cluster --debug"),
        ),
        added(
            3,
            "stacks",
            "a stack of twelve services is deployed, changed, broken, rolled back and removed",
            Step::Lab("scenario stacks --debug --short"),
        ),
        added(
            5,
            "data",
            "a MariaDB is restored, moves and fails over: no lost row, never two primaries",
            Step::Lab("scenario data --debug --short"),
        ),
        added(
            5,
            "contents",
            "large rows, history and partitions survive a backup and reach a new secondary",
            Step::Lab("scenario data --debug --only=contents"),
        ),
        Lane {
            needs: &[Need::Root, Need::Network, Need::Conda],
            ..added(
                6,
                "databases",
                "the oldest and newest MariaDB and PostgreSQL fail over, rejoin and keep the only copy",
                Step::Files(&["databases"]),
            )
        },
        added(
            13,
            "year",
            "a cluster of the previous release is upgraded under load; needs the git history",
            Step::Lab("scenario year --debug --short"),
        ),
    ];
    // The default lanes run on the machine's own version.
    lanes.extend(versions::ALL.into_iter().filter(|version| !version.is_machines_own()).map(engine));
    lanes
}

/// A default lane that needs a laboratory.
fn lane(name: &'static str, shows: &'static str, steps: Vec<Step>) -> Lane {
    Lane { name, shows, suite: Suite::Default, kind: Kind::Foreground, needs: &LAB, steps, ci_minutes: None }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_quick_lanes_need_nothing() {
        let lanes = all(true);
        assert_eq!(lanes.iter().map(|lane| lane.name).collect::<BTreeSet<_>>().len(), lanes.len());
        assert!(lanes.iter().all(|lane| lane.suite != Suite::Quick || lane.needs.is_empty()));
    }

    #[test]
    fn every_test_file_of_the_laboratory_is_in_a_lane() {
        let steps = all(false).into_iter().flat_map(|lane| lane.steps);
        let files = |step| if let Step::Files(names) = step { names } else { &[] };
        let named: Vec<&str> = steps.flat_map(files).copied().collect();
        let directory = ::tests::binaries::workspace().join("tests/tests");
        for path in std::fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()) {
            let is_program = path.extension().is_some_and(|end| end == "rs") || path.join("main.rs").exists();
            let name = path.file_stem().unwrap().to_str().unwrap();
            assert!(!is_program || named.contains(&name), "{} is run by no lane", path.display());
        }
    }
}
