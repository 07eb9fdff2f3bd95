//! What differs from seed to seed: sizes, timing, which faults there are and how often.

use std::time::Duration;

use model::node::Patience;

use crate::{
    queue::{MS, Time},
    rng::SimRng,
    skip::Skip,
};

/// The most replicas in a world of usual size.
const REPLICAS: u32 = 5;

/// A storm that crons live through lasts so many seconds longer.
const MINUTES: u64 = 85;
/// Seconds of faults in addition where the managers are upgraded, so that nodes stay outdated for a while.
const UPGRADE: u64 = 15;

/// See [`Knobs::turns`].
pub(crate) const TURN: Time = 2 * MS;

/// One seed in so many has databases.
const DATABASES: u64 = 12;
/// One in so many has an application with shared volumes.
const APPLICATIONS: u64 = 24;
/// One in so many has volumes that are pruned.
const PRUNES: u64 = 48;
/// One in so many has releases that only routers can tell from good ones.
const ERRORS: u64 = 48;
/// One in so many has a stack.
const STACKS: u64 = 12;
/// One in so many ends its storm without managers.
const OUTAGES: u64 = 24;
/// For so many seconds: longer than I8 waits for a restart.
pub(crate) const OUTAGE: u64 = 45;

/// How hard a world is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FaultProfile {
    /// No fault at all, but wall clocks that jump: what an update, a drain or a clock does is then due to it alone.
    Calm,
    /// Faults of processes, networks, engines and disks.
    Rough,
}

/// The choices of one world.
#[derive(Debug, Clone)]
pub struct Knobs {
    /// Managers.
    pub managers: usize,
    /// Nodes.
    pub nodes: usize,
    /// Clients that change things.
    pub operators: usize,
    /// Whether there are faults.
    pub profile: FaultProfile,
    /// How long the first phase lasts, in seconds.
    pub fault_secs: u64,
    /// How soon the cluster must have converged after the last fault was healed, in seconds.
    pub converge_secs: u64,
    /// The mean pause between two faults, in milliseconds.
    pub fault_every_ms: u64,
    /// The mean pause between two requests of one operator, in milliseconds.
    pub think_ms: u64,
    /// The managers' own knobs.
    pub manager: manager_core::Knobs,
    /// How long a silent node is waited for.
    pub patience: Patience,
    /// Managers and nodes begin with the previous release, and are [upgraded](crate::versions).
    pub mixed: bool,
    /// What of its schedule is left out.
    pub skip: Skip,
    /// The most replicas that an operator asks for.
    pub replicas: u32,
    /// Of a thousand steps of operators so many drain nodes or take them in again, besides those that do so anyway.
    pub drains: u32,
    /// Of a thousand faults so many leave the leader alone with its clients.
    pub lone_leaders: u32,
    /// Of a thousand faults so many are full or decaying disks.
    pub disk_faults: u32,
    /// Events that the state keeps, in builds that can bound them.
    pub ring: usize,
    /// Of a thousand chances so many force a rare path, in builds that have them.
    pub rare: u32,
    /// Bytes of one segment of the log.
    pub segment_bytes: u64,
    /// The greatest latency of a sync, in microseconds.
    pub fsync_us: u64,
    /// The greatest one-way delay of the network, in microseconds.
    pub delay_us: u64,
    /// Of a thousand datagrams between managers so many are lost.
    pub loss: u32,
    /// Of a thousand so many arrive twice.
    pub duplication: u32,
    /// The engine is so many tenths as slow as usual.
    pub engine_tenths: u64,
    /// Containers survive their engine (Docker's live-restore).
    pub live_restore: bool,
    /// Engines tell what happened up to a quarter of a second after they have answered, as Podman's
    /// do.
    pub late_events: bool,
    /// Some images are of no registry: every node has them, and engines with another store under
    /// another id.
    pub own_images: bool,
    /// A registry that does not have an image says nothing rather than no.
    pub silent_registry: bool,
    /// Services have probes.
    pub probes: bool,
    /// Replicas of the release before stand by for some seconds.
    pub standby: bool,
    /// Some services have devices of their nodes.
    pub devices: bool,
    /// Some services have leases, and the clocks of nodes differ by some percent.
    pub leases: bool,
    /// All services have volumes, which are moved and fail over; nodes are lost for long.
    pub databases: bool,
    /// In the place of the databases there is an application whose services share volumes.
    pub application: bool,
    /// In place of the databases there are services whose volumes are pruned, and a node is removed.
    pub prunes: bool,
    /// Beside the databases: all managers are lost once, and restored from an older backup.
    pub restores: bool,
    /// At the end of the storm all managers are away for long, and containers crash.
    pub outage: bool,
    /// Agents of nodes that are down often crash between their greeting and its answer.
    pub brief_returns: bool,
    /// The global service gets releases: with other constraints, canaries and hooks.
    pub global_releases: bool,
    /// Room is short, services are bound to zones, and nodes change theirs or are paused.
    pub zones: bool,
    /// A single replica keeps data in a directory, an image's volume or on a file server.
    pub storage: bool,
    /// A stack is deployed again and again.
    pub stacks: bool,
    /// Operators ask for balance now and then.
    pub balance: bool,
    /// Two services are deployed, steered and returned to older releases.
    pub releases: bool,
    /// Many of their releases answer with errors, and get the time and the requests for routers to
    /// see it.
    pub errors: bool,
    /// Pipelines with deploy tokens deploy these two, and try what they may not.
    pub tokens: bool,
    /// Pipelines exchange ID tokens for sessions, and deploy these two with them.
    pub exchanges: bool,
    /// People log in by methods that come and go.
    pub logins: bool,
    /// The authority is replaced.
    pub rotations: bool,
    /// There are jobs and crons, and some minutes for them.
    pub jobs: bool,
    /// Users come, ask and are removed.
    pub guests: bool,
    /// Managers take requests and agents' messages in turns of up to 2 ms, as busy ones do.
    pub turns: bool,
    /// Policies come and go.
    pub policies: bool,
    /// There are secrets, services that mount them, and changes of the key that seals them.
    pub secrets: bool,
    /// Services have published ports, and clients ask for something so often, in milliseconds; `None`: nobody does.
    pub traffic_ms: Option<u64>,
}

impl Knobs {
    /// With so many nodes, and services to match.
    pub fn with_nodes(self, nodes: usize) -> Self {
        let replicas = REPLICAS.max(nodes as u32 / 8);
        // One replica after the other is updated, each within its own deadline.
        let converge_secs = self.converge_secs + 15 * u64::from(replicas - REPLICAS);
        Self { nodes, replicas, converge_secs, ..self }
    }

    /// The knobs of a seed.
    pub fn of_seed(seed: u64) -> Self {
        let mut rng = SimRng::new(seed, "knobs");
        // Whether a release finds room is judged in calm worlds only.
        let profile =
            if rng.permille(200) || seed % 96 == 57 { FaultProfile::Calm } else { FaultProfile::Rough };
        let rough = profile == FaultProfile::Rough;
        let usual = manager_core::Knobs::default();
        let pace = Pace::of_seed(seed, profile);
        let manager = manager_core::Knobs {
            election_ticks: pace.ticks(rng.range(12, 30)),
            election_spread: pace.ticks(rng.range(12, 30)),
            heartbeat_ticks: pace.ticks(rng.range(3, 5)),
            snapshot_entries: *rng.pick(&[5, 20, 60, 200, 1_000]).expect("not empty"),
            keep_entries: *rng.pick(&[0, 3, 20, 100]).expect("not empty"),
            hash_every: *rng.pick(&[10, 50, 1_000]).expect("not empty"),
            agent_heartbeat: pace.span(Duration::from_millis(rng.range(300, 500))),
            pin_patience: pace.span(usual.pin_patience),
            // A few assignments: sets in parts are the rule here.
            assignment_part: 2 << 10,
            ..usual
        };
        let server = pace.span(Patience::default().server);
        let mut disks = SimRng::new(seed, "disk knobs");
        let mut leaders = SimRng::new(seed, "leader knobs");
        let lone_leaders = if rough && leaders.permille(150) { 150 } else { 0 };
        let mut upkeep = SimRng::new(seed, "upkeep knobs");
        let mut versions = SimRng::new(seed, "version knobs");
        let jobs = SimRng::new(seed, "job knobs").permille(200);
        let releases = SimRng::new(seed, "release knobs").permille(350);
        let mixed = rough && versions.permille(250);
        let tokens = releases && SimRng::new(seed, "token knobs").permille(500);
        let policies = SimRng::new(seed, "policy knobs").permille(250);
        let knobs = Self {
            databases: false,
            application: false,
            prunes: false,
            stacks: false,
            restores: false,
            errors: false,
            outage: false,
            brief_returns: rough && seed % 48 == 7,
            global_releases: matches!(seed % 24, 14 | 15),
            zones: matches!(seed % 96, 15 | 39 | 57 | 81),
            storage: seed % 6 == 1,
            mixed,
            // Where nothing else happens to nodes, floors are watched.
            drains: if profile == FaultProfile::Calm && upkeep.permille(500) { 400 } else { 0 },
            skip: Skip::default(),
            replicas: REPLICAS,
            patience: Patience { server, ..Patience::default() },
            disk_faults: if disks.permille(400) { disks.range(20, 200) as u32 } else { 0 },
            managers: [3, 3, 3, 3, 3, 3, 3, 1, 5][rng.below(9)],
            nodes: rng.range(2, 6) as usize,
            operators: rng.range(1, 4) as usize,
            profile,
            fault_secs: rng.range(15, 35) + if jobs { MINUTES } else { 0 } + if mixed { UPGRADE } else { 0 },
            converge_secs: 120,
            fault_every_ms: rng.range(300, 3_000),
            think_ms: if rng.permille(150) || lone_leaders > 0 {
                rng.range(30, 150)
            } else {
                rng.range(200, 2_500)
            },
            lone_leaders,
            manager,
            ring: *rng.pick(&[10, 40, 4_096]).expect("not empty"),
            rare: *rng.pick(&[0, 5, 100]).expect("not empty"),
            segment_bytes: *rng.pick(&[256 << 10, 512 << 10, 1 << 20]).expect("not empty"),
            fsync_us: *rng.pick(&[300, 2_000, 20_000]).expect("not empty"),
            delay_us: *rng.pick(&[200, 1_000, 8_000]).expect("not empty"),
            loss: if rough { rng.range(0, 50) as u32 } else { 0 },
            duplication: if rough { rng.range(0, 50) as u32 } else { 0 },
            engine_tenths: rng.range(3, 20),
            live_restore: rng.permille(500),
            turns: SimRng::new(seed, "turn knobs").permille(200),
            late_events: SimRng::new(seed, "event knobs").permille(250),
            // Tokens and policies are about images of one repository.
            own_images: !tokens && !policies && SimRng::new(seed, "image knobs").permille(300),
            silent_registry: SimRng::new(seed, "registry knobs").permille(300),
            probes: SimRng::new(seed, "probe knobs").permille(350),
            standby: SimRng::new(seed, "standby knobs").permille(250),
            balance: SimRng::new(seed, "balance knobs").permille(150),
            devices: SimRng::new(seed, "device knobs").permille(250),
            leases: SimRng::new(seed, "lease knobs").permille(250),
            releases,
            tokens,
            exchanges: releases && SimRng::new(seed, "exchange knobs").permille(500),
            // Not in calm worlds: whoever was left behind is away for a while.
            rotations: rough && SimRng::new(seed, "rotation knobs").permille(200),
            logins: SimRng::new(seed, "login knobs").permille(150),
            jobs,
            guests: SimRng::new(seed, "guest knobs").permille(200),
            policies,
            secrets: SimRng::new(seed, "secret knobs").permille(350),
            traffic_ms: {
                let mut traffic = SimRng::new(seed, "traffic knobs");
                traffic.permille(250).then(|| *traffic.pick(&[40, 80, 150]).expect("not empty"))
            },
        };
        if seed % STACKS == 5 {
            // Replicas that stand by would be rolled back one service at a time.
            return Self { stacks: true, standby: false, fault_secs: knobs.fault_secs.max(60), ..knobs };
        }
        if seed % ERRORS == 19 {
            // Pipelines would supersede these releases.
            let knobs = Self { tokens: false, exchanges: false, ..knobs };
            return Self { errors: true, releases: true, traffic_ms: Some(10), think_ms: 300, ..knobs };
        }
        if rough && seed % OUTAGES == 11 {
            return Self { outage: true, fault_secs: knobs.fault_secs + OUTAGE, ..knobs };
        }
        if rough && seed % PRUNES == 44 {
            let knobs = knobs.with_databases(&mut rng);
            return Self { prunes: true, fault_secs: knobs.fault_secs / 2, ..knobs };
        }
        if seed % APPLICATIONS == 2 {
            let knobs = knobs.with_databases(&mut rng);
            return Self { application: true, fault_secs: knobs.fault_secs / 2, ..knobs };
        }
        if rough && seed.is_multiple_of(2 * DATABASES) {
            // Nodes do not trust the authority of a backup that was replaced since.
            return Self { restores: true, rotations: false, ..knobs.with_databases(&mut rng) };
        }
        if seed.is_multiple_of(DATABASES) { knobs.with_databases(&mut rng) } else { knobs }
    }

    /// Without other workloads, and long enough for backups, leases and some failovers.
    fn with_databases(self, rng: &mut SimRng) -> Self {
        Self {
            databases: true,
            leases: true,
            nodes: rng.range(3, 5) as usize,
            fault_secs: rng.range(120, 240),
            fault_every_ms: rng.range(1_000, 8_000),
            think_ms: rng.range(300, 2_500),
            mixed: false,
            storage: false,
            guests: false,
            tokens: false,
            exchanges: false,
            logins: false,
            traffic_ms: None,
            ..self
        }
    }

    /// Whether there are faults.
    pub(crate) fn is_rough(&self) -> bool {
        self.profile == FaultProfile::Rough
    }
}

/// How much longer than usual all patience is, in this world alike: elections, heartbeats, leases.
struct Pace {
    percent: u64,
}

impl Pace {
    /// From half to twice as long; in calm worlds, where nobody may lose patience, not shorter than
    /// usual.
    fn of_seed(seed: u64, profile: FaultProfile) -> Self {
        let mut rng = SimRng::new(seed, "pace");
        let shortest = if profile == FaultProfile::Calm { 100 } else { 50 };
        Self { percent: if rng.permille(500) { rng.range(shortest, 200) } else { 100 } }
    }

    fn ticks(&self, usual: u64) -> u32 {
        (usual * self.percent / 100).max(1) as u32
    }

    fn span(&self, usual: Duration) -> Duration {
        usual * self.percent as u32 / 100
    }
}
