//! Reasons about releases and their rollouts.

#[rustfmt::skip]
macro_rules! rollouts { ([$next:ident $($tables:ident)*] $($rows:tt)*) => { $next! { [$($tables)*] $($rows)*
    AbortedByUser { by: String } => "aborted by {by}";
    AlreadyRollingBack { name: String } =>
        "service \"{name}\" is being rolled back already; orchctl deploy pause {name} stops that";
    AwaitingPromotion { canaries: Message, behind: String } =>
        "{canaries}: {behind} tasks wait for `orchctl deploy promote`";
    BatchDelay { seconds: String } => "pauses {seconds} s before the next batch";
    CanariesGone => "its canaries were good, and none runs now";
    CanariesGood => "its canaries are good";
    CanariesNotGood => "its canaries are not good yet";
    CanariesSoaking { canaries: Message, behind: String, seconds: String } =>
        "{canaries}: {behind} tasks follow in {seconds} s if they stay so";
    CanariesUntried => "no canary has run it: their node is down or paused";
    CertificateRemoved { name: String } => "the certificate of its port, secret {name}, was removed";
    DataNodeUnfit { node: String, data: String, cause: Message } => "node {node} has {data} and {cause}";
    DependencyCycle { name: String, cycle: String } => "needs: \"{name}\" would wait for itself, by {cycle}";
    DependencyNotReleased { service: String } =>
        "service {service}, which it needs, has not come to its new release";
    DependencyRolledBack { service: String } =>
        "service {service}, which it needs, has gone back from the release that this one came with";
    DeploymentFailed { service: String } => "service \"{service}\" of the same deployment failed";
    DeviceMissingOnNode { node: String, why: Message } =>
        "node {node}: {why}; plug it in, or constrain the service to nodes that have it";
    DoesNotMeet { constraint: String } => "does not meet {constraint}";
    EarlierHookMayRun => "an earlier pre-deploy hook may still run";
    EarlierHookNotStopped => "an earlier pre-deploy hook has not stopped";
    FetchError { detail: String } => "{detail}";
    FetchFailed { node: String, image: String } => "node {node} cannot fetch {image}";
    FetchImpossible { why: Message } => "it is not on this node, and {why}";
    FetchTimeout { seconds: String } => "not within {seconds} s";
    FetchesBeforeStop { fetches: Message } => "before it stops a replica it {fetches}";
    FetchingImage { image: String, nodes: String, more: u64, cause: Message } =>
        "fetches {image} on {nodes}{}{}",
        when(more, format_args!(" and {more} more")),
        when(cause, format_args!("; last try: {cause}"));
    FrozenRefusal { why: Message, hint: String } => "it would disturb {why}. {hint}";
    GlobalServiceSummary { name: String, placed: String, healthy: String } =>
        "service {name}: wants one task on every node that its constraints admit; {placed} placed or \
         waiting, {healthy} healthy";
    GlobalServiceWouldStop =>
        "no active node meets its constraints; to stop it everywhere add --update-failure-action continue";
    HealthCheckNotPassing => "its health check fails, or has a longer interval";
    HealthierTaskKept => "its slot keeps the healthier task";
    HookNotBegun => "has not begun";
    HookPlaced => "it has a node now, and begins anew";
    HookState { state: String } => "is {state}";
    HookTimeout => "its time is over";
    MigrationFailed { release: String } => "the migration of release {release} failed";
    MigrationLost { release: String } => "the migration of release {release} was lost";
    MigrationNotKept { detail: String } => "{detail}";
    MigrationNotUndone { releases: String } => "the migration of release {releases} is not undone";
    MoveFrozen => "its node is frozen by now";
    MoveUseless => "no other node suits it any more";
    Moved => "moved to another node";
    NoActiveNodeMeetsConstraints => "no active node meets its constraints";
    NoCauseReported => "it has not said why";
    NoNodeMeetsConstraints => "no node meets its constraints";
    NoPreviousRelease { name: String } =>
        "service \"{name}\" has no previous declaration; `orchctl service history {name}` lists the \
         releases that --to can name";
    NoRollout { name: String } => "service \"{name}\" has had no rollout yet";
    NodeReports { node: String, cause: Message } => "node {node} says that {cause}";
    OldContainerDoesNotStop { slot: String } => "the old container of slot {slot} does not stop";
    OnlySecretChanged =>
        "the release changes only the value of a secret, which no rollback undoes: set a working value \
         with orchctl secret update";
    OrDespiteFreeze => "or say --despite-freeze";
    PathMissingOnNode { node: String, why: Message } =>
        "node {node}: {why}; create it, or constrain the service to nodes that have it";
    PausedByUser { by: String } => "paused by {by}";
    PortTakenSince { port: String, service: String, kept: String, target: String } =>
        "port {port} is published by service {service} by now, and port {kept} leads to {target}";
    PreDeployHookFailed { state: String } => "the pre-deploy hook {state}";
    PreDeployHookTimeout => "the pre-deploy hook has not ended within its time";
    PreviousReleaseUnhealthy => "it does not return to the release before, of which no replica is healthy";
    ProgressDeadlineExceeded { replica: String, seconds: String, why: Message } =>
        "{replica} did not become healthy within {seconds} s: {why}";
    ReleaseCannotReturn { why: Message } =>
        "that release cannot come back as it was: {why}. Declare what is to come back with orchctl service \
         update";
    ReleaseChanged { service: String, release: String, by: String } =>
        "service \"{service}\" has come to release {release}{by} meanwhile";
    ReleaseChangedData =>
        "the release is not rolled back, because a new replica has changed files of its data";
    ReleaseHookNeverSucceeded { release: String, name: String } =>
        "the pre-deploy hook of release {release} of service \"{name}\" never succeeded, and a way back \
         runs none: deploy its image instead";
    ReleaseIsCurrent { name: String, release: String } =>
        "service \"{name}\" has the contents of release {release} already";
    ReleaseMigrated => "the release is not rolled back, because its migration has run";
    ReleaseNotKept { name: String, release: String, kept: String } =>
        "service \"{name}\" has no release {release} any more; kept are {kept}";
    ReleaseNotUnderWay { release: String, service: String } =>
        "release {release} of service \"{service}\" is not under way";
    ReleaseUntried => "no replica has run it: their node is down or paused";
    Replaced { release: String } => "replaced by template {release}";
    ReplicaCrashLooping { replica: String } => "{replica} ends again and again";
    ReplicaEndedEarly { replica: String, milliseconds: String, cause: Message } =>
        "{replica} ended after {milliseconds} ms: {cause}";
    ReplicaFailed { replica: String } => "{replica} failed";
    ReplicaFaulted { replica: String } => "{replica}";
    ReplicaNotReady { replica: String } => "{replica} is not ready";
    ReplicaQuit { replica: String } => "{replica} has ended and serves no port";
    ReplicaRejected { replica: String, times: String } => "{replica} was rejected {times}";
    ReplicaUnhealthy { replica: String } => "{replica} is unhealthy";
    ReplicasAwaitImage { behind: String, fetches: Message } =>
        "{behind} tasks keep the older template until their node has the image: it {fetches}";
    ReplicasFailed { failed: String, skipped: u64 } =>
        "{failed} failed{}",
        when(skipped, format_args!(", {skipped} skipped because their node is down or paused"));
    ReplicasSkipped { skipped: String } =>
        "{skipped} skipped because their node is down or paused; they follow when it returns";
    ReportsProblem { cause: Message } => "says that {cause}";
    RequestsFailed { failures: String, requests: String, others: String } =>
        "routers saw {failures} of {requests} requests fail{others}";
    ReservationTooLarge => "it reserves more memory or CPU than any node has that meets its constraints";
    RollbackFailed => "the rollback failed";
    RollbackNoNode { constraints: String } =>
        "no node meets the constraints of that release any more ({constraints}): label one first, or \
         declare what is to come back with orchctl service update";
    RollbackOnlySecret { service: String } =>
        "service \"{service}\" differs from that release only in the value of a secret, and a rollback \
         never restores a replaced value; set the value with orchctl secret update, or name an earlier \
         release with orchctl service rollback --to";
    RollbackPaused { name: String } =>
        "the rollback of service \"{name}\" is paused: go on with orchctl deploy resume {name}, or name \
         another release with --to";
    RollbackRequested => "rolled back on request";
    RolloutAtHook { state: Message, behind: String, release: String } =>
        "its pre-deploy hook {state}; {behind} tasks follow on template {release} when it succeeds";
    RolloutDeadlineExceeded { left: String, slots: String } =>
        "it has not ended in time: {left} of {slots} slots are left";
    RolloutIsOver => "it is over";
    RolloutIsPaused => "it is paused";
    RolloutIsRollingBack => "it is being rolled back";
    RolloutNotOver => "it is not over";
    RolloutPaused { cause: Message, behind: String } =>
        "paused: {cause}; {behind} tasks keep the older template; resume, update or roll back to go on";
    RolloutRollingBack { cause: Message, behind: String } =>
        "returning{}: {behind} tasks to go",
        when(cause, format_args!(", because {cause}"));
    RolloutStepRefused { step: String, release: String, name: String, why: Message } =>
        "cannot {step} the rollout of release {release} of service \"{name}\": {why}";
    RolloutUpdating { release: String, behind: String } =>
        "moving to template {release}: {behind} tasks to go";
    RolloutWaitsForDependency { service: String } =>
        "begins when service {service}, which it needs, has its new release: orchctl why {service}";
    ServiceBusy { name: String, release: String, image: String, by: String, job: String, seconds: String, state: String } =>
        "service \"{name}\" is busy: release {release} with {image} came{by}{job} {seconds} s ago and \
         {state}";
    ServiceBusyUpdating { name: String, release: String } =>
        "service \"{name}\" is being updated to release {release}";
    ServiceSummary { name: String, replicas: String, placed: String, healthy: String } =>
        "service {name}: wants {replicas} replicas; {placed} placed or waiting, {healthy} healthy";
    Settled => "settled: nothing leads back from here any more";
    StandbyComplete { tasks: String, seconds: String } =>
        "rollback: {tasks} replicas of the release before stand by{}; `orchctl service rollback` takes no \
         start",
        when(seconds, format_args!(" for {seconds} s more"));
    StandbyEngineLost => "it stood by, and may have ended with its node's engine";
    StandbyExpired => "no rollback has come in time";
    StandbyInTheWay => "another task needs its place";
    StandbyNoConnections => "its service has no connections to spare for it";
    StandbyNoMemory => "its node has no memory to spare for it";
    StandbyPartial { tasks: String, seconds: String } =>
        "rollback: {tasks} replicas of the release before stand by{}; `orchctl service rollback` takes no \
         start for these",
        when(seconds, format_args!(" for {seconds} s more"));
    StandbyPortPublished => "its port is published on all nodes now";
    StandbyRecalled => "the replica that stands by takes its place";
    StandbyRolledBack => "the rollback is over";
    StandbyStopFirst => "its service stops a replica before it starts the next";
    StandbyUnhealthy => "it stood by and is not healthy any more";
    StandbyWithoutRelease => "no release has followed it";
    StartFirstWithLease =>
        "update.order: start-first: the old and the new container would have the lease at once; write auto \
         or stop-first";
    StopFirstFreesDevice => "with --update-order stop-first it can have the old replica's device";
    StoppedForHook => "the pre-deploy hook writes to the same data";
    Superseded => "another release has come";
    VolumeRestore { volume: String } => "the restore of volume {volume}";
    WaitsFor { awaited: Message } => "waits for {awaited}";
    WaitsForEarlierHook { node: String } => "waits for an earlier pre-deploy hook to stop on node {node}";
    WaitsForEarlierMigration =>
        "waits for the migration of an earlier release, which `orchctl deploy abort` stops";
    WaitsForHealthy { slot: String, state: String } => "waits for slot {slot} to be healthy: it is {state}";
    WaitsForMigration { service: String } => "waits for the migration of service {service}";
    WaitsForStop { slot: String } => "waits for slot {slot} to stop";
    WaitsForStopOnEngine { node: String } =>
        "waits for a replica to stop on node {node}, whose engine does not answer";
    WasPaused { detail: String } => "it was paused: {detail}";
    WatchInterrupted =>
        "its replicas were healthy, and their node or engine went down while they were watched";
    WouldWaitForItself { cycle: String } => "it would wait for itself, by {cycle}";
}}}
pub(super) use rollouts;
